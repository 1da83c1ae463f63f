//! A surge: many members join a large cluster within seconds, as after a power failure.
//!
//! Gossip would send each join from each node. In a surge, a node passes on no join. It sends a digest of
//! its member list to a few peers instead, and the side that lacks members starts a push/pull.
//!
//! ```text
//!   a join is withheld ─► pause ─► digests to random members, and to both neighbours in the ring ─► quiet
//!           ▲                         │ a peer lists other members
//!           └──── push/pull ◄─────────┘
//! ```
//!
//! Nodes that have joined early list only each other, so those rounds can end with equal but short lists. Each probe
//! therefore carries a digest too, with the length of the longest list that its sender has heard of. A node waits until
//! that length stops rising, and then pulls from a peer that has the whole list. So most nodes need one push/pull, and
//! the seeds keep their time for the joins.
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

/// A surge begins with this many joins, and one more for each [`MEMBERS_PER_JOIN`] members. Below that, gossip costs a
/// member less than a push/pull does.
const JOINS_MIN: usize = 64;
const MEMBERS_PER_JOIN: usize = 8;
/// The joins that continue a surge under overload. A starved seed admits few, although many are waiting.
const OVERLOADED_JOINS_MIN: usize = 2;
/// Gossip copes with this many joins, and one more for each [`MEMBERS_PER_BUSY_JOIN`] members. But their seeds are busy
/// with full states, and may answer probes late.
const BUSY_JOINS_MIN: usize = 16;
const MEMBERS_PER_BUSY_JOIN: usize = 64;
/// In this many probe intervals, the joins that begin a surge are forgotten.
const WINDOW_INTERVALS: u32 = 5;
/// The recipients of the digests after a withheld join. Random ones alone miss a few members.
const ROUNDS: [Audience; 6] = [
    Audience::Random,
    Audience::Random,
    Audience::Neighbour(RingDirection::Forwards),
    Audience::Neighbour(RingDirection::Backwards),
    Audience::Random,
    Audience::Random,
];
/// The pause after a push/pull is this many times its duration, up to the stream timeout. So busy peers and slow links get fewer.
const PAUSE_FACTOR: u32 = 12;
/// A push/pull ends within this many stream timeouts: for the dial, the request and the reply.
const PULL_TIMEOUTS: u32 = 3;
/// The shortest pause grows to one probe interval for this many members, because a full state costs more in a larger cluster.
const MEMBERS_PER_INTERVAL: u32 = 150;
/// Most push/pulls that one digest causes.
const ATTEMPTS_MAX: u32 = 3;
/// For this many probe intervals, a node waits for a peer with the longest list. Then any longer list will do.
const AWAITED_INTERVALS: u32 = 15;
/// A cluster may grow for a long time, so a push/pull is postponed by at most this many probe intervals.
const POSTPONED_INTERVALS: u32 = 60;
/// For this many probe intervals after a withheld join, a longer list continues the surge. That outlasts all pauses.
const RECENT_INTERVALS: u32 = 120;

/// The recipient of a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Neighbour(RingDirection),
    Random,
}

messages! {
    /// The present members of a node. To other programs, it is a [`Nack`](crate::wire::swim::Nack) without a probe.
    #[derive(Copy)]
    pub(crate) struct ListDigest<'a> {
        seq: u32 = SeqNo,
        pub(crate) from: &'a [u8] = From,
        /// The recipient. Older releases leave it empty.
        pub(crate) to: &'a [u8] = To,
        members: u64 = Members,
        digest: u64 = Digest,
        is_reply: bool = Reply if is_set,
        /// The length of the longest list that the sender has heard of in this surge.
        longest: u64 = Longest if is_set,
    }
}

impl<'a> ListDigest<'a> {
    /// The digest in the body of a nack, if the nack is one.
    pub(crate) fn in_nack(body: &'a [u8]) -> Option<Self> {
        Self::read(&mut Reader::new(body)).ok().filter(|digest| digest.members > 0)
    }

