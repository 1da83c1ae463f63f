//! TLS for checks: the authorities that a check trusts, and the messages for failed handshakes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::client::Resumption;
use rustls::crypto::ring;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore};
use tokio::task::{JoinError, spawn_blocking};
use tokio_rustls::TlsConnector;

use super::verifier::{NoVerifier, OwnAuthorityVerifier, webpki_error};
use crate::support::files::{self, FileError};
use crate::support::text::{os_error, printable};

/// How long the system's roots are used before they are read again. Reading them takes longer than a
/// handshake.
const SYSTEM_ROOTS_LIFETIME: Duration = Duration::from_secs(60);

/// The certificates that a check accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Those that the system's authorities have issued.
    System,
    /// Those that are in this PEM file, or that an authority in it has issued.
    File(PathBuf),
    /// All.
    Any,
}

/// Why a check cannot begin a handshake, and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error(
        "the server name {0:?} is invalid; set 'server_name' to a host name or an IP address, without a port"
    )]
    ServerName(String),
    #[error("'tls_ca_file': {0}")]
    AuthorityFile(FileError),
    #[error("'tls_ca_file': {}: {source}", .path.display())]
    AuthorityPem { path: PathBuf, source: pem::Error },
    #[error(
        "'tls_ca_file': {} has no valid certificate; it must be a PEM file, with the line -----BEGIN CERTIFICATE-----",
        .0.display()
    )]
    NoAuthority(PathBuf),
    /// It has the first error of reading them.
    #[error(
        "this system has no root certificates{}; install ca-certificates, or set SSL_CERT_FILE or the check's \
         'tls_ca_file'",
        .0.as_ref().map(|error| format!(" ({error})")).unwrap_or_default()
    )]
    NoRoots(Option<rustls_native_certs::Error>),
    #[error(transparent)]
    Setup(#[from] Error),
    #[error(transparent)]
    Interrupted(#[from] JoinError),
}

impl Trust {
    /// Checks that the file of an own authority is usable.
    pub(super) fn validate(&self) -> Result<(), TlsError> {
        match self {
            Self::File(path) => read_authority(path).map(drop),
            Self::System | Self::Any => Ok(()),
        }
    }
}

pub(super) fn parse_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::ServerName(name.to_owned()))
}

/// Prepares one handshake. An own authority is read each time, so that a renewed one needs no reload.
pub(super) async fn connector(trust: &Trust) -> Result<TlsConnector, TlsError> {
    let trust = trust.clone();
    let config = spawn_blocking(move || client_config(&trust)).await??;
    Ok(TlsConnector::from(Arc::new(config)))
}

fn client_config(trust: &Trust) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?;
    let builder = match trust {
        Trust::System => builder.with_root_certificates(system_roots()?),
        Trust::File(path) => {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(read_authority(path)?))
        }
        Trust::Any => builder.dangerous().with_custom_certificate_verifier(Arc::new(NoVerifier)),
    };

    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    // Each attempt must verify the server's current certificate.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The system's roots, and when they were read.
struct CachedRoots {
    roots: Arc<RootCertStore>,
    read_at: Instant,
}

fn system_roots() -> Result<Arc<RootCertStore>, TlsError> {
    static CACHE: Mutex<Option<CachedRoots>> = Mutex::new(None);

    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(CachedRoots { roots, read_at }) = &*cache
        && read_at.elapsed() < SYSTEM_ROOTS_LIFETIME
    {
        return Ok(roots.clone());
    }

    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        return Err(TlsError::NoRoots(found.errors.into_iter().next()));
    }

    let roots = Arc::new(roots);
    *cache = Some(CachedRoots { roots: roots.clone(), read_at: Instant::now() });
    Ok(roots)
}

fn read_authority(path: &Path) -> Result<OwnAuthorityVerifier, TlsError> {
    let file = files::read_text(path).map_err(TlsError::AuthorityFile)?;

    let certificates = CertificateDer::pem_slice_iter(file.text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let certificates =
        certificates.map_err(|source| TlsError::AuthorityPem { path: path.to_owned(), source })?;

    OwnAuthorityVerifier::new(certificates).ok_or_else(|| TlsError::NoAuthority(path.to_owned()))
}

/// Describes the error of a connection, with a remedy if it is one of TLS.
pub(super) fn describe(error: &io::Error) -> String {
    let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        return os_error(error).to_string();
    };

    let text = match webpki_error(error) {
        Some(webpki::Error::CaUsedAsEndEntity) => {
            "the certificate is self-signed, or that of an authority".to_owned()
        }
        Some(cause) => format!("invalid peer certificate: {cause}"),
        // The names in a certificate are the server's text.
        None => printable(&error.to_string()),
    };
    match remedy(error) {
        Some(remedy) => format!("{text}; {remedy}"),
        None => text,
    }
}

fn remedy(error: &Error) -> Option<&'static str> {
    const UNTRUSTED: &str = "set 'tls_ca_file' to the certificate of its authority, or set 'tls_skip_verify'";

    match webpki_error(error) {
        Some(webpki::Error::CaUsedAsEndEntity) => return Some(UNTRUSTED),
        Some(webpki::Error::UnsupportedCertVersion) => {
            return Some("issue it with a subjectAltName, as X.509 version 3, or set 'tls_skip_verify'");
        }
        _ => {}
    }

    Some(match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => UNTRUSTED,
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            "set 'server_name' to a name of the certificate"
        }
        Error::InvalidMessage(_) => "if the server speaks plain HTTP, write http://",
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "a check has no client certificate, so use 'run' with curl"
        }
        Error::AlertReceived(AlertDescription::UnrecognisedName | AlertDescription::InternalError) => {
            "if the server selects its certificate by name, set 'server_name'"
        }
        Error::AlertReceived(AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure)
        | Error::PeerIncompatible(_) => {
            "a check needs TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20, and has no client certificate"
        }
        _ => return None,
    })
}
