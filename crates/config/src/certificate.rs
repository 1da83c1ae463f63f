//! Reads the certificate and the key of the HTTP listeners.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::CertificateError::{ExpiredContext, NotValidYetContext};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{Error, RootCertStore, ServerConfig};
use serfdom_support::files;
use serfdom_support::files::FileError;

/// The setting that names the certificate.
pub(crate) const CERT_FILE: &str = "tls_cert_file";
/// The setting that names the private key.
pub(crate) const KEY_FILE: &str = "tls_key_file";

/// The first byte of a certificate, a key or a PKCS#12 archive in binary form.
const DER_SEQUENCE: u8 = 0x30;
/// The encoded object identifiers of P-256, of P-384, and of a curve that is given by its parameters instead of its name.
const CURVES: [&[u8]; 3] = [
    b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07",
    b"\x06\x05\x2b\x81\x04\x00\x22",
    b"\x06\x07\x2a\x86\x48\xce\x3d\x01\x01",
];

/// A chain and its key, as their files once had them.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub server: Arc<ServerConfig>,
    pub path: PathBuf,
    key_path: PathBuf,
    digest: u64,
    /// The validity of the first certificate, in seconds since 1970.
    pub not_before: u64,
    pub not_after: u64,
}

impl Certificate {
    /// Reads the files again. `None` if their content is the same.
    pub fn renewed(&self) -> Result<Option<Self>, CertificateError> {
        // A pipe, such as that of `<(…)` in a shell, can be read only once.
        if [&self.path, &self.key_path].iter().any(|path| path.metadata().is_ok_and(|file| !file.is_file())) {
            return Ok(None);
        }

        let now = digest(&PemFile::read(CERT_FILE, &self.path)?, &PemFile::read(KEY_FILE, &self.key_path)?);
        if now == self.digest { Ok(None) } else { load(&self.path, &self.key_path).map(Some) }
    }
}

/// Why the files cannot be used. No message has any of their content.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("{source}")]
    Read { setting: &'static str, source: FileError },
    #[error("{} is binary (DER or PKCS#12), not PEM", .path.display())]
    Binary { setting: &'static str, path: PathBuf },
    #[error("{} has a PEM block that is incomplete or damaged", .path.display())]
    Damaged { setting: &'static str, path: PathBuf },
    #[error("the certificate and the key are swapped: {} has the key", .0.display())]
    Swapped(PathBuf),
    #[error("{} has no certificate", .0.display())]
    NoCertificate(PathBuf),
    #[error("the first certificate in {} is not valid X.509 of version 3", .0.display())]
    InvalidCertificate(PathBuf),
    #[error("the first certificate in {} has a critical extension that is not supported", .0.display())]
    CriticalExtension(PathBuf),
    #[error("{} has no private key", .0.display())]
    NoKey(PathBuf),
    #[error("the key in {} is encrypted", .0.display())]
    EncryptedKey(PathBuf),
    #[error("the key in {} is invalid, or its type is not supported", .0.display())]
    UnsupportedKey(PathBuf),
    #[error("the EC key in {} lacks its public part, as Java's keys do, or has an unusual encoding", .0.display())]
    KeyEncoding(PathBuf),
    #[error("the key in {} does not match the first certificate in {}", .key.display(), .certificate.display())]
    Mismatch { certificate: PathBuf, key: PathBuf },
}

impl CertificateError {
    /// The setting whose file is at fault.
    pub(crate) fn setting(&self) -> &'static str {
        match self {
            Self::Read { setting, .. } | Self::Binary { setting, .. } | Self::Damaged { setting, .. } => {
                setting
            }
            Self::Swapped(_)
            | Self::NoCertificate(_)
            | Self::InvalidCertificate(_)
            | Self::CriticalExtension(_) => CERT_FILE,
            Self::NoKey(_)
            | Self::EncryptedKey(_)
            | Self::UnsupportedKey(_)
            | Self::KeyEncoding(_)
            | Self::Mismatch { .. } => KEY_FILE,
        }
    }

    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Read { .. } => "set a PEM file that the agent's user can read",
            Self::Binary { .. } => {
                "convert it with `openssl x509 -inform der`, `openssl pkey -inform der` or `openssl pkcs12 -nodes`"
            }
            Self::Damaged { .. } => "copy the whole file again",
            Self::Swapped(_) => "exchange the values of 'tls_cert_file' and 'tls_key_file'",
            Self::NoCertificate(_) => "set a PEM file with the line -----BEGIN CERTIFICATE-----",
            Self::InvalidCertificate(_) => "issue it again, with a subjectAltName",
            Self::CriticalExtension(_) => {
                "issue it again with only keyUsage, extendedKeyUsage, basicConstraints and subjectAltName as critical; \
                 `openssl x509 -text -in FILE` shows its extensions"
            }
            Self::NoKey(_) => "set a PEM file with a line such as -----BEGIN PRIVATE KEY-----",
            Self::EncryptedKey(_) => "remove its passphrase with `openssl pkey -in FILE -out NEW_FILE`",
            Self::UnsupportedKey(_) => {
                "use ECDSA with P-256 or P-384, Ed25519, or RSA (not RSA-PSS) with 2048, 3072 or 4096 bits and the exponent 65537"
            }
            Self::KeyEncoding(_) => {
                "rewrite it with `openssl ec -conv_form uncompressed -param_enc named_curve -in FILE -out NEW_FILE`, \
                 and issue the certificate again if it no longer matches"
            }
            Self::Mismatch { .. } => {
                "set the key of this certificate; in a chain, the agent's certificate comes first"
            }
        }
    }
}

