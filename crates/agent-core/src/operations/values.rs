//! Reads and changes shared values.

use futures_util::future::join_all;
use serfdom::proto::serf::trust::PLAN_PREFIX;
use serfdom::{SharedValue, SharedValues, StateError, ValueWatch};
use serfdom_client::operations;
use serfdom_client::remote::values::{
    BeginRevert, Change, CheckCopies, DeleteValues, Durability, FlushValues, GetValue, GetVersion,
    ListVersions, Rejected, RestoreValues, RevertValues, Reverted, Value, ValueStatus, WriteValues, Written,
};
use serfdom_client::remote::wire::RevertRequest;
use serfdom_config::tokens::{Need, Right};
use serfdom_support::text::{logged_name, rfc3339};

use super::entrance::{Caller, Execute};
use super::error::{Failure, Outcome};
use crate::core::Core;
use crate::core::values::Decision;
use crate::core::values::error::ValueError;
use crate::core::values::history::{DeletedValue, revived_after, with_origin};
use crate::operations::access::Access;

/// The number of keys that the result of a revert names. All keys of a cluster would not fit into a response.
const NAMED_KEYS_MAX: usize = 1000;
/// A revert has this many writes pending at a time, which leaves room for those of other clients.
const REVERT_BATCH: usize = 1024;

operations! {
    pub ReadValue(String) -> Option<SharedValue>;
    /// The values with this prefix.
    pub ListValues(String) -> Vec<SharedValue>;
    pub WatchValues(String) -> OpenWatch;
    pub WriteValue((Change, Durability)) -> ();
    pub Decide(Decision) -> ();
    /// For a stream or a blocking query, which reads the same keys again after each change.
    pub OpenValues(Keys) -> ReadableKeys;
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Keys {
    One(String),
    Prefix(String),
}

/// Keys that the client may read.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ReadableKeys {
    keys: Keys,
    /// Whether they include the keys with the versions of services.
    has_plans: bool,
}

pub struct OpenWatch {
    pub watch: ValueWatch,
    /// The watch also returns keys that the client may not read.
    pub keys: ReadableKeys,
    pub is_caught_up: bool,
}

impl Keys {
    fn need(&self) -> Need<'_> {
        match self {
            Self::One(key) => Need::Name(Right::ReadValue, key),
            Self::Prefix(prefix) => Need::Prefix(Right::ReadValue, prefix),
        }
    }

    /// Like [`OpenValues`], but a refusal is not logged, because the client has not asked for these keys.
    pub fn if_readable(self, access: &Access) -> Option<ReadableKeys> {
        access
            .allows(self.need())
            .then_some(ReadableKeys { keys: self, has_plans: access.allows(Need::RpcAuth) })
    }
}

impl ReadableKeys {
    fn of(caller: &Caller, keys: Keys) -> Self {
        Self { keys, has_plans: caller.reads_plans }
    }

    #[must_use]
    pub fn without_plans(self) -> Self {
        Self { has_plans: false, ..self }
    }

    /// The key or the prefix.
    pub fn as_str(&self) -> &str {
        let (Keys::One(text) | Keys::Prefix(text)) = &self.keys;
        text
    }

    pub fn contains(&self, key: &str) -> bool {
        let is_selected = match &self.keys {
            Keys::One(own) => key == own,
            Keys::Prefix(prefix) => key.starts_with(prefix),
        };
        is_selected && (self.has_plans || !key.starts_with(PLAN_PREFIX))
    }

    pub fn read(&self, values: &SharedValues<'_>) -> Result<Vec<SharedValue>, StateError> {
        let mut found = match &self.keys {
            Keys::One(key) => Vec::from_iter(values.get(key)?),
            Keys::Prefix(prefix) => values.list(prefix)?,
        };
        found.retain(|value| self.contains(&value.key));
        Ok(found)
    }
}

impl Execute for OpenValues {
    fn authorize(access: &Access, keys: &Self::Request) -> Outcome<()> {
        Ok(access.require(keys.need())?)
    }

    async fn execute(caller: Caller, keys: Self::Request) -> Outcome<Self::Response> {
        Ok(ReadableKeys::of(&caller, keys))
    }
}

impl Execute for ReadValue {
    fn authorize(access: &Access, key: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Name(Right::ReadValue, key))?)
    }

    async fn execute(caller: Caller, key: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.value(&key).await?)
    }
}

/// The response has no writer and no time, which released clients would reject.
impl Execute for GetValue {
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Name(Right::ReadValue, &request.key))?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.value(&request.key).await?.map(Value::from))
    }
}

impl Execute for GetVersion {
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Name(Right::ReadValue, &request.key))?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.value(&request.key).await?.map(with_origin))
    }
}

impl Execute for ListVersions {
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Name(Right::ReadValue, &request.key))?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.value_history(&request.key).await?)
    }
}

impl Execute for BeginRevert {
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()> {
        let right = if request.is_dry_run { Right::ReadValue } else { Right::Value };
        Ok(access.require(Need::Name(right, &request.key))?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        let values = caller.core.settled_values().await;
        Ok(caller.core.values().reverted.begin(values, &request.key, request.is_dry_run))
    }
}

impl Execute for ListValues {
    fn authorize(access: &Access, prefix: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Prefix(Right::ReadValue, prefix))?)
    }

    async fn execute(caller: Caller, prefix: Self::Request) -> Outcome<Self::Response> {
        let found = ReadableKeys::of(&caller, Keys::Prefix(prefix)).read(&caller.core.settled_values().await);
        Ok(found.map_err(|error| ValueError::of(caller.core.node(), error))?)
    }
}

