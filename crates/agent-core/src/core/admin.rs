//! What `serf trust`, `serf invite` and `serf revoke` ask of the agent. It never sees the admin key.

use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde::{Deserialize, Serialize};
use serfdom::proto::serf::state::{Entry, SHARED_KEYS_MAX, Write};
use serfdom::proto::serf::trust::Record;
use serfdom::proto::serf::{Calls, Certainty, Readiness};
use serfdom::trust::TrustError;
use serfdom::{Error, Failure, Name, Status};
use serfdom_client::remote::trust::{Added, Publication};
use serfdom_client::remote::values::Durability;
use serfdom_client::remote::wire::name;
use serfdom_discovery::history::action::Action;
use serfdom_discovery::history::entry::Change;
use serfdom_support::confirmation::unlisted_absent;
use serfdom_support::text::{logged_name, lossy};
use tokio::time::{Instant, sleep};

use super::keys::renew_proof;
use super::values::error::ValueError;
use super::{Core, peers};

/// The number of keys that a result names. All keys of a cluster would not fit into a response.
const NAMED_KEYS_MAX: usize = 1000;
/// How long the agent waits for a peer to have a record. Gossip usually takes milliseconds.
pub(super) const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Most bytes of retained values in one response. JSON can make them six times as long.
const PAGE_BYTES: usize = 128 << 10;
/// What a value takes in a page besides its texts.
const ENTRY_BYTES: usize = 32;

/// A retained value or deletion on its way to an admin.
#[derive(Deserialize, Serialize)]
pub(crate) struct Retained {
    key: String,
    stamp: u64,
    flags: u64,
    value: Option<Vec<u8>>,
    writer: String,
    time: u64,
}

// Records
impl Core {
    /// Adds a record, and waits until another member has it with the values that were signed again.
    pub(crate) async fn add_record(&self, publication: &Publication) -> Result<Added, ValueError> {
        let record = decode_record(&publication.record)?;
        self.serf.wait_for_readiness(Readiness::HasState).await;

        let key = record.key().clone();
        let before = self.serf.trust().status();
        let write = Write::record_with(record, publication.base, publication.is_forced);
        let keys = match self.serf.trust().write(write).await {
            Err(Error::Failed(Failure::Trust(TrustError::Outdated))) if publication.base.is_some() => {
                // The client reads the role again in any case.
                return Ok(Added::default());
            }
            result => result.map_err(|error| ValueError::of(&self.serf, error))?,
        };

        if let Some((before, after)) = before.zip(self.serf.trust().status()) {
            self.history.record_trust(&key.to_string(), &before, &after);
        }

        log::info!(target: "agent", "added a record of the admin key: record={key} signed_values={}", keys.len());
        renew_proof(&self.serf).await;
        let unconfirmed = self.await_peer(!keys.is_empty()).await.err();
        Ok(Added { unconfirmed, ..summary_of(keys) })
    }

    pub(crate) fn current_floor(&self) -> (u64, String) {
        encode_plan(self.serf.trust().current_floor())
    }

    pub(crate) fn plan_forgetting(&self, until: u64) -> Result<Option<(u64, String)>, ValueError> {
        let plan = self.serf.trust().plan_forgetting(until);
        Ok(plan.map_err(|error| ValueError::of(&self.serf, error))?.map(encode_plan))
    }

    pub(crate) fn plan_collection(&self) -> Result<(u64, String), ValueError> {
        let trust = self.serf.trust();
        match trust.status().map(|status| trust.plan_collection(&status)) {
            None | Some((0, _)) => Err(invalid(
                "this version of the command can't collect so many deletions: use `serf` 0.4 or later",
            )),
            Some(plan) => Ok(encode_plan(plan)),
        }
    }

    pub(crate) async fn export_records(&self) -> Result<Vec<String>, ValueError> {
        // A backup without the revocations would look like a good one.
        if self.serf.wait_for_readiness(Readiness::HasState).await < Readiness::HasState
            && self.serf.knowledge().values != Certainty::PossiblyStale
        {
            return Err(invalid(
                "the agent has not caught up with its cluster, so it may lack records; try again later",
            ));
        }
        Ok(self
            .serf
            .trust()
            .records()
            .iter()
            .map(|record| Base64::encode_string(&record.to_bytes()))
            .collect())
    }

    pub(crate) async fn import_records(&self, encoded: &[String]) -> Result<(), ValueError> {
        let records: Vec<Record> =
            encoded.iter().map(|record| decode_record(record)).collect::<Result<_, _>>()?;
        // `serf revoke` sends its first record this way. A backup always has an invitation too.
        let is_backup = records.iter().any(|record| !record.key().as_bytes().starts_with(b"revoking/"));
        let before = self.serf.trust().records_digest();
        self.serf.trust().merge_records(records).await.map_err(|error| ValueError::of(&self.serf, error))?;

        if is_backup && self.serf.trust().records_digest() != before {
            let text = "imported roles and invitations from a backup".to_owned();
            self.history.record_action(Change::RoleChanged, Action::new("import", text));
        }
        Ok(())
    }

