//! A surge: many members join a large cluster within seconds, as after a power failure.
//!
//! Gossip would send each join from each node. In a surge, a node passes on no join. It sends a digest of
//! its member list to a few peers instead, and the side that lacks members starts a push/pull.
//!
//! ```text
//!   a join is withheld ─► pause ─► digests to the seed, both neighbours in the ring, and random members ─► quiet
//!           ▲                         │ a peer lists other members
//!           └──── push/pull ◄─────────┘
//! ```
//!
//! A node that has just joined pulls from its seed, as long as that has all that its peers announce. The others
//! have probably joined there too, so one exchange replaces several rounds among random members.
//!
//! Only a withheld join causes digests. So lists that differ for good, as by a policy, cause no lasting traffic.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::backoff::Backoff;
use crate::swim::env::Env;
use crate::swim::identity::{Address, Peer};
use crate::swim::load::SMALL_CLUSTER;
use crate::swim::member::{Member, State};
use crate::swim::members::table::{Members, RingDirection};
use crate::swim::message::encode;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::msgpack::Reader;
use crate::wire::swim::Kind;
use crate::wire::value::messages;

/// A surge begins with this many joins, and one more for each [`MEMBERS_PER_JOIN`] members: full states cost more in
/// a larger cluster.
const JOINS_MIN: usize = 64;
const MEMBERS_PER_JOIN: usize = 64;
const OVERLOADED_JOINS_MIN: usize = 2;
/// Gossip copes with this many joins, but their seeds are busy with full states, and may answer probes late.
const BUSY_JOINS_MIN: usize = 16;
/// In this many probe intervals, the joins that begin a surge are forgotten.
const WINDOW_INTERVALS: u32 = 5;
/// The recipients of the digests after a withheld join. Random ones alone miss a few members.
const ROUNDS: [Audience; 6] = [
    Audience::Seed,
    Audience::Random,
    Audience::Neighbour(RingDirection::Forwards),
    Audience::Neighbour(RingDirection::Backwards),
    Audience::Random,
    Audience::Seed,
];
/// The pause after a push/pull is this many times its duration, so busy peers and slow links get fewer.
const PAUSE_FACTOR: u32 = 12;
/// The longest pause is random, between one stream timeout and this many.
const PAUSE_TIMEOUTS_MAX: u32 = 3;
/// The shortest pause is the probe timeout. It doubles this often while the seed has ever more members.
const DOUBLINGS_MAX: u32 = 2;
/// Most push/pulls that one digest causes.
const ATTEMPTS_MAX: u32 = 3;
/// How long after its join a node pulls from its seed, and up to how many members. More would overload the seed.
const SEED_TIME: Duration = Duration::from_secs(120);
const SEED_MEMBERS_MAX: usize = 1500;

/// The recipient of a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Without a seed, a random member.
    Seed,
    Neighbour(RingDirection),
    Random,
}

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
    seed: Option<Seed>,
}

/// The peer that has answered the first join of this node.
#[derive(Debug)]
struct Seed {
    addr: Address,
    until: Instant,
    pulls: u32,
}

