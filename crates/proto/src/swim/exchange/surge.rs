//! A surge: many members join a large cluster within seconds, as after a power failure.
//!
//! Gossip would send each join a dozen times from each node. In a surge, a node passes on no join. It sends a digest of
//! its member list to a few peers instead, and the side that lacks members starts a push/pull.
//!
//! ```text
//!   a join is withheld ─► digests to random members, then to both neighbours in the ring ─► quiet
//!                            │ the peer lists other members
//!                            ▼
//!                         push/pull after a pause ─► further joins are withheld
//! ```
//!
//! Only a withheld join causes digests. So lists that differ for good, as by a policy, cause no lasting traffic.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::backoff::Backoff;
use crate::swim::env::Env;
use crate::swim::identity::Peer;
use crate::swim::load::SMALL_CLUSTER;
use crate::swim::members::table::{Members, RingDirection};
use crate::swim::message::encode;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::msgpack::Reader;
use crate::wire::swim::Kind;
use crate::wire::value::messages;

/// A surge begins with this many joins, and one more for each [`MEMBERS_PER_JOIN`] members: full states cost more in
/// a larger cluster.
const JOINS_MIN: usize = 16;
const MEMBERS_PER_JOIN: usize = 64;
/// In this many probe intervals, the joins that begin a surge are forgotten.
const WINDOW_INTERVALS: u32 = 5;
/// The recipients of the digests after a withheld join; `None` is a random member. Random ones alone miss a few.
const ROUNDS: [Option<RingDirection>; 6] =
    [None, None, Some(RingDirection::Forwards), Some(RingDirection::Backwards), None, None];
/// The pause after a push/pull is this many times its duration, so busy peers and slow links get fewer.
const PAUSE_FACTOR: u32 = 4;

messages! {
    /// The present members of a node. To other programs, it is a [`Nack`](crate::wire::swim::Nack) without a probe.
    #[derive(Copy)]
    pub(crate) struct ListDigest<'a> {
        seq: u32 = SeqNo,
        pub(crate) from: &'a [u8] = From,
        members: u64 = Members,
        digest: u64 = Digest,
        is_reply: bool = Reply if is_set,
    }
}

impl<'a> ListDigest<'a> {
    pub(crate) fn encode(env: &'a Env, members: &Members, is_reply: bool) -> Vec<u8> {
        let from = env.config().name.as_bytes();
        let present = members.present() as u64;
        encode(Kind::Nack, &Self { seq: 0, from, members: present, digest: members.digest(), is_reply })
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

/// Notices a surge, and plans the digests and push/pulls that replace its gossip.
#[derive(Debug, Default)]
pub(crate) struct Surge {
    /// When the recent joins are forgotten. Each join adds its share of the window.
    calm_at: Instant,
    /// Whether the joins have filled the window since the last calm.
    has_begun: bool,
    /// The number of digests since the last withheld join.
    round: usize,
    /// The peer with the longest list since the last push/pull.
    source: Option<Source>,
    next_pull: Instant,
}

/// A peer that lists members that this node lacks.
#[derive(Debug)]
pub(crate) struct Source {
    /// `None` if this node does not list it. Datagrams are easily forged, so it is not dialled then.
    pub(crate) peer: Option<Peer>,
    members: u64,
    digest: u64,
}

impl Source {
    fn has_news(&self, members: &Members) -> bool {
        self.members >= members.present() as u64 && self.digest != members.digest()
    }
}

impl Surge {
    pub(crate) fn is_running(&self, now: Instant) -> bool {
        self.has_begun && now < self.calm_at
    }

    /// Whether joins have been withheld within the last two rounds of digests.
    pub(crate) fn is_growing(&self, now: Instant) -> bool {
        self.is_running(now) && self.round < 2
    }

    /// Counts joins, after which the cluster has this many members.
    pub(crate) fn record_joins(&mut self, env: &Env, joins: usize, members: usize) {
        let window = env.config().probe_interval.saturating_mul(WINDOW_INTERVALS);
        let full = env.now() + window;
        let joins_min = JOINS_MIN + members / MEMBERS_PER_JOIN;
        let share = (window / joins_min as u32).saturating_mul(joins as u32);

        let was_running = self.is_running(env.now());
        self.calm_at = full.min(self.calm_at.max(env.now()) + share);
        self.has_begun = was_running || (self.calm_at == full && members > SMALL_CLUSTER);
    }

    /// Records a join that this node does not pass on. The rounds of digests begin anew.
    pub(crate) fn record_withheld(&mut self, env: &mut Env) {
        if self.round > 0 || env.timers.get(&Timer::SurgeDigest).is_none() {
            self.round = 0;
            self.schedule_round(env);
        }
    }

    /// Returns the direction of the neighbour that gets the digest that is due. `None` for a random member.
    pub(crate) fn begin_round(&mut self, env: &mut Env) -> Option<RingDirection> {
        let recipient = *ROUNDS.get(self.round)?;
        self.round += 1;
        if self.round < ROUNDS.len() {
            self.schedule_round(env);
        }
        recipient
    }

    fn schedule_round(&self, env: &mut Env) {
        let pauses = Backoff::doubling(env.config().gossip_interval, ROUNDS.len() as u32);
        let pause = pauses.after(self.round as u32 / 2).max(env.load.margin());
        env.set_timer(Timer::SurgeDigest, pause);
    }

    /// Plans a push/pull if the sender of a digest lists further members.
    pub(crate) fn compare(
        &mut self,
        env: &mut Env,
        members: &Members,
        peer: Option<Peer>,
        list: ListDigest<'_>,
    ) {
        let source = Source { peer, members: list.members, digest: list.digest };
        let rank = |source: &Source| (source.has_news(members), source.peer.is_some(), source.members);
        if source.has_news(members) && self.source.as_ref().is_none_or(|best| rank(best) <= rank(&source)) {
            self.source = Some(source);
            self.schedule_pull(env);
        }
    }

    /// Returns the source of the push/pull that is due, unless its members have arrived meanwhile.
    pub(crate) fn begin_pull(&mut self, env: &Env, members: &Members) -> Option<Source> {
        let source = self.source.take().filter(|source| source.has_news(members))?;
        self.next_pull = env.now() + env.config().stream_timeout;
        Some(source)
    }

    /// Records the end of a push/pull that this node has started.
    pub(crate) fn end_pull(&mut self, env: &mut Env, duration: Duration) {
        let config = env.config();
        let pause = duration.saturating_mul(PAUSE_FACTOR).max(env.load.margin()).max(config.probe_timeout);
        self.next_pull = env.now() + pause.min(config.stream_timeout);
        self.schedule_pull(env);
    }

    fn schedule_pull(&self, env: &mut Env) {
        if self.source.is_some() {
            let due = self.next_pull.max(env.now());
            env.timers.set(Timer::SurgePull, due);
        }
    }
}
