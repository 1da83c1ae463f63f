//! Completes the member list when gossip has missed a join.
//!
//! Gossip misses joins when nodes start together, because they do not list each other yet. A node also passes on only as
//! many joins as its [budget](super::join_budget) allows. So for a few seconds after a join, each node adds a digest of
//! its list to its probes. The side that lacks members then starts a push/pull.
//!
//! ```text
//!   members arrive ─► digests to peers ─► the shorter list waits for gossip ─► push/pull ─► members arrive
//! ```
//!
//! Probes are a second apart, so a node also sends a round of digests as soon as a series of joins has ended. The pause
//! between its push/pulls doubles, which keeps a long mass start cheap. Only arriving members cause digests, so lists
//! that always differ, for example because a policy rejects a member, cause no lasting traffic.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::swim::backoff::Backoff;
use crate::swim::env::Env;
use crate::swim::identity::Peer;
use crate::swim::machine::StreamId;
use crate::swim::members::table::Members;
use crate::swim::message::encode;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::msgpack::Reader;
use crate::wire::swim::Kind;
use crate::wire::value::messages;

/// For this many probe intervals after a join, probes carry the digest.
const RECENT_INTERVALS: u32 = 5;
/// A node waits a quarter of a gossip interval for further members before it compares or fetches a list.
const GOSSIP_TIME_PART: u32 = 4;
/// The longest pause between two push/pulls, in gossip intervals. A mass start ends a few pauses after its last join,
/// because the source of the first push/pull may have an old list too.
const PAUSE_INTERVALS_MAX: u32 = 5;

messages! {
    /// A digest of a node's present members. Other programs see a [`Nack`](crate::wire::swim::Nack) that
    /// matches no probe.
    #[derive(Copy)]
    pub(crate) struct ListDigest<'a> {
        seq: u32 = SeqNo,
        pub(crate) from: &'a [u8] = From,
        /// The recipient. Older releases leave it empty.
        pub(crate) to: &'a [u8] = To,
        members: u64 = Members,
        digest: u64 = Digest,
        is_reply: bool = Reply if is_set,
    }
}

impl<'a> ListDigest<'a> {
    pub(crate) fn encode(env: &'a Env, members: &Members, to: &'a [u8], is_reply: bool) -> Vec<u8> {
        let from = env.config().name.as_bytes();
        let (present, digest) = (members.present() as u64, members.digest());
        encode(Kind::Nack, &Self { seq: 0, from, to, members: present, digest, is_reply })
    }

    /// The digest in the body of a nack, if the nack is one.
    pub(crate) fn in_nack(body: &'a [u8]) -> Option<Self> {
        Self::read(&mut Reader::new(body)).ok().filter(|digest| digest.members > 0)
    }

    /// Whether the sender lacks members, and must learn that.
    pub(crate) fn needs_reply(&self, members: &Members) -> bool {
        !self.is_reply && self.members < members.present() as u64
    }
}

/// Plans the digests and the push/pulls.
#[derive(Debug, Default)]
pub(crate) struct ListRepair {
    /// How many members have arrived in quick succession, and when the last one arrived.
    arrivals: usize,
    last_arrival: Instant,
    recent_until: Instant,
    /// The peer with the longest list since the last push/pull.
    source: Option<Source>,
    /// How many push/pulls have followed each other without a long break. The pause doubles with each.
    pulls: u32,
    next_pull: Instant,
    /// The stream of the running push/pull.
    stream: Option<StreamId>,
}

/// A peer that probably lists members that this node lacks.
#[derive(Debug)]
struct Source {
    /// `None` if the peer may belong to another cluster. A random member is dialled then.
    peer: Option<Peer>,
    /// The length and the digest of its list. `None` if the peer doesn't support digests.
    list: Option<(u64, u64)>,
}

impl Source {
    fn has_news(&self, members: &Members) -> bool {
        let own = members.present() as u64;
        self.list.is_none_or(|(length, digest)| length > own || (length == own && digest != members.digest()))
    }