/// A peer that lists members that this node lacks.
#[derive(Debug)]
struct Source {
    /// `None` if this node does not list it. Datagrams are easily forged, so it is not dialled then.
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
        self.joins.has_begun && (now < self.joins.calm_at || self.source.is_some())
    }

    /// Whether so many members join that some peers are probably short of processor time.
    pub(crate) fn keeps_peers_busy(&self, now: Instant) -> bool {
        self.is_running(now) || self.busy.is_high(now)
    }

    /// Whether further members are expected: no peers have confirmed the list since the last withheld join.
    pub(crate) fn is_growing(&self, now: Instant) -> bool {
        self.is_running(now) && (self.round < 2 || self.source.is_some())
    }

    /// Counts joins, after which the cluster has this many members.
    pub(crate) fn record_joins(&mut self, env: &Env, joins: usize, members: usize) {
        let joins_min = if env.load.is_overloaded() { OVERLOADED_JOINS_MIN } else { joins_min(members) };

        let (was_running, was_busy) = (self.is_running(env.now()), self.busy.is_high(env.now()));

        let is_surge = self.joins.add(env, joins, joins_min);
        let is_busy = self.busy.add(env, joins, BUSY_JOINS_MIN + members / MEMBERS_PER_JOIN);
        self.joins.has_begun = was_running || (is_surge && members > SMALL_CLUSTER);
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
    pub(crate) fn record_withheld(&mut self, env: &mut Env) {
        if self.round > 0 || env.timers.get(&Timer::SurgeDigest).is_none() {
            self.round = 0;
            self.schedule_round(env);
        }
    }

    pub(crate) fn record_seed(&mut self, now: Instant, addr: &Address) {
        self.seed.get_or_insert_with(|| Seed { addr: addr.clone(), until: now + SEED_TIME, pulls: 0 });
    }

    /// The seed, while this node prefers it to other members.
    pub(crate) fn seed<'m>(&self, now: Instant, members: &'m Members) -> Option<&'m Member> {
        let seed =
            self.seed.as_ref().filter(|seed| now < seed.until && members.known() <= SEED_MEMBERS_MAX)?;
        members.iter().find(|member| member.state == State::Alive && member.addr.same_socket(&seed.addr))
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

    /// A reply is of no use before this node may pull again.
    fn schedule_round(&self, env: &mut Env) {
        let pauses = Backoff::doubling(env.config().gossip_interval, ROUNDS.len() as u32);
        let due = env.now() + pauses.after(self.round as u32 / 2).max(env.load.margin());
        env.timers.set(Timer::SurgeDigest, due.max(self.next_pull));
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
        if let Some(seed) = &mut self.seed {
            seed.pulls = seed.pulls.saturating_add(1);
        }

        let seed = self.seed(env.now(), members).map(|member| member.peer());
        let peer = random.map(|random| seed.or_else(|| source.peer.take()).unwrap_or(random))?;
        source.attempts += 1;
        self.source = Some(source);

        self.next_pull = env.now() + env.config().stream_timeout.saturating_mul(PAUSE_TIMEOUTS_MAX);
        Some(peer)
    }

    /// Records the end of a push/pull that this node has started, with any result.
    pub(crate) fn end_pull(&mut self, env: &mut Env, members: &Members, duration: Duration) {
        let now = env.now();
        let was_running = self.is_running(now);
        self.source.take_if(|source| !source.has_news(members));

        let mut doublings = 0;
        if let Some(seed) = &mut self.seed {
            if self.source.as_ref().is_some_and(|source| source.attempts > 0) {
                seed.until = now;
            } else if now < seed.until {
                doublings = seed.pulls;
            }
        }

        let config = env.config();
        let shortest = Backoff::doubling(config.probe_timeout, DOUBLINGS_MAX).after(doublings);
        let pause = duration.saturating_mul(PAUSE_FACTOR).max(env.load.margin()).max(shortest);
        let timeout = config.stream_timeout;
        let spread = if was_running {
            env.rng.duration(timeout.saturating_mul(PAUSE_TIMEOUTS_MAX - 1))
        } else {
            Duration::ZERO
        };
        let pause = pause.min(timeout.saturating_add(spread));
        self.next_pull = now + pause;

        // This node learns of few joins during the pause. That is no calm, if it has just learned of many, or its peer is slow.
        if was_running && (now + window(env) / 2 < self.joins.calm_at || pause > window(env)) {
            self.joins.calm_at = self.joins.calm_at.max(self.next_pull + pause.max(window(env) / 2));
        }
        if env.timers.get(&Timer::SurgeDigest).is_some() {
            self.schedule_round(env);
        }
        self.schedule_pull(env);
    }

    fn schedule_pull(&self, env: &mut Env) {
        if self.source.is_some() {
            let due = self.next_pull.max(env.now());
            env.timers.set(Timer::SurgePull, due);
        }
    }
}

fn window(env: &Env) -> Duration {
    env.config().probe_interval.saturating_mul(WINDOW_INTERVALS)
}

fn joins_min(members: usize) -> usize {
    JOINS_MIN + members / MEMBERS_PER_JOIN
}