    /// Waits until these members have the same records as this node. Returns those that have not confirmed it. An embedded
    /// node that takes no calls counts as confirmed while it is alive.
    pub(crate) async fn await_records(&self, members: Vec<String>) -> Vec<String> {
        let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
        let mut waiting: Vec<Name> = members.iter().map(Name::from).collect();
        let mut lagging = Vec::new();

        while !waiting.is_empty() && Instant::now() < deadline {
            let mut requests = Vec::new();
            for name in waiting.drain(..) {
                match self.serf.member(&name).filter(|member| member.status == Status::Alive) {
                    Some(member) if member.answers(Calls::Keys) => requests.push((name, ())),
                    Some(_) => {}
                    None => lagging.push(name),
                }
            }

            for (name, theirs) in
                peers::call_all(&self.serf, name::TRUST_DIGEST, requests, CALL_TIMEOUT).await
            {
                if theirs.ok() != Some(self.serf.trust().records_digest()) {
                    waiting.push(name);
                }
            }
            sleep(CONFIRMATION_PAUSE).await;
        }
        lagging.iter().chain(&waiting).map(|name| lossy(name.as_bytes())).collect()
    }

    /// Waits until a verified peer has the records of this node and any new values, unless the node has no such peer.
    async fn await_peer(&self, has_new_values: bool) -> Result<(), String> {
        let peers = self.verified_agents(Status::Alive);
        if peers.is_empty() {
            let is_alone =
                self.verified_agents(Status::Failed).is_empty() && unlisted_absent(&self.serf).is_empty();
            return if is_alone { Ok(()) } else { Err("all other verified members have failed".to_owned()) };
        }

        let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
        for peer in peers.iter().cycle() {
            let theirs = peers::call::<u64>(&self.serf, peer, name::TRUST_DIGEST, &(), CALL_TIMEOUT).await;
            if theirs.is_ok_and(|theirs| theirs == self.serf.trust().records_digest()) {
                break;
            }
            if Instant::now() >= deadline {
                return Err(format!("no member has confirmed the record within {CONFIRMATION_TIMEOUT:?}"));
            }
            sleep(CONFIRMATION_PAUSE).await;
        }

        if has_new_values {
            self.values.flush(Durability::Copies(2)).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

// Retained values
impl Core {
    /// The next page of this node's retained values.
    pub(crate) fn retained_values(&self, after: &str) -> Vec<Retained> {
        let mut bytes = 0;
        let fits = |entry: &Entry| {
            let value = entry.value.as_deref().unwrap_or_default();
            bytes += ENTRY_BYTES + entry.key.as_bytes().len() + entry.writer.as_bytes().len() + value.len();
            bytes <= PAGE_BYTES
        };

        let describe = |entry: Entry| Retained {
            key: lossy(entry.key.as_bytes()),
            stamp: entry.stamp,
            flags: entry.flags,
            value: entry.value.as_deref().map(Vec::from),
            writer: lossy(entry.writer.as_bytes()),
            time: entry.time,
        };
        self.serf.trust().retained_values(after, fits).into_iter().map(describe).collect()
    }

    /// Signs the values and deletions that a member retains.
    pub(crate) async fn adopt(&self, member: String, is_dry_run: bool) -> Result<Added, ValueError> {
        self.serf.wait_for_readiness(Readiness::HasState).await;
        let member = Name::from(member);
        let mut keys: Vec<String> = Vec::new();

        // A faulty member could send pages for ever. An honest one has the rest for the next run.
        while keys.len() < SHARED_KEYS_MAX {
            let page = self.fetch_retained(&member, keys.last().map_or("", String::as_str)).await?;
            if page.last().is_none_or(|last| Some(&last.key) <= keys.last()) {
                break;
            }
            keys.extend(page.iter().map(|retained| retained.key.clone()));

            if !is_dry_run {
                let write = Write::adopt(page.into_iter().map(Retained::into_entry).collect());
                self.serf.trust().write(write).await.map_err(|error| ValueError::of(&self.serf, error))?;
            }
        }
        if is_dry_run || keys.is_empty() {
            return Ok(summary_of(keys));
        }

        let from = logged_name(member.as_bytes());
        log::info!(target: "agent", "adopted retained values: member={from} count={}", keys.len());
        Ok(Added { unconfirmed: self.await_peer(true).await.err(), ..summary_of(keys) })
    }

    async fn fetch_retained(&self, member: &Name, after: &str) -> Result<Vec<Retained>, ValueError> {
        if member == self.name() {
            return Ok(self.retained_values(after));
        }

        let shown = logged_name(member.as_bytes());
        if !self.verified_agents(Status::Alive).contains(member) {
            return Err(invalid(format!(
                "'{shown}' is not a live agent with a valid invitation; see `serf trust list`"
            )));
        }
        let page = peers::call(&self.serf, member, name::TRUST_RETAINED, &after, CONFIRMATION_TIMEOUT).await;
        page.map_err(|error| invalid(format!("cannot fetch the values of '{shown}': {error}")))
    }
}

impl Retained {
    fn into_entry(self) -> Entry {
        let Self { key, stamp, flags, value, writer, time } = self;
        Entry::new(key.into(), stamp, flags, value.map(Into::into)).with_origin(writer.into(), time)
    }
}

fn summary_of(mut keys: Vec<String>) -> Added {
    let count = keys.len();
    keys.truncate(NAMED_KEYS_MAX);
    Added { count, keys, ..Added::default() }
}

fn encode_plan((stamp, value): (u64, Vec<u8>)) -> (u64, String) {
    (stamp, Base64::encode_string(&value))
}

fn decode_record(encoded: &str) -> Result<Record, ValueError> {
    let record = Base64::decode_vec(encoded).ok().and_then(|bytes| Record::from_bytes(&bytes));
    record.ok_or_else(|| invalid("the record is damaged, or needs a later agent"))
}

fn invalid(text: impl Into<String>) -> ValueError {
    ValueError::Node(Error::Failed(Failure::Trust(TrustError::Invalid(text.into()))))
}
