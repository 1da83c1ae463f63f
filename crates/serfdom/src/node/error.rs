//! The errors of the handles.

use std::io;
use std::path::PathBuf;

use serfdom_proto::serf::state::StateError;
use serfdom_proto::serf::{ConfigError, Failure};
use serfdom_proto::swim::{self, Address, Name};

use crate::driver::requests::Closed;
use crate::identity::ConversionError;
use crate::node::join::JoinFailures;
use crate::runtime::NoRuntime;
use crate::store::snapshot::SnapshotError;
use crate::store::state::DataDirError;
use crate::transport::BindError;
use crate::transport::advertise::AdvertiseError;

/// Why a node did not start. Nothing keeps running after this error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node's own name cannot be converted to the node's [name type](crate::Identity).
    #[error("node name '{name}': {reason}")]
    Identity {
        /// The configured name.
        name: Name,
        /// Why the type rejects the name.
        reason: ConversionError,
    },
    /// The advertised address cannot be converted to the node's [address type](crate::NodeAddress).
    #[error("address {address}: {reason}")]
    Address {
        /// The address that the node would advertise.
        address: Address,
        /// Why the type rejects the address.
        reason: ConversionError,
    },
    /// The file at [`Config::snapshot_path`](crate::Config::snapshot_path) cannot be opened or read.
    #[error("Failed to setup snapshot")]
    Snapshot(#[from] SnapshotError),
    /// The sockets cannot be bound, for example because the port is in use.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The node is bound to a wildcard address and found no address to advertise. Set
    /// [`Config::advertise`](crate::Config::advertise).
    #[error("failed to get advertise address")]
    Advertise(#[from] AdvertiseError),
    /// No runtime is configured, and the caller is not in a tokio runtime.
    #[error(transparent)]
    Runtime(#[from] NoRuntime),
    /// The operating system did not provide the seed for the node's random numbers.
    #[error("the operating system returned no random bytes")]
    Randomness(#[source] io::Error),
    /// The directory at [`Config::data_dir`](crate::Config::data_dir) cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The file beside the keyring that records an operator's key rotation cannot be read.
    #[error("cannot use {}: {reason}; restore the file, or remove it if no key rotation is under way", .path.display())]
    #[non_exhaustive]
    Exclusion {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
}

/// Why a call to a [`Serf`](crate::Serf) or a [`Membership`](crate::Membership) failed. `F` is the failure of
/// its protocol layer.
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

impl From<StateError> for Error {
    fn from(error: StateError) -> Self {
        Self::Failed(Failure::State(error))
    }
}

/// Why a call to a [`Membership`](crate::Membership) failed.
pub type MembershipError = Error<swim::Failure>;