/// Reads a chain of certificates and the key of its first one. Both paths may name the same file.
pub(crate) fn load(cert_path: &Path, key_path: &Path) -> Result<Certificate, CertificateError> {
    let cert_file = PemFile::read(CERT_FILE, cert_path)?;
    let key_file = PemFile::read(KEY_FILE, key_path)?;

    if !cert_file.has_certificate() && cert_file.has_key() && key_file.has_certificate() {
        return Err(CertificateError::Swapped(cert_path.to_owned()));
    }

    // The key is first: in a file with both, the headers of an encrypted key also fail the parsing of the chain.
    let key = key_file.key()?;
    let chain = cert_file.chain()?;
    let [not_before, not_after] = [0, u64::MAX].map(|time| nearest_valid_time(&chain[0], time));

    let has_curve = |id: &&[u8]| key.secret_der().windows(id.len()).any(|bytes| bytes == *id);
    let is_usable_curve = CURVES.iter().any(has_curve);

    let config = server_config(chain, key).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            CertificateError::Mismatch { certificate: cert_path.to_owned(), key: key_path.to_owned() }
        }
        // rustls passes this error on as one of its parser, whose type it does not export.
        Error::InvalidCertificate(cause) if format!("{cause:?}").contains("CriticalExtension") => {
            CertificateError::CriticalExtension(cert_path.to_owned())
        }
        Error::InvalidCertificate(_) => CertificateError::InvalidCertificate(cert_path.to_owned()),
        _ if is_usable_curve => CertificateError::KeyEncoding(key_path.to_owned()),
        _ => CertificateError::UnsupportedKey(key_path.to_owned()),
    })?;
    Ok(Certificate {
        server: Arc::new(config),
        path: cert_path.to_owned(),
        key_path: key_path.to_owned(),
        digest: digest(&cert_file, &key_file),
        not_before,
        not_after,
    })
}

fn digest(cert_file: &PemFile<'_>, key_file: &PemFile<'_>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((&cert_file.text, &key_file.text))
}

/// rustls reveals the dates of a certificate only in its errors, which saves us a second parser for X.509.
/// It is 0 for a certificate that is never valid.
fn nearest_valid_time(certificate: &CertificateDer<'_>, seconds: u64) -> u64 {
    let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let verified = ParsedCertificate::try_from(certificate).and_then(|parsed| {
        verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], time, &[])
    });
    match verified {
        Err(Error::InvalidCertificate(
            ExpiredContext { not_after: date, .. } | NotValidYetContext { not_before: date, .. },
        )) => date.as_secs(),
        _ => 0,
    }
}

/// It offers no ALPN, so every client falls back to HTTP/1.
fn server_config(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, Error> {
    #[expect(deprecated, reason = "the main Cargo.toml says why we keep `ring`")]
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_single_cert(chain, key)
}

/// The text of the file that a setting names.
struct PemFile<'a> {
    setting: &'static str,
    path: &'a Path,
    text: String,
}