    /// Whether the sender lacks members, and must learn that.
    pub(crate) fn needs_reply(&self, members: &Members) -> bool {
        !self.is_reply && self.members < members.present() as u64
    }
}

/// Notices that more than a number of members have joined within the window.
#[derive(Debug, Default)]
struct JoinRate {
    /// When the recent joins are forgotten. Each join adds its share of the window.
    calm_at: Instant,
    /// Whether the joins have filled the window since the last calm.
    has_begun: bool,
}

impl JoinRate {
    fn is_high(&self, now: Instant) -> bool {
        self.has_begun && now < self.calm_at
    }

    /// Counts joins, of which `joins_min` fill the window. Returns whether it is full.
    fn add(&mut self, env: &Env, joins: usize, joins_min: usize) -> bool {
        let full = env.now() + window(env);
        let share = (window(env) / joins_min as u32).saturating_mul(joins as u32);
        self.calm_at = full.min(self.calm_at.max(env.now()) + share).max(self.calm_at);
        self.calm_at >= full
    }
}

/// Notices a surge, and plans the digests and push/pulls that replace its gossip.
#[derive(Debug, Default)]
pub(crate) struct Surge {
    /// The joins that begin a surge.
    joins: JoinRate,
    /// The joins that keep seeds busy.
    busy: JoinRate,
    /// The number of digests since the last withheld join.
    round: usize,
    /// The peer with the longest list since the last push/pull.
    source: Option<Source>,
    next_pull: Instant,
    began: Instant,
    /// See [`Surge::is_recent`].
    recent_until: Instant,
    longest: Longest,
}

/// The longest member list that this node has heard of.
#[derive(Debug, Default)]
struct Longest {
    members: u64,
    /// Until when this node waits for a peer that has this list. `None` once its own list has been as long.
    awaited_until: Option<Instant>,
    /// When the cluster has probably stopped growing, unless this node hears of a longer list before.
    settles_at: Instant,
}

impl Longest {
    fn is_awaited(&self, now: Instant) -> bool {
        self.awaited_until.is_some_and(|until| now < until)
    }
}

/// A peer that lists members that this node lacks.
#[derive(Debug)]
struct Source {
    /// `None` if it may belong to another cluster. A random member is dialled then.
    peer: Option<Peer>,
    members: u64,
    digest: u64,
    attempts: u32,
}

impl Source {
    fn has_more(&self, members: &Members) -> bool {
        self.members > members.present() as u64
    }

    fn has_news(&self, members: &Members) -> bool {
        self.has_more(members)
            || (self.members == members.present() as u64 && self.digest != members.digest())
    }
}

impl Surge {
    pub(crate) fn is_running(&self, now: Instant) -> bool {
        self.joins.has_begun && (now < self.joins.calm_at || self.awaits_members(now))
    }

    /// Whether so many members join that some peers are probably short of processor time.
    pub(crate) fn keeps_peers_busy(&self, now: Instant) -> bool {
        self.is_running(now) || self.busy.is_high(now)
    }

    /// Whether further members are expected: no peers have confirmed the list since the last withheld join.
    pub(crate) fn is_growing(&self, now: Instant) -> bool {
        self.is_running(now) && (self.round < 2 || self.awaits_members(now))
    }

    /// Whether joins still come too fast for gossip. If a surge withheld a trickle of them, it would never end.
    pub(crate) fn has_many_joins(&self, env: &Env) -> bool {
        self.joins.is_high(env.now() + env.config().probe_interval)
    }

