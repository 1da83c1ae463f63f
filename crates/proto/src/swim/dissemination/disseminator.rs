//! Decides when gossip is sent, and fills each datagram from the queues.
//!
//! Much of the cost of gossip is per datagram, so the aim is to spread news at once, but in few datagrams. A
//! queued message can leave in three ways:
//!
//! - An *urgent round* sends new messages to a few chosen members (`route.rs`). It starts at once on an idle
//!   node, and is paced on a busy one (`pacing.rs`).
//! - Pings and acks leave anyway, so messages are *piggybacked* in their spare room. That is how a message
//!   usually makes its later transmissions, the *repairs*, which make up for lost datagrams.
//! - A *repair round* sends those repairs in datagrams of their own, once in each gossip interval. It only
//!   runs if they would fill more than a datagram, or if probes are too rare to carry them.
//!
//! There are several queues: one for changes of members, one in the layer above, and one for each kind of
//! message that only some members can read. A member that several queues choose in the same round gets a
//! single datagram, and the queues share its room (`fair_share.rs`).

use alloc::vec::{IntoIter, Vec};
use core::{array, iter};

use crate::swim::broadcast::{Backlog, Lane, Phase, Readers, Recipient};
use crate::swim::command::CommandId;
use crate::swim::cx::Cx;
use crate::swim::dissemination::fair_share::FairScheduler;
use crate::swim::dissemination::pacing::Pacer;
use crate::swim::dissemination::queue::{Order, TransmitQueue, retransmit_limit, urgent_transmissions};
use crate::swim::dissemination::repeats::{Echo, Repeats};
use crate::swim::dissemination::route::{Route, Standing};
use crate::swim::env::Env;
use crate::swim::identity::{Address, Name, Peer};
use crate::swim::link::codecs::Encoding;
use crate::swim::link::parts::{PART_OVERHEAD, Parts};
use crate::swim::link::sealer::{Link, usual_room};
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::table::RingDirection;
use crate::swim::members::view::View;
use crate::swim::message::Broadcast;
use crate::swim::origin::Origin;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::swim::Kind;

/// Overhead of a message of the layer above, in bytes. It has a type byte.
const USER_OVERHEAD: usize = PART_OVERHEAD + 1;
/// The indexes of the queues in `fair_share`. One queue for each of the [`Readers`] follows.
const CHANGES: usize = 0;
const USER: usize = 1;
const QUEUES: usize = 2 + Readers::ALL.len();
/// Most queued messages for one group of readers. Their senders have other ways to repair a loss.
const SELECTIVE_MAX: usize = 1024;
/// Probes carry the repairs if they are at most this many gossip intervals apart.
const PROBE_TICKS_MAX: u32 = 10;
/// For this many probe intervals after a lost ping or ack, messages also go to members beyond the rings.
const LOSS_INTERVALS: u32 = 10;
/// The largest cluster in which the origin of a message sends it to every member. With so few members, gossip repeats a
/// message too seldom to make up for bad links, or for members that don't list each other yet.
const SMALL_CLUSTER: usize = 16;

/// Queues the broadcasts of the gossip layer, and fills datagrams with them and with those of the layer above.
#[derive(Debug)]
pub(crate) struct Disseminator {
    /// The membership changes.
    queue: TransmitQueue,
    /// The messages that only some members read, for each of the [`Readers`]. They have no repair phase.
    selective: [TransmitQueue; Readers::ALL.len()],
    fair_share: FairScheduler<QUEUES>,
    pacer: Pacer,
    repeats: Repeats,
    /// Position of the next gossip recipient in the walk through the members.
    cursor: usize,
    /// Until when the network counts as lossy, after the last lost ping or ack.
    lossy_until: Instant,
    /// The datagram that was assembled last.
    parts: Parts,
}

/// What the other parts know about a member that is present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Reachable,
    Unreachable,
    /// Its whole site does not answer.
    LostSite,
}

/// A gossip round in progress.
#[derive(Debug)]
pub(crate) struct Round {
    phase: Phase,
    targets: IntoIter<Target>,
    packets_sent_before: u64,
}

/// A recipient of a round. It gets one datagram. `terms` says how each queue sends to it, if at all.
#[derive(Debug)]
struct Target {
    slot: Slot,
    terms: [Option<Recipient>; QUEUES],
}

/// One datagram of a gossip round. It has no parts if all queued messages came from its recipient.
#[derive(Debug)]
pub(crate) struct GossipDatagram<'a> {
    pub(crate) to: Peer,
    pub(crate) parts: &'a Parts,
    pub(crate) encoding: Encoding,
}

