//! TLS for checks: the authorities that a check trusts, and the messages for failed handshakes.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, pem};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error};
use serfdom_support::files;
use serfdom_support::files::FileError;
use serfdom_support::text::{os_error, printable};
use tokio::task::{JoinError, spawn_blocking};
use tokio_rustls::TlsConnector;

use crate::curves::Curves;
use crate::dialect::Dialect;
use crate::verifier::{AuthorityVerifier, NoVerifier, webpki_error};

/// How long the system's roots are used before they are read again. Reading them takes longer than a
/// handshake.
const SYSTEM_ROOTS_LIFETIME: Duration = Duration::from_secs(60);

/// The settings of a check for its handshakes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    pub trust: Trust,
    /// The name in the handshake and in the certificate. It is empty for the host of the connection.
    pub server_name: String,
    pub dialect: Dialect,
}

/// What follows the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
    Unknown,
}

/// The certificates that a check accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Those that the system's authorities have issued.
    System,
    /// Those that are in this PEM file, or that an authority in it has issued.
    File(PathBuf),
    /// All.
    Any,
}

/// Why a check cannot begin a handshake, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(
        "the server name {0:?} is invalid; set 'server_name' to a host name or an IP address, without a port"
    )]
    ServerName(String),
    #[error("'tls_ca_file': {0}")]
    AuthorityFile(FileError),
    #[error("'tls_ca_file': {} has a PEM block that is incomplete or damaged", .path.display())]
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

impl Tls {
    /// Checks the server name, and that the file of an own authority is usable.
    pub(crate) fn validate(&self, server_name: &str) -> Result<(), TlsError> {
        parse_name(server_name)?;
        match &self.trust {
            Trust::File(path) => read_authority(path).map(drop),
            Trust::System | Trust::Any => Ok(()),
        }
    }

    pub(crate) fn handshake_name(&self, server_name: &str) -> Result<ServerName<'static>, TlsError> {
        match parse_name(server_name) {
            // Nothing verifies the name, and the handshake for an address has none.
            Err(_) if self.trust == Trust::Any => Ok(Ipv4Addr::UNSPECIFIED.into()),
            parsed => parsed,
        }
    }

    /// Prepares one handshake. An own authority is read each time, so that a renewed one needs no reload.
    pub(crate) async fn connector(
        &self,
        protocol: Protocol,
        curves: Curves,
    ) -> Result<TlsConnector, TlsError> {
        let settings = self.clone();
        let verifier = spawn_blocking(move || settings.verifier()).await??;

        let builder = ClientConfig::builder_with_provider(Arc::new(curves.provider()));
        let builder = builder.with_safe_default_protocol_versions()?;
        let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();

        config.alpn_protocols = match protocol {
            Protocol::Http1 => vec![b"http/1.1".to_vec()],
            Protocol::Http2 => vec![b"h2".to_vec()],
            Protocol::Unknown => Vec::new(),
        };
        // Each attempt must verify the server's current certificate.
        config.resumption = Resumption::disabled();
        Ok(TlsConnector::from(Arc::new(config)))
    }

    fn verifier(&self) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        Ok(match (&self.trust, self.dialect) {
            (Trust::System, Dialect::Native) => system_roots()?.standard.clone(),
            (Trust::System, Dialect::Consul) => system_roots()?,
            (Trust::File(path), _) => Arc::new(read_authority(path)?.with_common_names()),
            (Trust::Any, _) => Arc::new(NoVerifier),
        })
    }

    /// The text of the error, with keys that the check can have.
    pub(crate) fn describe_setup(&self, error: &TlsError) -> String {
        match (error, self.dialect) {
            (TlsError::ServerName(name), Dialect::Consul) => {
                format!(
                    "the server name {name:?} is invalid; set 'TLSServerName' to a host name, without a port"
                )
            }
            (TlsError::NoRoots(_), Dialect::Consul) => {
                "this system has no root certificates; install ca-certificates, or set SSL_CERT_FILE"
                    .to_owned()
            }
            _ => error.to_string(),
        }
    }
}

fn parse_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::ServerName(name.to_owned()))
}

