//! Fetches single entries that gossip has announced, but could not carry. A repair finds any that are skipped.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::extension;
use crate::serf::members::table::Table;
use crate::serf::replication::index::{BUCKETS, Span};
use crate::serf::replication::messages::encode_pull;
use crate::serf::replication::set::Set;
use crate::serf::replication::sets::Sets;
use crate::serf::replication::states::lacks_owner;
use crate::serf::state::entry::position;
use crate::swim::{Instant, Name};

/// Most entries that wait for a fetch. A pull has room for this many spans.
const WANTED_MAX: usize = BUCKETS;
/// Most fetches at a time.
const RUNNING_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Fetches {
    wanted: BTreeMap<(Set, Name), Wanted>,
    /// By the ID of the request.
    running: BTreeMap<u64, Fetch>,
}

/// A version that a peer has.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    pub(super) stamp: u64,
    pub(super) holder: Name,
    /// The earliest time of the fetch.
    pub(super) due: Instant,
}

#[derive(Debug)]
struct Fetch {
    set: Set,
    keys: BTreeMap<Name, Wanted>,
    due: Instant,
}

impl Fetches {
    pub(super) fn want(&mut self, set: Set, key: Name, wanted: Wanted) {
        let key = (set, key);
        let is_new = match self.wanted.get(&key) {
            Some(known) => wanted.stamp > known.stamp,
            None => self.wanted.len() < WANTED_MAX,
        };
        if is_new {
            self.wanted.insert(key, wanted);
        }
    }

    /// Sends the due requests, up to the limit. One request asks for all due entries of a set from one peer.
    pub(super) fn begin_due(&mut self, cx: &mut Context, table: &Table, sets: &Sets) {
        while self.running.len() < RUNNING_MAX {
            let is_due = |set: Set, key: &Name, wanted: &Wanted| {
                wanted.due <= cx.now() && !is_running(&self.running, set, key)
            };
            let Some(((set, _), first)) =
                self.wanted.iter().find(|((set, key), wanted)| is_due(*set, key, wanted))
            else {
                return;
            };
            let set = *set;
            let holder = first.holder.clone();

            let due = self.wanted.extract_if(.., |(other, key), wanted| {
                *other == set && wanted.holder == holder && is_due(set, key, wanted)
            });
            let mut keys: BTreeMap<_, _> = due.map(|((_, key), wanted)| (key, wanted)).collect();
            keys.retain(|key, wanted| {
                let is_new = sets.rival(set, key.as_bytes()).is_none_or(|stored| stored.stamp < wanted.stamp);
                // The state of a member whose join is still missing would be refused.
                is_new && !lacks_owner(table, set, key.as_bytes())
            });

            if let Some(peer) = extension::reader(cx, table, holder.as_bytes())
                && !keys.is_empty()
            {
                let mut positions: Vec<u64> = keys.keys().map(|key| position(key.as_bytes())).collect();
                positions.sort_unstable();
                let spans: Vec<Span> = positions.into_iter().map(|at| Span { first: at, last: at }).collect();

                let id = cx.rng.next_u64();
                let request = encode_pull(cx, id, set, &spans, &[]);
                cx.send_reliably(peer, request, id);
                self.running.insert(id, Fetch { set, keys, due: cx.now() + timeout(cx) });
            }
        }
    }

    /// Ends a fetch. If the peer has cut its page at `next`, the further entries are wanted again. Returns false
    /// if no fetch of this set has the ID.
    pub(super) fn end(&mut self, set: Set, id: u64, next: Option<u64>) -> bool {
        let is_expected = self.running.get(&id).is_some_and(|fetch| fetch.set == set);
        let Some(fetch) = is_expected.then(|| self.running.remove(&id)).flatten() else {
            return false;
        };

        let first = fetch.keys.keys().map(|key| position(key.as_bytes())).min();
        if let Some(next) = next
            && first.is_some_and(|first| first < next)
        {
            for (key, wanted) in fetch.keys.into_iter().filter(|(key, _)| position(key.as_bytes()) >= next) {
                self.want(set, key, wanted);
            }
        }
        true
    }

    /// Ends the fetch whose request was not delivered.
    pub(super) fn request_failed(&mut self, id: u64) {
        self.running.remove(&id);
    }

    pub(super) fn remove_expired(&mut self, now: Instant) {
        self.running.retain(|_, fetch| fetch.due > now);
    }

    /// When a fetch times out, or a delayed one may begin. Others begin when a running one ends.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let delayed = self.wanted.values().map(|wanted| wanted.due).filter(|due| *due > now);
        self.running.values().map(|fetch| fetch.due).chain(delayed).min()
    }
}

fn is_running(running: &BTreeMap<u64, Fetch>, set: Set, key: &Name) -> bool {
    running.values().any(|fetch| fetch.set == set && fetch.keys.contains_key(key))
}

/// Allows for the second that TCP takes to resend a lost first packet. A repair makes up for a late page.
fn timeout(cx: &Context) -> Duration {
    let gossip = &cx.config().gossip;
    gossip.stream_timeout.min(gossip.probe_timeout.saturating_mul(6))
}
