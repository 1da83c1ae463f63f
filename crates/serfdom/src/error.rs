//! Error types.

use crate::runtime::NoRuntime;
use crate::transport::BindError;
use crate::transport::advertise::AdvertiseError;
use crate::{Address, Closed, InvalidAddress, InvalidIdentity, JoinFailures, Name, SnapshotError};

/// Why a node did not start. Nothing keeps running after this error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] serfdom_proto::serf::ConfigError),
    /// The node's own name cannot be converted to the node's [name type](crate::Identity).
    #[error("node name '{name}': {why}")]
    Identity {
        /// The name.
        name: Name,
        /// Why it was rejected.
        why: InvalidIdentity,
    },
    /// The advertised address cannot be converted to the node's [address type](crate::NodeAddress).
    #[error("address {address}: {why}")]
    Address {
        /// The address.
        address: Address,
        /// Why it was rejected.
        why: InvalidAddress,
    },
    /// The snapshot file cannot be opened or read.
    #[error("Failed to setup snapshot: {0}")]
    Snapshot(#[from] SnapshotError),
    /// The sockets could not be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// No address to advertise was found.
    #[error("failed to get advertise address: {0}")]
    Advertise(#[from] AdvertiseError),
    /// There is no runtime to start the node on.
    #[error(transparent)]
    Runtime(#[from] NoRuntime),
    /// The operating system did not provide random bytes.
    #[error("the operating system returned no random bytes: {0}")]
    Randomness(String),
}

/// Why a call to a [`crate::Serf`] failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The node has shut down. The call may or may not have taken effect.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// The node rejected the request or could not complete it.
    #[error(transparent)]
    Failed(#[from] serfdom_proto::serf::Failure),
    /// A join could not contact any node. The member list is unchanged.
    #[error(transparent)]
    NotJoined(#[from] JoinFailures),
}

/// Why a call to a [`crate::Membership`] failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The member has shut down. The call may or may not have taken effect.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// The member rejected the request or could not complete it.
    #[error(transparent)]
    Failed(#[from] serfdom_proto::swim::Failure),
    /// A join could not contact any member. The member list is unchanged.
    #[error(transparent)]
    NotJoined(#[from] JoinFailures),
}