impl<'a> PemFile<'a> {
    fn read(setting: &'static str, path: &'a Path) -> Result<Self, CertificateError> {
        let content = files::read(path).map_err(|source| CertificateError::Read { setting, source })?;
        if content.first() == Some(&DER_SEQUENCE) && std::str::from_utf8(&content).is_err() {
            return Err(CertificateError::Binary { setting, path: path.to_owned() });
        }

        Ok(Self { setting, path, text: serfdom::text::pem(&content) })
    }

    fn has_certificate(&self) -> bool {
        self.text.contains("-----BEGIN CERTIFICATE-----")
    }

    fn has_key(&self) -> bool {
        self.text.contains("PRIVATE KEY-----")
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
        if !self.has_certificate() {
            return Err(CertificateError::NoCertificate(self.path.to_owned()));
        }

        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.text.as_bytes()).collect();
        match chain {
            Ok(chain) if !chain.is_empty() => Ok(chain),
            _ => Err(self.damaged()),
        }
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, CertificateError> {
        if self.text.contains("BEGIN ENCRYPTED PRIVATE KEY") || self.text.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(CertificateError::EncryptedKey(self.path.to_owned()));
        }

        match PrivateKeyDer::pem_slice_iter(self.text.as_bytes()).next() {
            Some(Ok(key)) => Ok(key),
            Some(Err(_)) => Err(self.damaged()),
            // Such as a key of OpenSSH.
            None if self.has_key() => Err(CertificateError::UnsupportedKey(self.path.to_owned())),
            None => Err(CertificateError::NoKey(self.path.to_owned())),
        }
    }

    /// The error of the parser is left out, because it can have a line of the key.
    fn damaged(&self) -> CertificateError {
        CertificateError::Damaged { setting: self.setting, path: self.path.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use base64ct::{Base64, Encoding};
    use serfdom_testing::Directory;

    use super::{CERT_FILE, CertificateError, KEY_FILE, PemFile, load};

    /// A certificate and its key.
    struct Pair {
        cert: String,
        key: String,
        cert_der: Vec<u8>,
        key_der: Vec<u8>,
    }

    fn pair() -> Pair {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
        let cert = params.self_signed(&key).expect("a certificate");
        Pair {
            cert: cert.pem(),
            key: key.serialize_pem(),
            cert_der: cert.der().to_vec(),
            key_der: key.serialize_der(),
        }
    }

    fn block(label: &str, der: &[u8]) -> String {
        let mut buffer = [0; 1024];
        let encoded = Base64::encode(der, &mut buffer).expect("it fits");
        format!("-----BEGIN {label}-----\n{encoded}\n-----END {label}-----\n")
    }

    fn error_of(cert: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Option<CertificateError> {
        let directory = Directory::new();
        load(&directory.write("cert.pem", &cert), &directory.write("key.pem", &key)).err()
    }

    /// The ways in which editors and tools change a file.
    fn variants(text: &str) -> Vec<Vec<u8>> {
        let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        vec![
            text.into(),
            text.trim_end().into(),
            format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
            format!("Bag Attributes\n    friendlyName: web\n{text}\nsubject=CN = localhost\n").into(),
            format!("  {}", text.replace('\n', " \t\n  ")).into(),
            utf16,
        ]
    }

    #[test]
    fn files_load_as_editors_and_tools_save_them() {
        let Pair { cert, key, .. } = pair();
        for (index, (cert, key)) in variants(&cert).into_iter().zip(variants(&key)).enumerate() {
            let error = error_of(cert, key);
            assert!(error.is_none(), "variant {index}: {error:?}");
        }
    }

    #[test]
    fn one_file_can_have_the_chain_and_the_key() {
        let (Pair { cert, key, .. }, issuer) = (pair(), pair().cert);
        for both in [format!("{cert}{issuer}{key}"), format!("{key}{cert}{issuer}")] {
            let error = error_of(&both, &both);
            assert!(error.is_none(), "{error:?}");
        }
    }

    #[test]
    fn concatenated_files_keep_all_certificates() {
        let cert = pair().cert;
        let directory = Directory::new();
        let path = directory.write("chain.pem", &format!("{}{cert}\u{feff}{cert}", cert.trim_end()));

        let chain = PemFile::read(CERT_FILE, &path).and_then(|file| file.chain()).expect("a chain");
        assert_eq!(chain.len(), 3);
    }

    #[test]
    fn sec1_key_loads_after_its_parameters() {
        /// The bytes that PKCS#8 puts before a key of P-256.
        const PKCS8_HEADER: usize = 29;

        let Pair { cert, key_der, .. } = pair();
        let parameters = block("EC PARAMETERS", b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07");
        let key = block("EC PRIVATE KEY", &key_der[PKCS8_HEADER..]);

        let error = error_of(cert, format!("{parameters}{key}"));
        assert!(error.is_none(), "{error:?}");
    }

    #[test]
    fn key_without_its_public_part_is_not_blamed_for_its_type() {
        // The PKCS#8 headers of keys that end after their private part.
        let p256 = b"\x30\x41\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
                     \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x04\x27\x30\x25\x02\x01\x01\x04\x20";
        let p384 = b"\x30\x4e\x02\x01\x00\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
                     \x06\x05\x2b\x81\x04\x00\x22\x04\x37\x30\x35\x02\x01\x01\x04\x30";

        for key in [[&p256[..], &[1; 32]].concat(), [&p384[..], &[1; 48]].concat()] {
            let error = error_of(pair().cert, block("PRIVATE KEY", &key));
            assert!(matches!(error, Some(CertificateError::KeyEncoding(_))), "{error:?}");
        }
    }

    #[test]
    fn critical_extension_is_named_as_the_cause() {
        let (certificate_policies, private) = ([2, 5, 29, 32], [1, 3, 9999, 1]);
        for id in [certificate_policies, private] {
            let mut extension = rcgen::CustomExtension::from_oid_content(&id, vec![0x30, 0]);
            extension.set_criticality(true);
            let mut parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
            parameters.custom_extensions.push(extension);
            let key = rcgen::KeyPair::generate().expect("a key");
            let cert = parameters.self_signed(&key).expect("a certificate");

            let error = error_of(cert.pem(), key.serialize_pem());
            assert!(matches!(error, Some(CertificateError::CriticalExtension(_))), "{error:?}");
        }
    }

    #[test]
    fn error_names_the_cause_and_the_setting() {
        let Pair { cert, key, cert_der, key_der } = pair();
        let other = pair();
        let with_headers = key.replacen("KEY-----", "KEY-----\nProc-Type: 4,ENCRYPTED\n", 1);

        for (error, setting, cause) in [
            (error_of(&cert, other.key), KEY_FILE, "does not match"),
            (error_of(format!("{}{cert}", other.cert), &key), KEY_FILE, "does not match the first"),
            (error_of(&key, &cert), CERT_FILE, "are swapped"),
            (error_of(cert_der, &key), CERT_FILE, "is binary"),
            (error_of(&cert, key_der), KEY_FILE, "is binary"),
            (error_of("", &key), CERT_FILE, "has no certificate"),
            (error_of(&key, &key), CERT_FILE, "has no certificate"),
            (error_of(&cert, &cert), KEY_FILE, "has no private key"),
            (error_of(&cert[..100], &key), CERT_FILE, "incomplete or damaged"),
            (error_of(&cert, &key[..100]), KEY_FILE, "incomplete or damaged"),
            (error_of(&cert, block("ENCRYPTED PRIVATE KEY", b"x")), KEY_FILE, "is encrypted"),
            (error_of(&cert, with_headers), KEY_FILE, "is encrypted"),
            (error_of(&cert, block("OPENSSH PRIVATE KEY", b"x")), KEY_FILE, "not supported"),
            (error_of(&cert, block("PRIVATE KEY", b"x")), KEY_FILE, "not supported"),
            (error_of(block("CERTIFICATE", b"x"), &key), CERT_FILE, "not valid X.509"),
        ] {
            let error = error.expect(cause);
            assert!(error.to_string().contains(cause), "{cause}: {error}");
            assert_eq!(error.setting(), setting, "{error}");
        }
    }
}