impl Disseminator {
    pub(crate) fn new(env: &mut Env) -> Self {
        Self {
            queue: TransmitQueue::default(),
            selective: Readers::ALL.map(|readers| match readers {
                Readers::Reports => TransmitQueue::without_repairs(Order::NewestFirst),
                Readers::State | Readers::Parts => TransmitQueue::without_repairs(Order::OldestFirst),
            }),
            fair_share: FairScheduler::default(),
            pacer: Pacer::default(),
            repeats: Repeats::default(),
            cursor: env.rng.next_u32() as usize,
            lossy_until: Instant::ZERO,
            parts: Parts::default(),
        }
    }

    /// Records that a live member has answered a probe only at the second attempt.
    pub(crate) fn record_loss(&mut self, env: &Env) {
        self.lossy_until = env.now() + env.config().probe_interval.saturating_mul(LOSS_INTERVALS);
    }

    /// Records the echo in a peer's datagram. Only those of the two neighbours in the ring count.
    pub(crate) fn record_echo(&mut self, env: &mut Env, view: &View, from: &Address, echo: Echo) {
        for direction in RingDirection::BOTH {
            if neighbour(view, direction).is_some_and(|slot| view.members()[slot].addr.same_socket(from)) {
                self.repeats.record_echo(env, direction, echo);
            }
        }
    }

    /// Returns the datagram that is due to be repeated, and its recipients: both neighbours, and further members. Other
    /// programs get no repeats, because they run a query again if they have restarted meanwhile.
    pub(crate) fn take_repeat(
        &mut self,
        env: &mut Env,
        cx: &Cx<'_>,
        view: &View,
        reach: &dyn Fn(Slot) -> Reach,
    ) -> Option<(Parts, Vec<Slot>)> {
        let parts = self.repeats.take_due(env)?;
        let route = Route::new(view, 1, width(env, view) + 2, &mut self.cursor, &|slot, member| {
            let is_recipient = echoes(cx, member) && reach(slot) == Reach::Reachable;
            if is_recipient { Standing::Quick } else { Standing::Excluded }
        });
        Some((parts, route.lanes))
    }

    pub(crate) fn drop_repeats(&mut self, env: &mut Env) {
        self.repeats.clear(env);
    }

    /// The number of queued membership changes.
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Queues a message about a node, in place of an older one. A message that fits into no gossip datagram
    /// is not queued: it would never be sent, but keep the gossip rounds going. Push/pull still transfers its
    /// content.
    pub(crate) fn enqueue(
        &mut self,
        env: &mut Env,
        link: &Link,
        broadcast: Broadcast,
        waiter: Option<CommandId>,
    ) {
        let Broadcast { subject, message, origin } = broadcast;
        if message.len() > link.broadcast_max(env.config()) {
            env.stats.oversized += 1;
            self.queue.withdraw(&subject, waiter);
        } else {
            self.queue.push(&message, Some(subject), origin, waiter);
        }
    }

    /// Keeps the next message about a node from replacing one that has not been passed on yet.
    pub(crate) fn keep_urgent(&mut self, subject: &Name) {
        self.queue.detach(subject);
    }

    pub(crate) fn withdraw(&mut self, subject: &Name) {
        self.queue.withdraw(subject, None);
    }

    /// Queues a message for a group of readers, in place of the one with its subject. Drops it if it fits into no
    /// datagram, or if the queue is full.
    pub(crate) fn enqueue_for(
        &mut self,
        env: &mut Env,
        link: &Link,
        readers: Readers,
        subject: Option<Name>,
        message: &[u8],
        origin: Origin,
    ) {
        let queue = &mut self.selective[readers as usize];
        if message.len() > link.broadcast_max(env.config()) {
            env.stats.oversized += 1;
        } else if queue.len() < SELECTIVE_MAX {
            queue.push(message, subject, origin, None);
        }
    }

    pub(crate) fn withdraw_report(&mut self, subject: &Name) {
        self.selective[Readers::Reports as usize].withdraw(subject, None);
    }

    /// Drops the messages that no longer fit into a datagram. They would never be sent.
    pub(crate) fn drop_oversized(&mut self, env: &mut Env, link: &Link) {
        let max = link.broadcast_max(env.config());
        for queue in self.selective.iter_mut().chain([&mut self.queue]) {
            env.stats.oversized += queue.drop_longer(max) as u64;
        }
    }