/// The system's roots, and when they were read.
struct CachedRoots {
    roots: Arc<AuthorityVerifier>,
    read_at: Instant,
}

fn system_roots() -> Result<Arc<AuthorityVerifier>, TlsError> {
    static CACHE: Mutex<Option<CachedRoots>> = Mutex::new(None);

    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(CachedRoots { roots, read_at }) = &*cache
        && read_at.elapsed() < SYSTEM_ROOTS_LIFETIME
    {
        return Ok(roots.clone());
    }

    let mut found = rustls_native_certs::load_native_certs();
    // That crate skips a certificate after a byte order mark or indentation. It reports the other errors.
    if let Some(path) = std::env::var_os("SSL_CERT_FILE") {
        let mut skipped = read_certificates(path.as_ref()).unwrap_or_default();
        skipped.retain(|certificate| !found.certs.contains(certificate));
        found.certs.extend(skipped);
    }

    let Some(roots) = AuthorityVerifier::new(found.certs) else {
        return Err(TlsError::NoRoots(found.errors.into_iter().next()));
    };

    let roots = Arc::new(roots);
    *cache = Some(CachedRoots { roots: roots.clone(), read_at: Instant::now() });
    Ok(roots)
}

fn read_authority(path: &Path) -> Result<AuthorityVerifier, TlsError> {
    AuthorityVerifier::new(read_certificates(path)?).ok_or_else(|| TlsError::NoAuthority(path.to_owned()))
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = serfdom::text::pem(&files::read(path).map_err(TlsError::AuthorityFile)?);

    let certificates = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    certificates.map_err(|source| TlsError::AuthorityPem { path: path.to_owned(), source })
}

/// Describes the error of a connection, with a remedy if it is one of TLS.
pub(crate) fn describe(error: &io::Error, dialect: Dialect, protocol: Protocol) -> String {
    let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        return os_error(error).to_string();
    };

    let text = match webpki_error(error) {
        Some(webpki::Error::CaUsedAsEndEntity) => {
            "the certificate is self-signed, or is a CA certificate".to_owned()
        }
        Some(cause) => format!("invalid peer certificate: {cause}"),
        // The names in a certificate are the server's text.
        None => printable(&error.to_string()),
    };
    match remedy(error, dialect, protocol) {
        Some(remedy) => format!("{text}; {remedy}"),
        None => text,
    }
}

fn remedy(error: &Error, dialect: Dialect, protocol: Protocol) -> Option<String> {
    let (authorities, skip_verify, server_name, command) = match dialect {
        Dialect::Native => ("'tls_ca_file'", "'tls_skip_verify'", "'server_name'", "'run'"),
        Dialect::Consul => ("the agent's SSL_CERT_FILE", "'TLSSkipVerify'", "'TLSServerName'", "'Args'"),
    };
    let untrusted =
        format!("set {authorities} to the certificate of the CA that issued it, or set {skip_verify}");

    match webpki_error(error) {
        Some(webpki::Error::CaUsedAsEndEntity) => return Some(untrusted),
        Some(webpki::Error::UnsupportedCertVersion) => {
            return Some(format!("issue it with a subjectAltName, as X.509 version 3, or set {skip_verify}"));
        }
        _ => {}
    }

    Some(match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => untrusted,
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            format!("set {server_name} to a name that the certificate covers")
        }
        Error::InvalidMessage(_) if protocol == Protocol::Http1 => {
            "if the server speaks plain HTTP, write http://".to_owned()
        }
        Error::InvalidMessage(_) => "if the server has no TLS, turn it off in the check".to_owned(),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            format!("checks cannot send a client certificate, so use {command} with curl")
        }
        Error::AlertReceived(AlertDescription::UnrecognisedName | AlertDescription::InternalError) => {
            format!("if the server selects its certificate by name, set {server_name}")
        }
        Error::AlertReceived(AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure)
        | Error::PeerIncompatible(_) => {
            format!(
                "a check needs TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20. It only accepts a P-521 \
                 certificate with {skip_verify}, and cannot send a client certificate. For other servers, \
                 use {command} with curl"
            )
        }
        _ => return None,
    })
}
