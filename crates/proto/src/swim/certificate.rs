//! Certificates of peers, from transports that verify them.

use core::fmt;

/// The certificate that a peer has presented on a connection. The transport has verified that it is valid.
pub trait PeerCertificate: fmt::Debug + Send + Sync {
    /// Whether the certificate carries this node name.
    fn carries(&self, name: &[u8]) -> bool;
}