    /// Ends the urgent phase of all messages, except for the one about the local node.
    pub(crate) fn end_urgent_phase(&mut self, env: &Env, view: &View) {
        self.queue.end_urgent_phase(&env.config().name, transmissions(env, view));
    }

    /// Removes and returns the commands whose broadcasts are finished.
    pub(crate) fn take_finished(&mut self) -> impl Iterator<Item = CommandId> {
        self.queue.finished()
    }

    /// Sets the timers of the gossip rounds, or cancels them.
    pub(crate) fn schedule(&mut self, env: &mut Env, cx: &Cx<'_>, view: &View) {
        // Keep as many messages as there are members. Only `keep_urgent` can make the queue longer.
        self.queue.prune(view.members().known());

        if !self.has_any_messages(cx) || !can_gossip(env, view) {
            self.selective.iter_mut().for_each(|queue| _ = queue.prune(0));
            env.timers.cancel(Timer::GossipTick);
            env.timers.cancel(Timer::UrgentGossip);
            return;
        }

        if self.has_broadcasts(cx)
            && (self.repairs_fill_a_datagram(env, cx) || !probes_carry_repairs(env, view))
        {
            env.set_tick(Timer::GossipTick, env.wait(env.config().gossip_interval));
        } else {
            env.timers.cancel(Timer::GossipTick);
        }
        self.schedule_urgent_round(env, cx);
    }

    /// Schedules the next urgent round if a message has urgent transmissions left.
    fn schedule_urgent_round(&self, env: &mut Env, cx: &Cx<'_>) {
        let urgent = self.urgent_size(cx);
        if urgent == 0 {
            return env.timers.cancel(Timer::UrgentGossip);
        }

        let config = env.config();
        let due = if urgent < config.packet_size {
            // Waiting for credit lets more messages share a datagram, which only helps until it is full.
            self.pacer.next_round_with_credit(env.wait(config.gossip_pause))
        } else {
            self.pacer.next_round(config.gossip_pause)
        };

        let due = due.max(env.now());
        if env.timers.get(&Timer::UrgentGossip).is_none_or(|(set, ())| set > due) {
            env.timers.set(Timer::UrgentGossip, due);
        }
    }

    /// Begins a gossip round: chooses the members that get the queued messages.
    pub(crate) fn begin_round(
        &mut self,
        env: &Env,
        cx: &Cx<'_>,
        view: &View,
        phase: Phase,
        reach: &dyn Fn(Slot) -> Reach,
    ) -> Round {
        let mut targets = Vec::new();
        match phase {
            Phase::Urgent => {
                // All routes walk from the same position, so the queues share their datagrams where they can.
                let cursor = self.cursor;
                self.route_broadcasts(env, cx, view, reach, &mut targets);
                for readers in Readers::ALL {
                    if !self.selective[readers as usize].is_empty() {
                        self.cursor = cursor;
                        self.route_selective(env, cx, view, readers, reach, &mut targets);
                    }
                }
            }
            Phase::Repair => {
                let fits = |slot, member: &Member| gets_gossip(env, member) && reach(slot) != Reach::LostSite;
                for slot in view.members().walk(view.me(), &mut self.cursor, env.config().gossip_nodes, &fits)
                {
                    add_target(&mut targets, view, slot, &[CHANGES, USER], Some(Phase::Repair), None);
                }
            }
        }
        Round { phase, targets: targets.into_iter(), packets_sent_before: env.stats.packets_sent }
    }

    /// Adds the recipients of the urgent messages for all members.
    fn route_broadcasts(
        &mut self,
        env: &Env,
        cx: &Cx<'_>,
        view: &View,
        reach: &dyn Fn(Slot) -> Reach,
        targets: &mut Vec<Target>,
    ) {
        if self.backlog(cx, PART_OVERHEAD).urgent == 0 {
            return;
        }

        let route = self.route(env, view, &|slot, member| match reach(slot) {
            _ if !gets_gossip(env, member) => Standing::Excluded,
            Reach::LostSite => Standing::Excluded,
            Reach::Reachable if member.state != State::Alive => Standing::Doubtful,
            Reach::Unreachable => Standing::Doubtful,
            Reach::Reachable if cx.delegate.reads_state(member) => Standing::Quick,
            Reach::Reachable => Standing::Slow,
        });
        // A node that is cut off has no lanes, so every send counts, or its messages would stay urgent.
        if route.lanes.is_empty() {
            for slot in route.passed_over.into_iter().chain(neighbour(view, RingDirection::Forwards)) {
                add_target(targets, view, slot, &[CHANGES, USER], Some(Phase::Urgent), None);
            }
            return;
        }

        for (slot, lane) in route.recipients() {
            add_target(targets, view, slot, &[CHANGES, USER], Some(Phase::Urgent), Some(lane));
        }
    }

