//! Certificates of a node, and verification of the certificates of its peers.
//!
//! Both ends of every connection present a certificate. Each end checks that the other's is signed by its certificate
//! authority, has not expired, and allows this use. With [`Credentials::bind_names`], it also checks the name.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::{error, io};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{AlertDescription as Alert, CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serfdom_proto::swim::{Name, PeerCertificate};
use tokio::sync::watch;

#[cfg(feature = "quic")]
use crate::runtime::{Runtime, sleep};
use crate::text;

/// A node's certificate and private key, and the certificate authority whose certificates it accepts. Cloning
/// is cheap, and [`Credentials::replace`] changes all clones.
///
/// Needs the feature `tls` or `quic`.
///
/// ```no_run
/// # use serfdom::{Config, transport::{Credentials, Tls}};
/// let credentials = Credentials::from_files("web-1.pem", "web-1.key", "ca.pem")?.bind_names(true);
/// let config = Config { transport: std::sync::Arc::new(Tls::new(&credentials)), ..Config::lan("web-1") };
/// # Ok::<(), serfdom::transport::CredentialsError>(())
/// ```
#[derive(Clone, derive_more::Debug)]
pub struct Credentials {
    #[debug(skip)]
    current: Arc<watch::Sender<Arc<Loaded>>>,
    pub(super) binds_names: bool,
}

/// The parsed PEM data.
struct Parsed {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    roots: Arc<RootCertStore>,
    /// The source of the certificate, for error messages.
    place: String,
}

struct Loaded {
    parsed: Arc<Parsed>,
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<AnyName>,
    server: ServerConfig,
    client: ClientConfig,
}

/// Credentials that cannot be used, or that peers would reject. The source is the error of the operating
/// system, of the parser or of rustls, or a [`PeerVerificationError`].
#[derive(Debug, thiserror::Error)]
#[error("cannot use {place}")]
pub struct CredentialsError {
    /// The file, or the name of the argument.
    place: String,
    source: Box<dyn error::Error + Send + Sync>,
}

impl CredentialsError {
    fn new(place: &str, source: impl Into<Box<dyn error::Error + Send + Sync>>) -> Self {
        Self { place: place.to_owned(), source: source.into() }
    }
}

/// One end of a connection does not trust the other. No gossip was exchanged on the connection.
#[derive(Debug, Clone, derive_more::From, thiserror::Error)]
#[error("{reason}{}", self.hint())]
pub struct PeerVerificationError {
    reason: Error,
}

impl PeerVerificationError {
    fn hint(&self) -> &'static str {
        match &self.reason {
            Error::InvalidCertificate(err) => hint(err.clone().into()),
            Error::NoCertificatesPresented => hint(Alert::CertificateRequired),
            _ => "",
        }
    }
}

impl From<PeerVerificationError> for io::Error {
    fn from(err: PeerVerificationError) -> Self {
        Self::new(io::ErrorKind::InvalidData, err)
    }
}

/// A hint for the errors that operators meet, by the TLS alert that the error causes.
pub(super) fn hint(alert: Alert) -> &'static str {
    match alert {
        Alert::UnknownCA | Alert::DecryptError => " (not signed by the certificate authority of this node)",
        Alert::CertificateExpired => " (renew the certificate, or correct the clock)",
        Alert::BadCertificate => " (another node uses this address, or its certificate lacks the name)",
        Alert::CertificateRequired => " (every node needs a certificate)",
        _ => "",
    }
}

