//! The elliptic curves that a check offers in its handshake.
//!
//! In TLS 1.2, one list has the curves for the key exchange and for the certificate (RFC 8422, section 5.1). `ring` lacks
//! P-521, but a check that verifies nothing can accept such a certificate.

use std::io;

use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SupportedKxGroup, ring};
use rustls::{AlertDescription, Error, NamedGroup, PeerIncompatible};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Curves {
    Implemented,
    /// Only for a second handshake, because a server that prefers P-521 also selects it for the key exchange.
    WithP521,
}

impl Curves {
    pub(crate) fn provider(self) -> CryptoProvider {
        #[expect(deprecated, reason = "the main Cargo.toml says why we keep `ring`")]
        let mut provider = ring::default_provider();
        if self == Self::WithP521 {
            provider.kx_groups.push(&CertificateOnly);
        }
        provider
    }
}

/// Whether the server may have refused a handshake because of its curves.
pub(crate) fn may_lack_curve(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|inner| inner.downcast_ref());
    matches!(error, Some(Error::AlertReceived(AlertDescription::HandshakeFailure)))
}

#[derive(Debug)]
struct CertificateOnly;

impl SupportedKxGroup for CertificateOnly {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        Err(PeerIncompatible::NoKxGroupsInCommon.into())
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