    /// Counts joins, after which the cluster has this many members.
    pub(crate) fn record_joins(&mut self, env: &Env, joins: usize, members: usize) {
        let (was_running, was_busy) = (self.is_running(env.now()), self.busy.is_high(env.now()));
        let joins_min = match was_running {
            false => joins_min(members),
            true if env.load.is_overloaded() => OVERLOADED_JOINS_MIN,
            true => JOINS_MIN,
        };

        let is_surge = self.joins.add(env, joins, joins_min);
        let is_busy = self.busy.add(env, joins, BUSY_JOINS_MIN + members / MEMBERS_PER_BUSY_JOIN);
        self.joins.has_begun = was_running || (is_surge && members > SMALL_CLUSTER);
        if self.joins.has_begun && !was_running {
            self.longest = Longest::default();
            self.began = env.now();
        }
        self.busy.has_begun = was_busy || (is_busy && members > SMALL_CLUSTER);
    }

    /// Begins a surge at once if the state of a peer has enough further members.
    pub(crate) fn expect_members(&mut self, env: &Env, own: usize, of_peer: usize) {
        let joins = of_peer.min(env.config().limits.max_members).saturating_sub(own);
        if joins > joins_min(own + joins) {
            self.record_joins(env, joins, own + joins);
        }
    }

    /// Records a join that this node does not pass on. The rounds of digests begin anew.
    pub(crate) fn record_withheld(&mut self, env: &mut Env, members: &Members) {
        if members.present() as u64 >= self.longest.members {
            self.longest = Longest { members: members.present() as u64, ..Longest::default() };
        }

        self.recent_until = env.now() + env.config().probe_interval.saturating_mul(RECENT_INTERVALS);
        if self.round > 0 || env.timers.get(&Timer::SurgeDigest).is_none() {
            self.round = 0;
            self.schedule_round(env);
        }
    }