impl Execute for WatchValues {
    fn authorize(access: &Access, prefix: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Prefix(Right::ReadValue, prefix))?)
    }

    async fn execute(caller: Caller, prefix: Self::Request) -> Outcome<Self::Response> {
        let values = caller.core.settled_values().await;
        let is_caught_up = values.get(&prefix) != Err(StateError::NotCaughtUp);
        let watch = values.watch(&prefix);
        Ok(OpenWatch { watch, keys: ReadableKeys::of(&caller, Keys::Prefix(prefix)), is_caught_up })
    }
}

impl Execute for WriteValue {
    fn authorize(access: &Access, (change, _): &Self::Request) -> Outcome<()> {
        Ok(access.require_keys(&[change.key()])?)
    }

    async fn execute(caller: Caller, (change, durability): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.values().write(&change, durability, caller.token()).await?)
    }
}

/// The writes run at the same time, so that they share a sync of the disk.
impl Execute for WriteValues {
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()> {
        access.require_keys(&request.changes.iter().map(Change::key).collect::<Vec<_>>())?;
        Ok(access.require(Need::AnyPattern(Right::Value))?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        let write = |change| caller.core.values().write(change, request.copies, caller.token());
        Ok(summary(&request.changes, join_all(request.changes.iter().map(write)).await))
    }
}

/// A restore has larger quotas.
impl Execute for RestoreValues {
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()> {
        WriteValues::authorize(access, request)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        let write = |change| caller.core.values().restore(change, request.copies, caller.token());
        Ok(summary(&request.changes, join_all(request.changes.iter().map(write)).await))
    }
}

impl Execute for DeleteValues {
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()> {
        Ok(access.require_write("delete-prefix", Need::Prefix(Right::Value, &request.prefix))?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.delete_values(&request.prefix, request.copies, caller.token()).await?)
    }
}

impl Execute for RevertValues {
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()> {
        let need = Need::Prefix(Right::Value, &request.prefix);
        let allowed = if request.is_dry_run {
            access.require(need)
        } else {
            access.require_write("revert-prefix", need)
        };
        Ok(allowed?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        revert_prefix(&caller.core, request, caller.token()).await
    }
}

impl Execute for CheckCopies {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyPattern(Right::Value))?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.values().check_copies(request.copies).await?)
    }
}

impl Execute for FlushValues {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyPattern(Right::Value))?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.values().flush(request.copies).await?)
    }
}

impl Execute for ValueStatus {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.value_status().await)
    }
}

impl Execute for Decide {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, decision: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.values().decide(decision).await?)
    }
}

async fn revert_prefix(core: &Core, request: RevertRequest, token: Option<&str>) -> Outcome<Reverted> {
    let deleted = core.deleted_values(&request.prefix, request.since).await?;
    // A repeated revert must not go on to an older deletion, which may have been intended.
    if request.since.is_none()
        && let Some(latest) = deleted.first()
        && let Some(key) = revived_after(core.node().values(), &request.prefix, latest.time).await
    {
        let key = logged_name(key.as_bytes()).to_string();
        return Err(Failure::AlreadyReverted { key, time: rfc3339(latest.time) });
    }

    if !request.is_dry_run {
        core.values().check_copies(request.copies).await?;
    }

    let mut reverted = Reverted::default();
    reverted.time = deleted.iter().map(|deleted| deleted.time).min().map(rfc3339);
    for batch in deleted.chunks(REVERT_BATCH) {
        let changes = still_deleted(core, batch);
        let results = if request.is_dry_run {
            Vec::new()
        } else {
            join_all(changes.iter().map(|change| core.values().restore(change, Durability::Copies(1), token)))
                .await
        };

        reverted.count += changes.len() - results.iter().filter(|result| result.is_err()).count();
        for result in results {
            result.map_err(|cause| Failure::PartlyReverted {
                cause,
                count: reverted.count,
                total: deleted.len(),
            })?;
        }

        let room = NAMED_KEYS_MAX - reverted.keys.len();
        reverted.keys.extend(changes.iter().take(room).map(|change| change.key().to_owned()));
    }

    if !request.is_dry_run {
        let prefix = logged_name(request.prefix.as_bytes());
        log::info!(target: "agent", "restored deleted values: prefix={prefix} keys={}", reverted.count);
        core.values().flush(request.copies).await?;
    }
    Ok(reverted)
}

/// The writes that bring these keys back. A key that was written during the earlier batches keeps its new value.
fn still_deleted(core: &Core, batch: &[DeletedValue]) -> Vec<Change> {
    let values = core.node().values();
    let missing = batch.iter().filter(|deleted| !matches!(values.get(&deleted.value.key), Ok(Some(_))));
    missing.map(|deleted| Change::Put(deleted.value.clone())).collect()
}

fn summary(changes: &[Change], results: Vec<Result<(), ValueError>>) -> Written {
    let mut written = Written::default();
    for (change, result) in changes.iter().zip(results) {
        match result {
            Ok(()) => written.count += 1,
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