    /// The source with the highest rank is pulled: the longest list, then a known peer. A peer without digests
    /// ranks highest, because no digest would ever lead a node to pull from it.
    fn rank(&self) -> (u64, bool) {
        (self.list.map_or(u64::MAX, |(length, _)| length), self.peer.is_some())
    }
}

impl ListRepair {
    /// Records a new or returning member. `is_gossiped` is true if the join came by gossip and this node passes it on.
    pub(crate) fn record_arrival(&mut self, env: &mut Env, is_gossiped: bool) {
        let is_round_planned = env.timers.get(&Timer::ListDigests).is_some();
        if !is_round_planned && env.now().since(self.last_arrival) > gossip_time(env) {
            self.arrivals = 0;
        }
        self.arrivals += 1;
        self.last_arrival = env.now();
        self.prolong(env);

        if !is_gossiped || self.arrivals > 1 {
            env.set_timer(Timer::ListDigests, gossip_time(env));
        }
    }

    pub(crate) fn has_recent_arrival(&self, now: Instant) -> bool {
        now < self.recent_until
    }

    /// Returns the number of members that have caused the round of digests.
    pub(crate) fn take_arrivals(&mut self) -> usize {
        mem::take(&mut self.arrivals)
    }

    /// Plans a push/pull if the peer lists further members, or has no digest to show that.
    pub(crate) fn compare(
        &mut self,
        env: &mut Env,
        members: &Members,
        peer: Option<Peer>,
        digest: Option<ListDigest<'_>>,
    ) {
        let source = Source { peer, list: digest.map(|it| (it.members, it.digest)) };
        if self.source.as_ref().is_none_or(|best| best.rank() <= source.rank()) && source.has_news(members) {
            self.source = Some(source);
            if env.timers.get(&Timer::ListPull).is_none() {
                self.schedule_pull(env);
            }
        }
    }

    /// Returns the peer of the push/pull that is due, unless the members have arrived meanwhile. `random` is
    /// a random member, or `None` if this node has no cluster, in which case it doesn't pull.
    pub(crate) fn begin_pull(&mut self, env: &Env, members: &Members, random: Option<Peer>) -> Option<Peer> {
        let source = self.source.take().filter(|source| source.has_news(members))?;
        let peer = random.map(|random| source.peer.unwrap_or(random))?;

        let timeout = env.config().stream_timeout;
        let is_calm = env.now() > self.next_pull + timeout;
        self.pulls = if is_calm { 0 } else { self.pulls.saturating_add(1) };
        self.next_pull = env.now() + timeout;
        Some(peer)
    }

    pub(crate) fn attach_stream(&mut self, id: StreamId) {
        self.stream = Some(id);
    }

    /// Ends the push/pull if `id` is its stream. After a failure, probes keep carrying digests to find another peer.
    pub(crate) fn end_pull(&mut self, env: &mut Env, id: StreamId, has_failed: bool) {
        if self.stream.take_if(|stream| *stream == id).is_none() {
            return;
        }

        let interval = env.config().gossip_interval;
        let pause =
            Backoff::new(interval / 2, interval.saturating_mul(PAUSE_INTERVALS_MAX)).after(self.pulls);
        self.next_pull = env.now() + pause + env.rest();

        if has_failed {
            self.prolong(env);
        }
        if self.source.is_some() {
            self.schedule_pull(env);
        }
    }

    fn prolong(&mut self, env: &Env) {
        self.recent_until =
            env.now() + env.wait(env.config().probe_interval).saturating_mul(RECENT_INTERVALS);
    }

    fn schedule_pull(&self, env: &mut Env) {
        // Other programs pass a join on only once in each gossip interval.
        let is_slow = self.source.as_ref().is_some_and(|source| source.list.is_none());
        let delay = if is_slow { env.wait(env.config().gossip_interval) } else { gossip_time(env) };
        env.timers.set(Timer::ListPull, self.next_pull.max(env.now() + delay));
    }
}

fn gossip_time(env: &Env) -> Duration {
    env.wait(env.config().gossip_interval / GOSSIP_TIME_PART)
}