    /// Adds the recipients of the messages for a group of readers. Drops the messages if there are none.
    fn route_selective(
        &mut self,
        env: &Env,
        cx: &Cx<'_>,
        view: &View,
        readers: Readers,
        reach: &dyn Fn(Slot) -> Reach,
        targets: &mut Vec<Target>,
    ) {
        let route = self.route(env, view, &|slot, member| {
            let reads = match readers {
                Readers::Reports => cx.detects_unreachable(member),
                Readers::State => cx.delegate.reads_state(member),
                Readers::Parts => cx.delegate.reads_parts(member),
            };
            let is_recipient = reads && !member.state.is_gone() && reach(slot) == Reach::Reachable;
            if is_recipient { Standing::Quick } else { Standing::Excluded }
        });

        if route.lanes.is_empty() {
            self.selective[readers as usize].prune(0);
        }
        for (slot, lane) in route.recipients() {
            add_target(targets, view, slot, &[USER + 1 + readers as usize], Some(Phase::Urgent), Some(lane));
        }
    }

    fn route(&mut self, env: &Env, view: &View, standing: &dyn Fn(Slot, &Member) -> Standing) -> Route {
        let mut route =
            Route::new(view, env.config().gossip_nodes, width(env, view), &mut self.cursor, standing);
        if env.now() < self.lossy_until {
            route.forwarded = route.lanes.len();
        }
        if view.members().present() <= SMALL_CLUSTER {
            route.widen(view, SMALL_CLUSTER, &mut self.cursor, standing);
        }
        route
    }

    /// Assembles the datagram for the next member of a round. Returns `None` if no member or no message is
    /// left.
    pub(crate) fn next_datagram(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        view: &View,
        link: &Link,
        round: &mut Round,
    ) -> Option<GossipDatagram<'_>> {
        let Target { slot, terms } = round.targets.next()?;
        if !self.has_any_messages(cx) || (round.phase == Phase::Urgent && self.urgent_size(cx) == 0) {
            return None;
        }

        let member = &view.members()[slot];
        let encoding = Encoding::for_gossip(env.config(), member);
        let waiting = self.waiting(cx, &terms);
        let next = waiting.into_iter().fold(Backlog::default(), Backlog::and).next;
        let room = usual_room(env.config(), link.gossip_room(env.config(), encoding), next);

        self.parts.clear();
        self.add_broadcasts(cx, &terms, waiting, room, transmissions(env, view));

