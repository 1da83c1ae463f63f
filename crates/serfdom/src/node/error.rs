//! Error types.

use crate::runtime::NoRuntime;
use crate::transport::BindError;
use crate::transport::advertise::AdvertiseError;
use crate::{Address, Closed, ConfigError, ConversionError, Failure, JoinFailures, Name, SnapshotError};

/// Why a node did not start. Nothing keeps running after this error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages and causes describe most variants")]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node's own name cannot be converted to the node's [name type](crate::Identity).
    #[error("node name '{name}': {reason}")]
    Identity { name: Name, reason: ConversionError },
    /// The advertised address cannot be converted to the node's [address type](crate::NodeAddress).
    #[error("address {address}: {reason}")]
    Address { address: Address, reason: ConversionError },
    #[error("Failed to setup snapshot: {0}")]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("failed to get advertise address: {0}")]
    Advertise(#[from] AdvertiseError),
    #[error(transparent)]
    Runtime(#[from] NoRuntime),
    #[error("the operating system returned no random bytes: {0}")]
    Randomness(#[source] std::io::Error),
}

/// Why a call to a [`crate::Serf`] or a [`crate::Membership`] failed. `F` is the failure of its protocol layer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error<F = Failure> {
    /// The node has shut down. The call may or may not have taken effect.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// The node rejected the request or could not complete it.
    #[error(transparent)]
    Failed(F),
    /// A join could not contact any node. The member list is unchanged.
    #[error(transparent)]
    NotJoined(#[from] JoinFailures),
}

/// Why a call to a [`crate::Membership`] failed.
pub type MembershipError = Error<serfdom_proto::swim::Failure>;