impl Credentials {
    /// Reads the credentials from three PEM files:
    ///
    /// - `certificate`: the node's certificate, followed by any intermediate certificates.
    /// - `key`: the private key, without a passphrase.
    /// - `authority`: the certificate of the authority, or several while the authority is being replaced.
    ///
    /// The files are read once. To apply new files later, call [`Credentials::replace`].
    ///
    /// # Errors
    /// A file cannot be read or parsed, the key does not match the certificate, or peers would reject the
    /// certificate. The error names the file.
    pub fn from_files(
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
        authority: impl AsRef<Path>,
    ) -> Result<Self, CredentialsError> {
        let read = |path: &Path| {
            let place = path.display().to_string();
            let pem = std::fs::read(path).map_err(|err| CredentialsError::new(&place, err))?;
            Ok::<_, CredentialsError>((pem, place))
        };
        Self::load([read(certificate.as_ref())?, read(key.as_ref())?, read(authority.as_ref())?])
    }

    /// Like [`Credentials::from_files`], but takes the PEM data itself.
    ///
    /// # Errors
    /// An argument cannot be parsed, the key does not match the certificate, or peers would reject the
    /// certificate. The error names the argument.
    pub fn from_pem(
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
        authority: impl AsRef<[u8]>,
    ) -> Result<Self, CredentialsError> {
        let all =
            [(certificate.as_ref(), "certificate"), (key.as_ref(), "key"), (authority.as_ref(), "authority")];
        Self::load(all.map(|(pem, name)| (pem.to_vec(), format!("the `{name}` argument"))))
    }

    /// Parses the PEM data of certificate, key and authority. Each comes with its source, for error messages.
    fn load(sources: [(Vec<u8>, String); 3]) -> Result<Self, CredentialsError> {
        let [(certificate, place), (key, key_place), (authority, authority_place)] = sources;
        let chain = parse_all(&certificate, &place, "a certificate")?;
        let key = PrivateKeyDer::from_pem_slice(text::pem(&key).as_bytes()).map_err(|err| {
            let expected = "expected a private key in PEM, without a passphrase (`openssl pkey` removes it)";
            CredentialsError::new(&key_place, format!("{expected}: {err}"))
        })?;
        let mut roots = RootCertStore::empty();
        for root in parse_all(&authority, &authority_place, "a certificate")? {
            roots.add(root).map_err(|err| CredentialsError::new(&authority_place, err))?;
        }
        let places = format!("{place} and {key_place}");
        let loaded = Loaded::new(Arc::new(Parsed { chain, key, roots: Arc::new(roots), place }), Vec::new());
        Self::new(loaded.map_err(|err| CredentialsError::new(&places, err))?, false)
    }

    /// Checks that peers would accept the node's certificate.
    fn new(loaded: Loaded, binds_names: bool) -> Result<Self, CredentialsError> {
        let verified = loaded.verify(&loaded.parsed.chain, UnixTime::now());
        verified.map_err(|err| CredentialsError::new(&loaded.parsed.place, err))?;
        Ok(Self { current: Arc::new(watch::Sender::new(Arc::new(loaded))), binds_names })
    }

    /// Rejects certificates that the authority has revoked. `lists` contains one or more certificate
    /// revocation lists in PEM. They replace earlier lists.
    ///
    /// A certificate is accepted if its authority has no list here. A list stays in force after its next update is due.
    ///
    /// # Errors
    /// There is no list, a list is damaged or not signed by the authority, or the node's own certificate is revoked.
    pub fn with_revocations(self, lists: impl AsRef<[u8]>) -> Result<Self, CredentialsError> {
        let place = "the revocation list";
        let lists = parse_all(lists.as_ref(), place, "a revocation list")?;
        let loaded = Loaded::new(self.loaded().parsed.clone(), lists);
        Self::new(loaded.map_err(|err| CredentialsError::new(place, err))?, self.binds_names)
    }

    /// Applies the certificate, the key, the authorities and the revocation lists of `new` to all clones of
    /// these credentials, and to all running transports made from them. [`Credentials::bind_names`] does not change.
    ///
    /// New connections use the new credentials at once. QUIC connections whose peer is no longer accepted are closed.
    pub fn replace(&self, new: &Self) {
        self.current.send_replace(new.loaded());
    }

