//! Verifiers of server certificates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::curves::Curves;

/// The DER encoding of the object identifier of a common name.
const COMMON_NAME: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x03];

/// Accepts what the trusted authorities have issued. Like curl and Go, it also accepts an authority that is its own
/// server, as `openssl req -x509` produces it.
#[derive(Debug)]
pub(crate) struct AuthorityVerifier {
    /// The verifier without exceptions.
    pub(crate) standard: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
    accepts_common_name: bool,
}

impl AuthorityVerifier {
    /// Returns `None` if no certificate is valid.
    pub(crate) fn new(trusted: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());

        let provider = Arc::new(Curves::Implemented.provider());
        let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
        Some(Self { standard, trusted, accepts_common_name: false })
    }

    /// Like curl, also accepts a certificate that has its name only as common name.
    pub(crate) fn with_common_names(self) -> Self {
        Self { accepts_common_name: true, ..self }
    }
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let mut result = self.standard.verify_server_cert(certificate, chain, name, ocsp, now).map(drop);

        // These errors occur only after the dates have been verified, and before the name.
        if result.as_ref().is_err_and(lacks_issuer) && self.trusted.contains(certificate) {
            result = verify_server_name(&ParsedCertificate::try_from(certificate)?, name);
        }

        // The name is the last step of a verification.
        if self.accepts_common_name
            && result.as_ref().is_err_and(lacks_names)
            && has_common_name(certificate, &name.to_str())
        {
            result = Ok(());
        }
        result.map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

/// The cause of an error for which `rustls` has no variant.
pub(crate) fn webpki_error(error: &Error) -> Option<&webpki::Error> {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}

fn lacks_issuer(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer))
        || matches!(webpki_error(error), Some(webpki::Error::CaUsedAsEndEntity))
}

/// Whether the certificate has no alternative names at all.
fn lacks_names(error: &Error) -> bool {
    match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }) => {
            presented.is_empty()
        }
        _ => false,
    }
}

fn has_common_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else { return false };

    // A subject is a list of sets.
    let mut subject = certificate.subject();
    while let Some((set, rest)) = split_der(subject) {
        if common_name(set).is_some_and(|found| found.eq_ignore_ascii_case(name.as_bytes())) {
            return true;
        }
        subject = rest;
    }
    false
}

/// The common name in one set of a subject. The set has a sequence of an object identifier and a string.
fn common_name(set: &[u8]) -> Option<&[u8]> {
    let (sequence, _) = split_der(set)?;
    let string = sequence.strip_prefix(COMMON_NAME)?;
    let (name, _) = split_der(string)?;
    Some(name)
}

/// Returns the content of the first DER element, and the bytes after it. Parts of a subject have less than
/// 256 bytes.
fn split_der(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes {
        [_, len @ ..=0x7f, rest @ ..] | [_, 0x81, len, rest @ ..] => rest.split_at_checked(usize::from(*len)),
        _ => None,
    }
}

/// Accepts every certificate. The signature of an unverified key proves nothing, so any type of key passes
/// too.
#[derive(Debug)]
pub(crate) struct NoVerifier;

impl ServerCertVerifier for NoVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes =
            Curves::Implemented.provider().signature_verification_algorithms.supported_schemes();
        schemes.extend([SignatureScheme::ECDSA_NISTP521_SHA512, SignatureScheme::ED448]);
        schemes
    }
}