        // Only the first lane's datagram is kept for a repeat, because every message travels on that lane.
        // Claims about members wait for no echo, because they have repairs instead.
        let is_first_lane =
            terms.iter().flatten().any(|to| to.lane.is_some_and(|lane| lane.index == Some(0)));
        if is_first_lane {
            let sides = RingDirection::BOTH
                .into_iter()
                .filter(|side| neighbour(view, *side).is_some_and(|slot| echoes(cx, &view.members()[slot])));
            let messages = || self.parts.iter().filter_map(|part| part.strip_prefix(&[Kind::User as u8]));
            let awaited = sides.flat_map(|side| iter::repeat(side).zip(messages()));
            let awaited = awaited.map(|(side, message)| (side, Echo::of(cx.delegate, message))).collect();
            self.repeats.record_sent(env, &self.parts, awaited);
        }
        Some(GossipDatagram { to: member.peer(), parts: &self.parts, encoding })
    }

    /// Ends a round after its datagrams have been sent.
    pub(crate) fn end_round(&mut self, env: &Env, cx: &Cx<'_>, view: &View, round: Round) {
        if round.phase == Phase::Repair {
            return;
        }

        let datagrams = env.stats.packets_sent - round.packets_sent_before;
        if datagrams > 0 {
            // Pacing protects the recipients, and sending to all members of a small cluster adds little to the load of each.
            let usual = width(env, view).max(env.config().gossip_nodes.saturating_add(1));
            self.pacer.record_round(env.now(), datagrams.min(usual as u64));
        } else if self.urgent_size(cx) > 0 {
            self.pacer.postpone(env.now(), env.config().gossip_interval);
        }
    }

    /// Assembles a datagram of `messages` and as many broadcasts as fit.
    pub(crate) fn piggyback<'m>(
        &mut self,
        env: &Env,
        cx: &mut Cx<'_>,
        view: &View,
        link: &Link,
        to: &Peer,
        messages: impl IntoIterator<Item = &'m [u8]>,
    ) -> &Parts {
        self.parts.clear();
        for message in messages {
            self.parts.push(message);
        }

        let member = view.members().find_peer(to);
        let recipient = Recipient { piggybacked: true, counts: true, ..recipient(view, &to.addr, member) };
        let room = usual_room(env.config(), link.piggyback_room(env.config(), &self.parts), 0);

        let mut terms = [None; QUEUES];
        terms[CHANGES..=USER].fill(Some(recipient));
        let waiting = self.waiting(cx, &terms);
        self.add_broadcasts(cx, &terms, waiting, room, transmissions(env, view));
        &self.parts
    }

    /// Whether messages for all members are queued.
    fn has_broadcasts(&self, cx: &Cx<'_>) -> bool {
        !self.queue.is_empty() || cx.delegate.has_broadcasts()
    }

    fn has_any_messages(&self, cx: &Cx<'_>) -> bool {
        self.has_broadcasts(cx) || self.selective.iter().any(|queue| !queue.is_empty())
    }

    /// The size of the messages for all members.
    fn backlog(&self, cx: &Cx<'_>, overhead: usize) -> Backlog {
        self.queue.backlog(overhead).and(cx.delegate.backlog(overhead))
    }

    /// The bytes of the urgent messages in all queues.
    fn urgent_size(&self, cx: &Cx<'_>) -> usize {
        let selective = self.selective.iter().map(|queue| queue.backlog(PART_OVERHEAD));
        selective.fold(self.backlog(cx, PART_OVERHEAD), Backlog::and).urgent
    }

    fn repairs_fill_a_datagram(&self, env: &Env, cx: &Cx<'_>) -> bool {
        self.backlog(cx, PART_OVERHEAD).in_phase(Some(Phase::Repair)).bytes > env.config().packet_size
    }

    /// What each queue has waiting for a recipient. A queue without `terms` has nothing.
    fn waiting(&self, cx: &Cx<'_>, terms: &[Option<Recipient>; QUEUES]) -> [Backlog; QUEUES] {
        array::from_fn(|queue| match (terms[queue], queue) {
            (None, _) => Backlog::default(),
            (Some(to), CHANGES) => self.queue.backlog(PART_OVERHEAD).in_phase(to.phase),
            (Some(to), USER) => cx.delegate.backlog(USER_OVERHEAD).in_phase(to.phase),
            (Some(_), _) => self.selective[queue - USER - 1].backlog(PART_OVERHEAD),
        })
    }

    /// Adds the messages of all queues that have terms to the datagram, up to `limit` bytes.
    fn add_broadcasts(
        &mut self,
        cx: &mut Cx<'_>,
        terms: &[Option<Recipient>; QUEUES],
        waiting: [Backlog; QUEUES],
        limit: usize,
        transmissions: u32,
    ) {
        self.fair_share.divide(limit, waiting, |queue, room| {
            let Some(to) = terms[queue] else { return 0 };
            let size_before = self.parts.size();
            let put = |message: &[u8]| self.parts.push(message);

            match queue {
                CHANGES => _ = self.queue.take(to, PART_OVERHEAD, room, transmissions, put),
                USER if room <= USER_OVERHEAD => {}
                USER => {
                    cx.delegate
                        .broadcasts(to, USER_OVERHEAD, room, &mut |message| self.parts.push_user(message));
                }
                _ => _ = self.selective[queue - USER - 1].take(to, PART_OVERHEAD, room, transmissions, put),
            }
            self.parts.size() - size_before
        });
    }
}

/// Lets a member get the messages of these queues. A member that is a target already gets them in the same datagram.
fn add_target(
    targets: &mut Vec<Target>,
    view: &View,
    slot: Slot,
    queues: &[usize],
    phase: Option<Phase>,
    lane: Option<Lane>,
) {
    let position = targets.iter().position(|target| target.slot == slot).unwrap_or_else(|| {
        targets.push(Target { slot, terms: [None; QUEUES] });
        targets.len() - 1
    });

    let to = Recipient { phase, lane, ..recipient(view, &view.members()[slot].addr, Some(slot)) };
    for queue in queues {
        targets[position].terms[*queue] = Some(to);
    }
}