    /// Whether this node has withheld a join that some members may still lack.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        now < self.recent_until
    }

    pub(crate) fn digest(&self, env: &Env, members: &Members, to: &[u8], is_reply: bool) -> Vec<u8> {
        let digest = ListDigest {
            seq: 0,
            from: env.config().name.as_bytes(),
            to,
            members: members.present() as u64,
            digest: members.digest(),
            is_reply,
            longest: if self.longest.is_awaited(env.now()) { self.longest.members } else { 0 },
        };
        encode(Kind::Nack, &digest)
    }

    /// The digest for the ping of a probe, during a surge and while this node still lacks members after one.
    pub(crate) fn digest_for_probe(&self, env: &Env, members: &Members, to: &[u8]) -> Option<Vec<u8>> {
        let now = env.now();
        let is_wanted = self.is_recent(now) && (self.is_running(now) || self.longest.awaited_until.is_some());
        // As long as the cluster grows, the probes of peers bring enough digests, so this one asks for no reply.
        is_wanted.then(|| self.digest(env, members, to, self.longest.is_awaited(now)))
    }

    /// Follows the growth of the cluster. That prolongs a surge or resumes a recent one, because this node sees few of the
    /// joins itself.
    pub(crate) fn record_length(&mut self, env: &mut Env, members: &Members, list: &ListDigest<'_>) {
        let length = list.longest.max(list.members);
        let growth = length.saturating_sub(self.longest.members.max(members.present() as u64));
        if self.is_recent(env.now()) && growth > 0 {
            let awaited_until = env.now() + env.config().probe_interval.saturating_mul(AWAITED_INTERVALS);
            let settles_at = awaited_until.min(env.now() + self.shortest_pause(env, length));
            self.longest = Longest { members: length, awaited_until: Some(awaited_until), settles_at };

            self.joins.has_begun = true;
            self.record_joins(env, growth.min(u32::MAX.into()) as usize, members.known());
            self.schedule_pull(env);
        }
    }

    fn awaits_members(&self, now: Instant) -> bool {
        self.source.is_some() || self.longest.is_awaited(now)
    }

    /// Returns the recipient of the digest that is due.
    pub(crate) fn begin_round(&mut self, env: &mut Env) -> Option<Audience> {
        let audience = *ROUNDS.get(self.round)?;
        self.round += 1;
        if self.round < ROUNDS.len() {
            self.schedule_round(env);
        }
        Some(audience)
    }

    /// A node that knows of a longer list has nothing to offer.
    fn schedule_round(&self, env: &mut Env) {
        let pauses = Backoff::doubling(env.config().gossip_interval, ROUNDS.len() as u32);
        let due = env.now() + pauses.after(self.round as u32 / 2).max(env.load.margin());
        env.timers.set(Timer::SurgeDigest, due.max(self.longest.awaited_until.unwrap_or(due)));
    }

    /// Plans a push/pull if the sender of a digest lists further members. A digest is easily forged, so it begins no surge.
    pub(crate) fn compare(
        &mut self,
        env: &mut Env,
        members: &Members,
        peer: Option<Peer>,
        list: ListDigest<'_>,
    ) {
        self.joins.has_begun = self.is_running(env.now());

        let source = Source { peer, members: list.members, digest: list.digest, attempts: 0 };
        let rank = |source: &Source| (source.has_more(members), source.peer.is_some(), source.members);
        if self.source.as_ref().is_none_or(|best| rank(best) <= rank(&source)) && source.has_news(members) {
            self.source = Some(source);
            self.schedule_pull(env);
        }
    }

    /// Returns the peer of the push/pull that is due, unless the members have arrived meanwhile. Without a `random`
    /// member, this node has no cluster.
    pub(crate) fn begin_pull(&mut self, env: &Env, members: &Members, random: Option<Peer>) -> Option<Peer> {
        let mut source =
            self.source.take().filter(|it| it.attempts < ATTEMPTS_MAX && it.has_news(members))?;
        let peer = random.map(|random| source.peer.take().unwrap_or(random))?;
        source.attempts += 1;
        self.source = Some(source);

        self.next_pull = env.now() + env.config().stream_timeout.saturating_mul(PULL_TIMEOUTS);
        Some(peer)
    }

    /// Records the end of a push/pull that this node has started, with any result.
    pub(crate) fn end_pull(&mut self, env: &mut Env, members: &Members, duration: Duration) {
        let now = env.now();
        let was_running = self.is_running(now);
        self.source.take_if(|source| !source.has_news(members));

        let shortest = self.shortest_pause(env, members.known() as u64);
        let for_load = duration.saturating_mul(PAUSE_FACTOR).max(env.load.margin());
        let pause = for_load.max(shortest).min(env.config().stream_timeout);
        self.next_pull = now + pause;

        // This node learns of few joins during the pause. That is no calm, if it has just learned of many, or its peer is slow.
        if was_running && (now + window(env) / 2 < self.joins.calm_at || for_load > window(env)) {
            self.joins.calm_at = self.joins.calm_at.max(self.next_pull + pause.max(window(env) / 2));
        }
        if env.timers.get(&Timer::SurgeDigest).is_some() {
            self.schedule_round(env);
        }
        self.schedule_pull(env);
    }

    /// The shortest time between two push/pulls in a cluster of this many members. It grows with the age of the surge, so
    /// that a short one ends soon.
    fn shortest_pause(&self, env: &Env, members: u64) -> Duration {
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        let for_size = env.config().probe_interval.saturating_mul(members) / MEMBERS_PER_INTERVAL;
        for_size.min(env.now().since(self.began)).max(env.config().probe_timeout)
    }

    fn schedule_pull(&self, env: &mut Env) {
        let Some(source) = &self.source else { return };

        let mut due = self.next_pull.max(env.now());
        if let Some(until) = self.longest.awaited_until {
            let until = if source.members < self.longest.members { until } else { self.longest.settles_at };
            let latest = self.next_pull.max(self.began)
                + env.config().probe_interval.saturating_mul(POSTPONED_INTERVALS);
            due = due.max(until.min(latest));
        }
        env.timers.set(Timer::SurgePull, due);
    }
}

fn window(env: &Env) -> Duration {
    env.config().probe_interval.saturating_mul(WINDOW_INTERVALS)
}

fn joins_min(members: usize) -> usize {
    JOINS_MIN + members / MEMBERS_PER_JOIN
}