    /// Whether a node may only use a name that its certificate carries. The certificate must list the name as
    /// a subject alternative name: a DNS name, or an IP address if the node's name is one. Off by default:
    /// then a node with any certificate of the authority may use any name.
    ///
    /// If this is on, this node sends to a member only if the certificate at its address carries the member's name. A
    /// join checks the name if the address includes one (`web-1/10.0.0.7:7946`). A new member is accepted only after it
    /// has presented its certificate to this node. Messages of a node about itself count only on its own connection.
    ///
    /// DNS names are case-insensitive, and a certificate for `*.example.com` carries all names of that form.
    /// A node whose name cannot be in a certificate cannot be a member.
    #[must_use]
    pub fn bind_names(self, bind: bool) -> Self {
        Self { binds_names: bind, ..self }
    }

    /// Whether the node's own certificate carries a name. If not, peers that bind names reject a node with that name.
    pub fn carries(&self, name: &str) -> bool {
        verify_name(&self.loaded().parsed.chain, &name.into()).is_ok()
    }

    fn loaded(&self) -> Arc<Loaded> {
        self.current.borrow().clone()
    }

    /// TLS configuration for accepted connections. `protocol` (ALPN) separates applications with the same authority.
    pub(super) fn server(&self, protocol: &[u8]) -> Arc<ServerConfig> {
        let mut config = self.loaded().server.clone();
        config.alpn_protocols = vec![protocol.to_vec()];
        Arc::new(config)
    }

    /// TLS configuration for outgoing connections. It does not check the name of the peer: see [`Credentials::admit`].
    pub(super) fn client(&self, protocol: &[u8]) -> Arc<ClientConfig> {
        let mut config = self.loaded().client.clone();
        config.alpn_protocols = vec![protocol.to_vec()];
        Arc::new(config)
    }

    /// The certificate of a peer for the driver, if names are bound.
    pub(super) fn certificate(&self, peer: impl Into<Arc<PeerChain>>) -> Option<Arc<dyn PeerCertificate>> {
        self.binds_names.then(|| peer.into() as Arc<dyn PeerCertificate>)
    }

    /// Checks that a peer with these certificates may be the expected node.
    pub(super) fn admit(&self, peer: &PeerChain, node: Option<&Name>) -> io::Result<()> {
        node.filter(|_| self.binds_names).map_or(Ok(()), |node| verify_name(&peer.0, node))
    }

    /// Waits until the certificate of an open connection is no longer accepted.
    #[cfg(feature = "quic")]
    pub(super) async fn rejected(&self, peer: &PeerChain, runtime: &dyn Runtime) -> PeerVerificationError {
        use std::time::Duration;

        let mut replaced = self.current.subscribe();
        loop {
            let loaded = self.loaded();
            if let Err(err) = loaded.verify(&peer.0, UnixTime::now()) {
                return err;
            }
            // Timers may not reach the end of a certificate that is valid for centuries.
            let mut next = Duration::from_secs(24 * 60 * 60);
            // The verifier checks the time first, and its error contains the expiry time.
            let end_of_time = UnixTime::since_unix_epoch(Duration::from_secs(1 << 40));
            let late = loaded.verify(&peer.0, end_of_time).map_err(|err| err.reason);
            if let Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) = late {
                // The certificate is valid until the end of its last second.
                let left = not_after.as_secs().saturating_sub(UnixTime::now().as_secs()) + 1;
                next = next.min(Duration::from_secs(left));
            }
            tokio::select! {
                _ = replaced.changed() => {}
                () = sleep(runtime, next) => {}
            }
        }
    }

    /// Derives a secret key for each `purpose` from the node's private key. It is the same after a restart.
    #[cfg(feature = "quic")]
    pub(super) fn derive(&self, purpose: &str) -> ring::hmac::Key {
        let secret = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, self.loaded().parsed.key.secret_der());
        let key = ring::hmac::sign(&secret, purpose.as_bytes());
        ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key.as_ref())
    }
}

