//! The calls for shared values, except lists and watches.

use futures_util::future::join_all;
use serfdom_client::remote::values::{Change, Rejected, Reverted, Value, Written};
use serfdom_client::remote::wire::{RevertRequest, WriteRequest};

use super::error::{CallFailure, Outcome};
use crate::api::call::encode;
use crate::core::Core;
use crate::core::values::error::ValueError;
use crate::core::values::history::{DeletedValue, revived_after, with_origin};
use crate::support::text::logged_name;
use crate::support::time_text::rfc3339;

/// The number of keys that the result of a revert names. All keys of a cluster would not fit into a response.
const NAMED_KEYS_MAX: usize = 1000;
/// A revert has this many writes pending at a time, which leaves room for those of other clients.
const REVERT_BATCH: usize = 1024;

/// The result has no writer and no time, which released clients would reject.
pub(super) async fn get(core: &Core, key: &str) -> Outcome {
    Ok(encode(&core.value(key).await?.map(Value::from)))
}

pub(super) async fn get_version(core: &Core, key: &str) -> Outcome {
    Ok(encode(&core.value(key).await?.map(with_origin)))
}

/// The outcome of a call without a result.
pub(super) fn confirmation(result: Result<(), ValueError>) -> Outcome {
    result?;
    Ok(encode(&()))
}

/// The writes run at the same time, so that they share a sync of the disk.
pub(super) async fn write_all(core: &Core, request: WriteRequest<Change>, token: Option<&str>) -> Written {
    let WriteRequest { changes, copies } = request;
    let results = join_all(changes.iter().map(|change| core.values().write(change, copies, token))).await;
    summary(&changes, results)
}

/// Like [`write_all`], with the larger quotas of a restore.
pub(super) async fn restore_all(core: &Core, request: WriteRequest<Change>, token: Option<&str>) -> Written {
    let WriteRequest { changes, copies } = request;
    let results = join_all(changes.iter().map(|change| core.values().restore(change, copies, token))).await;
    summary(&changes, results)
}

pub(super) async fn revert_prefix(core: &Core, request: RevertRequest, token: Option<&str>) -> Outcome {
    let deleted = core.deleted_values(&request.prefix, request.since).await?;
    // A repeated revert must not go on to an older deletion, which may have been intended.
    if request.since.is_none()
        && let Some(latest) = deleted.first()
        && let Some(key) = revived_after(core.node().values(), &request.prefix, latest.time).await
    {
        let key = logged_name(key.as_bytes()).to_string();
        return Err(CallFailure::AlreadyReverted { key, time: rfc3339(latest.time) });
    }

    let mut reverted = Reverted::default();
    reverted.time = deleted.iter().map(|deleted| deleted.time).min().map(rfc3339);
    for batch in deleted.chunks(REVERT_BATCH) {
        let changes = still_deleted(core, batch);
        let results = if request.is_dry_run {
            Vec::new()
        } else {
            join_all(changes.iter().map(|change| core.values().restore(change, 1, token))).await
        };

        reverted.count += changes.len() - results.iter().filter(|result| result.is_err()).count();
        for result in results {
            let warning = result.map_err(|cause| CallFailure::PartlyReverted {
                cause,
                count: reverted.count,
                total: deleted.len(),
            })?;
            reverted.warning = reverted.warning.or_else(|| warning.map(str::to_owned));
        }

        let room = NAMED_KEYS_MAX - reverted.keys.len();
        reverted.keys.extend(changes.iter().take(room).map(|change| change.key().to_owned()));
    }

    if !request.is_dry_run {
        let prefix = logged_name(request.prefix.as_bytes());
        log::info!(target: "agent", "restored deleted shared values: prefix={prefix} keys={}", reverted.count);
    }
    Ok(encode(&reverted))
}

/// The writes that bring these keys back. A key that was written during the earlier batches keeps its new value.
fn still_deleted(core: &Core, batch: &[DeletedValue]) -> Vec<Change> {
    let values = core.node().values();
    let missing = batch.iter().filter(|deleted| !matches!(values.get(&deleted.value.key), Ok(Some(_))));
    missing.map(|deleted| Change::Put(deleted.value.clone())).collect()
}

fn summary(changes: &[Change], results: Vec<Result<Option<&'static str>, ValueError>>) -> Written {
    let mut written = Written::default();
    for (change, result) in changes.iter().zip(results) {
        match result {
            Ok(warning) => {
                written.count += 1;
                written.warning = written.warning.or_else(|| warning.map(str::to_owned));
            }
            Err(error) if written.rejected.is_none() => {
                let mut rejected = Rejected::default();
                rejected.key = change.key().to_owned();
                rejected.reason = error.to_string();
                written.rejected = Some(rejected);
            }
            Err(_) => {}
        }
    }
    written
}
