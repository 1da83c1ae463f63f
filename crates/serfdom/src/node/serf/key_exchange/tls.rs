//! TLS 1.3 between two invitations. The certificate of each side is the record of its invitation.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureAlgorithm, SignatureScheme,
};
use serfdom_proto::serf::trust::{Credential, Invitation};

/// The settings of both sides.
pub(super) struct Configs {
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
}

impl Configs {
    /// `certificate` is the encoded record of the credential.
    pub(super) fn new(credential: &Credential, certificate: Vec<u8>) -> Self {
        let party = Arc::new(Party(credential.clone()));
        let own =
            Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate.into()], party.clone())));

        // With other groups, a client could choose a handshake that costs ten times as much.
        #[expect(deprecated, reason = "the main Cargo.toml says why we keep `ring`")]
        let mut provider = rustls::crypto::ring::default_provider();
        provider.kx_groups = vec![rustls::crypto::ring::kx_group::X25519];
        let provider = Arc::new(provider);

        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("ring has TLS 1.3")
            .with_client_cert_verifier(party.clone())
            .with_cert_resolver(own.clone());
        server.send_tls13_tickets = 0;

        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .expect("ring has TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(party)
            .with_client_cert_resolver(own);
        client.resumption = Resumption::disabled();

        Self { client: Arc::new(client), server: Arc::new(server) }
    }
}

/// Signs and verifies with a credential. Revocations are checked after the handshake.
#[derive(Debug, Clone)]
struct Party(Credential);

impl Party {
    fn invitation(&self, certificate: &[u8]) -> Result<Invitation, Error> {
        self.0
            .verify_invitation(certificate)
            .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))
    }
}

impl SigningKey for Party {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) { Some(Box::new(self.clone())) } else { None }
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ED25519
    }
}

impl Signer for Party {
    /// In TLS 1.3 the message begins with 64 spaces, so its signature is valid for nothing else.
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(self.0.sign_bytes(message).into())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ED25519
    }
}

/// The methods that both verifiers have.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let signer = self.invitation(certificate)?;
            if signed.scheme == self.scheme() && self.0.verify_bytes(&signer, message, signed.signature()) {
                Ok(HandshakeSignatureValid::assertion())
            } else {
                Err(CertificateError::BadSignature.into())
            }
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![self.scheme()]
        }
    };
}

impl ServerCertVerifier for Party {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.invitation(certificate).map(|_| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Party {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.invitation(certificate).map(|_| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