impl Loaded {
    fn new(parsed: Arc<Parsed>, revoked: Vec<CertificateRevocationListDer<'static>>) -> Result<Self, Error> {
        let Parsed { chain, key, roots, .. } = &*parsed;
        let invalid = |err| match err {
            VerifierBuilderError::InvalidCrl(err) => err.into(),
            err => Error::General(err.to_string()),
        };
        #[expect(deprecated, reason = "the main Cargo.toml says why we keep `ring`")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .with_crls(revoked.clone())
            .allow_unknown_revocation_status()
            // Nodes have only one certificate, so they need no hint.
            .clear_root_hint_subjects()
            .build()
            .map_err(invalid)?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
            .with_crls(revoked)
            .allow_unknown_revocation_status()
            .build()
            .map_err(invalid)?;
        let servers = Arc::new(AnyName(servers));

        // No session resumption: every connection verifies the certificates again.
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(clients.clone())
            .with_single_cert(chain.clone(), key.clone_key())?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(servers.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())?;
        client.resumption = Resumption::disabled();
        // A node has only one certificate, so SNI is not needed. It would also reveal names in cleartext.
        client.enable_sni = false;
        Ok(Self { parsed, clients, servers, server, client })
    }

    /// Verifies the certificates of a node, without its name. They must be valid at both ends of a connection.
    fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), PeerVerificationError> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.clients.verify_client_cert(own, intermediates, now)?;
        self.servers.verify_server_cert(own, intermediates, &Ipv4Addr::UNSPECIFIED.into(), &[], now)?;
        Ok(())
    }
}

/// Verifies the certificates of servers, except for their names.
#[derive(Debug)]
struct AnyName(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.verify_server_cert(own, intermediates, name, ocsp, now) {
            // The verifier checks the name last, so everything else is valid.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// The certificates that a peer presented: its own, then any intermediate certificates.
#[derive(Debug)]
pub(super) struct PeerChain(pub(super) Vec<CertificateDer<'static>>);

impl PeerCertificate for PeerChain {
    fn carries(&self, name: &[u8]) -> bool {
        verify_name(&self.0, &name.into()).is_ok()
    }
}

/// Checks that a certificate carries the name of a node.
fn verify_name(chain: &[CertificateDer<'_>], node: &Name) -> io::Result<()> {
    let reason = "cannot be in a certificate: it is neither a DNS name nor an IP address";
    let invalid =
        || format!("node name {:?} {reason}; rename the node, or disable `bind_names`", node.to_string());
    let own = chain.first().ok_or(Error::NoCertificatesPresented);
    let name = match ServerName::try_from(node.as_bytes()) {
        Ok(name) => name,
        // rustls takes a name such as `0x1f` for a malformed address, but a certificate can carry it.
        Err(_) if own.as_ref().is_ok_and(|own| lists_name(own, node)) => return Ok(()),
        Err(_) => return Err(io::Error::other(invalid())),
    };

    own.and_then(|own| verify_server_name(&ParsedCertificate::try_from(own)?, &name))
        .map_err(|err| PeerVerificationError::from(err).into())
}

/// Whether the name is one of the certificate's DNS names, and no wildcard.
fn lists_name(certificate: &CertificateDer<'_>, node: &Name) -> bool {
    let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else { return false };
    let mut names = certificate.valid_dns_names().filter(|name| !name.starts_with('*'));
    names.any(|name| name.as_bytes().eq_ignore_ascii_case(node.as_bytes()))
}

/// Parses all items of one kind in PEM data. There must be at least one.
fn parse_all<T: PemObject>(pem: &[u8], place: &str, expected: &str) -> Result<Vec<T>, CredentialsError> {
    let all: Result<Vec<T>, _> = T::pem_slice_iter(text::pem(pem).as_bytes()).collect();
    let all = all.and_then(|all| if all.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(all) });
    all.map_err(|err| CredentialsError::new(place, format!("expected {expected} in PEM: {err}")))
}