/// Whether pings and acks leave often enough to carry the repairs.
fn probes_carry_repairs(env: &Env, view: &View) -> bool {
    let config = env.config();
    let longest = config.gossip_interval.saturating_mul(PROBE_TICKS_MAX);
    !config.probe_interval.is_zero()
        && config.probe_interval <= longest
        && view.has_peers()
        && !view.has_left()
}

/// How often each message is sent.
fn transmissions(env: &Env, view: &View) -> u32 {
    retransmit_limit(env.config().retransmit_mult, view.members().known())
}

/// The number of recipients if the rings alone are not enough.
fn width(env: &Env, view: &View) -> usize {
    urgent_transmissions(transmissions(env, view)) as usize
}

fn neighbour(view: &View, direction: RingDirection) -> Option<Slot> {
    view.members().neighbours(view.me(), direction).next()
}

/// Whether a member reads every kind of message, and passes it on at once.
fn echoes(cx: &Cx<'_>, member: &Member) -> bool {
    member.state == State::Alive && cx.delegate.reads_parts(member)
}

/// `member` is the member at this address, if known.
fn recipient(view: &View, addr: &Address, member: Option<Slot>) -> Recipient {
    let is_present = |slot: Slot| !view.members()[slot].state.is_gone();
    let is_peer = member.is_some_and(|slot| slot != view.me() && is_present(slot));
    let others = view.members().present() - usize::from(is_present(view.me())) - usize::from(is_peer);
    let counts = others == 0 || member.is_none_or(is_present);
    Recipient { peer: Origin::at(addr), others, counts, piggybacked: false, phase: None, lane: None }
}

/// Whether gossip is enabled and has a recipient.
fn can_gossip(env: &Env, view: &View) -> bool {
    let config = env.config();
    if config.gossip_interval.is_zero() || config.gossip_nodes == 0 {
        return false;
    }

    let is_recipient = |member: &Member| member.name != config.name && gets_gossip(env, member);
    view.has_peers() || view.members().iter().any(is_recipient)
}

/// Whether a member gets gossip. A member that died recently gets it, so that it can refute.
fn gets_gossip(env: &Env, member: &Member) -> bool {
    match member.state {
        State::Alive | State::Suspect => true,
        State::Dead => member.since.is_some_and(|at| env.now().since(at) <= env.config().gossip_to_the_dead),
        State::Left => false,
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::vec;

    use super::*;
    use crate::swim::fixtures::{cx, env, peer, view};

    fn news(len: usize) -> Broadcast {
        Broadcast { subject: "n1".into(), message: vec![4; len], origin: Origin::UNKNOWN }
    }

    #[test]
    fn round_sends_an_own_change_to_six_different_members() {
        let mut env = env();
        let view = view(&mut env, SMALL_CLUSTER as u8 + 1);
        let link = Link::new(&mut env);
        let mut disseminator = Disseminator::new(&mut env);
        disseminator.enqueue(&mut env, &link, news(20), None);

        let mut round =
            disseminator.begin_round(&env, &cx(&mut ()), &view, Phase::Urgent, &|_| Reach::Reachable);
        let mut recipients = BTreeSet::new();
        while let Some(datagram) =
            disseminator.next_datagram(&mut env, &mut cx(&mut ()), &view, &link, &mut round)
        {
            assert_eq!(datagram.parts.single(), Some(&[4; 20][..]));
            recipients.insert(datagram.to.addr);
        }

        assert_eq!(recipients.len(), 6);
    }

    #[test]
    fn piggybacked_change_follows_the_message() {
        let mut env = env();
        let view = view(&mut env, 3);
        let link = Link::new(&mut env);
        let mut disseminator = Disseminator::new(&mut env);
        disseminator.enqueue(&mut env, &link, news(2), None);

        let parts = disseminator.piggyback(&env, &mut cx(&mut ()), &view, &link, &peer(2), [&b"ping"[..]]);

        assert_eq!(parts.iter().collect::<Vec<_>>(), [&b"ping"[..], &[4, 4]]);
    }

    #[test]
    fn oversized_change_is_not_queued_and_its_command_finishes() {
        let mut env = env();
        let link = Link::new(&mut env);
        let mut disseminator = Disseminator::new(&mut env);

        disseminator.enqueue(&mut env, &link, news(2000), Some(CommandId(1)));

        assert_eq!(disseminator.queued(), 0);
        assert_eq!(disseminator.take_finished().collect::<Vec<_>>(), [CommandId(1)]);
        assert_eq!(env.stats.oversized, 1);
    }
}
