//! The earlier versions of shared values.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::document::Version;
use crate::remote::call::{CallError, send};
use crate::remote::durability::Durability;
use crate::remote::wire::{KeyRequest, KeyRevertRequest, RevertRequest};
use crate::{Client, operations};

operations! {
    pub ListVersions(KeyRequest) -> Vec<Version> = VALUES_HISTORY;
    /// Whether the revert of a key concerns its first write: it would undo that, or an earlier revert has.
    pub BeginRevert(KeyRevertRequest) -> bool = VALUES_BEGIN_REVERT;
    pub RevertValues(RevertRequest) -> Reverted = VALUES_REVERT_PREFIX;
}

/// The result of [`revert_prefix`] and [`preview_revert`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Reverted {
    /// The number of keys that were restored, or that would be.
    pub count: usize,
    /// The first 1,000 of these keys, sorted.
    pub keys: Vec<String>,
    /// The date of the earliest of their deletions by RFC 3339, in UTC. `None` without keys.
    pub time: Option<String>,
}

/// The versions of a key that the agent has seen. The current one is first. Empty for an unknown key.
///
/// # Errors
///
/// The key is invalid, the agent has not caught up with its cluster or does not have the call, or the connection has
/// failed.
pub async fn history(client: &Client, key: &str) -> Result<Vec<Version>, CallError> {
    send::<ListVersions>(client, &KeyRequest { key: key.to_owned() }).await
}

/// Restores deleted keys that begin with `prefix` to their last values. Without `since`, this undoes the
/// latest deletion. With it, this undoes all deletions within that time before now. It waits for [`Durability::Disks`].
///
/// # Errors
///
/// The agent has not caught up with its cluster, rejects a write or does not have the call, or the connection has
/// failed. Some keys may be back then, and a further call writes the others.
pub async fn revert_prefix(
    client: &Client,
    prefix: &str,
    since: Option<Duration>,
) -> Result<Reverted, CallError> {
    let request =
        RevertRequest { prefix: prefix.to_owned(), since, is_dry_run: false, copies: Durability::Disks };
    send::<RevertValues>(client, &request).await
}

/// The keys that [`revert_prefix`] would write.
///
/// # Errors
///
/// The agent has not caught up with its cluster or does not have the call, or the connection has failed.
pub async fn preview_revert(
    client: &Client,
    prefix: &str,
    since: Option<Duration>,
) -> Result<Reverted, CallError> {
    let request =
        RevertRequest { prefix: prefix.to_owned(), since, is_dry_run: true, copies: Durability::Disks };
    send::<RevertValues>(client, &request).await
}
