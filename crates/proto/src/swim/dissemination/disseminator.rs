//! Gossip rounds, and broadcasts that are piggybacked on pings and acks.

use alloc::vec::{IntoIter, Vec};

use crate::swim::broadcast::{Phase, Recipient};
use crate::swim::command::CommandId;
use crate::swim::cx::Cx;
use crate::swim::dissemination::fair_share::FairScheduler;
use crate::swim::dissemination::pacing::Pacer;
use crate::swim::dissemination::queue::{TransmitQueue, retransmit_limit};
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
use crate::swim::timer::Timer;

/// Overhead of a message of the layer above, in bytes. It has a type byte.
const USER_OVERHEAD: usize = PART_OVERHEAD + 1;
/// The index of the membership changes in the fair share. The layer above has the next one.
const CHANGES: usize = 0;

/// Queues membership changes, and fills datagrams with them and with the broadcasts of the layer above.
#[derive(Debug)]
pub(crate) struct Disseminator {
    queue: TransmitQueue,
    fair_share: FairScheduler<2>,
    pacer: Pacer,
    /// The side of the ring whose neighbour gets the next urgent round.
    next_neighbour: RingDirection,
    /// Position of the next gossip recipient in the walk through the members.
    cursor: usize,
    /// The datagram that was assembled last.
    parts: Parts,
}

/// A gossip round in progress.
#[derive(Debug)]
pub(crate) struct Round {
    phase: Phase,
    /// The messages to send. `None` for all.
    selection: Option<Phase>,
    targets: IntoIter<Slot>,
    packets_sent_before: u64,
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
            fair_share: FairScheduler::default(),
            pacer: Pacer::default(),
            next_neighbour: RingDirection::Backwards,
            cursor: env.rng.next_u32() as usize,
            parts: Parts::default(),
        }
    }

    /// The number of queued membership changes.
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The size of the membership changes with urgent transmissions left, in bytes.
    pub(crate) fn urgent_changes_size(&self) -> usize {
        self.queue.backlog(PART_OVERHEAD).urgent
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

    /// Drops the message about a node.
    pub(crate) fn withdraw(&mut self, subject: &Name) {
        self.queue.withdraw(subject, None);
    }

    /// Drops the messages that no longer fit into a datagram. They would never be sent.
    pub(crate) fn drop_oversized(&mut self, env: &mut Env, link: &Link) {
        let dropped = self.queue.drop_longer(link.broadcast_max(env.config()));
        env.stats.oversized += dropped as u64;
    }

    /// Ends the urgent phase of all messages, except for the one about the local node.
    pub(crate) fn end_urgent_phase(&mut self, env: &Env, view: &View) {
        self.queue.end_urgent_phase(&env.config().name, transmissions(env, view));
    }

    /// Removes and returns the commands whose broadcasts are finished.
    pub(crate) fn take_finished(&mut self) -> impl Iterator<Item = CommandId> {
        self.queue.finished()
    }

    /// Sets the timers of the gossip rounds, or cancels them. Returns true if rounds are running.
    pub(crate) fn schedule(&self, env: &mut Env, cx: &Cx<'_>, view: &View) -> bool {
        if !self.has_broadcasts(cx) || !can_gossip(env, view) {
            env.timers.cancel(Timer::GossipTick);
            env.timers.cancel(Timer::UrgentGossip);
            return false;
        }

        env.set_tick(Timer::GossipTick, env.load.pause(env.config(), env.config().gossip_interval));
        self.schedule_urgent_round(env, cx);
        true
    }

    /// Schedules the next urgent round if a message has urgent transmissions left.
    fn schedule_urgent_round(&self, env: &mut Env, cx: &Cx<'_>) {
        let changes = self.queue.backlog(PART_OVERHEAD);
        let urgent = changes.and(cx.delegate.backlog(PART_OVERHEAD)).urgent;
        if urgent == 0 {
            return env.timers.cancel(Timer::UrgentGossip);
        }

        // Membership changes do not wait for credit. If the queue never empties, some members miss a join
        // until the next push/pull.
        let config = env.config();
        let pause = env.load.pause(config, config.gossip_pause);
        let due = if changes.urgent == 0 && urgent < config.packet_size {
            self.pacer.next_round_with_credit(pause)
        } else {
            self.pacer.next_round(pause)
        };

        let due = due.max(env.now());
        if env.timers.get(&Timer::UrgentGossip).is_none_or(|(set, ())| set > due) {
            env.timers.set(Timer::UrgentGossip, due);
        }
    }

    /// Begins a gossip round: chooses a few members that get the queued messages. `is_lost` is true for the members of lost sites.
    pub(crate) fn begin_round(
        &mut self,
        env: &Env,
        cx: &Cx<'_>,
        view: &View,
        phase: Phase,
        is_lost: impl Fn(Slot) -> bool,
    ) -> Round {
        let mut targets = Vec::new();
        if phase == Phase::Urgent {
            // Each node also sends new messages to a neighbour in the ring. Random recipients alone miss a
            // few members.
            targets = view.members().next_neighbours(view.me(), self.next_neighbour, |slot| !is_lost(slot));
            if targets.is_empty() {
                targets.extend(view.members().neighbours(view.me(), self.next_neighbour).next());
            }
            self.next_neighbour = match self.next_neighbour {
                RingDirection::Forwards => RingDirection::Backwards,
                RingDirection::Backwards => RingDirection::Forwards,
            };
        }

        let wanted = env.config().gossip_nodes.saturating_sub(targets.len());
        let is_eligible = |slot: Slot, member: &Member| {
            !targets.contains(&slot) && gets_gossip(env, member) && !is_lost(slot)
        };
        let others = view.members().walk(view.me(), &mut self.cursor, wanted, &is_eligible);
        targets.extend(others);

        // Under load the ordinary ticks cannot send all repairs, so these also fill the rest of urgent
        // datagrams.
        let backlog = self.queue.backlog(PART_OVERHEAD).and(cx.delegate.backlog(PART_OVERHEAD));
        let repairs = backlog.in_phase(Some(Phase::Repair)).bytes;
        let sends_all = phase == Phase::Urgent && repairs > env.config().packet_size;

        Round {
            phase,
            selection: if sends_all { None } else { Some(phase) },
            targets: targets.into_iter(),
            packets_sent_before: env.stats.packets_sent,
        }
    }

    /// Assembles the datagram for the next member of a round. Returns `None` if no member or no message is
    /// left.
    pub(crate) fn next_datagram(
        &mut self,
        env: &Env,
        cx: &mut Cx<'_>,
        view: &View,
        link: &Link,
        round: &mut Round,
    ) -> Option<GossipDatagram<'_>> {
        let target = round.targets.next()?;
        if !self.has_broadcasts(cx) {
            return None;
        }

        let member = &view.members()[target];
        let encoding = Encoding::for_gossip(env.config(), member);
        let next = self.queue.backlog(PART_OVERHEAD).and(cx.delegate.backlog(USER_OVERHEAD)).next;
        let room = usual_room(env.config(), link.gossip_room(env.config(), encoding), next);
        let recipient = Recipient { phase: round.selection, ..recipient(view, &member.addr, Some(target)) };

        self.parts.clear();
        self.add_broadcasts(cx, recipient, room, transmissions(env, view));
        Some(GossipDatagram { to: member.peer(), parts: &self.parts, encoding })
    }

    /// Ends a round after its datagrams have been sent.
    pub(crate) fn end_round(&mut self, env: &Env, round: Round) {
        if round.phase == Phase::Urgent {
            let datagrams = env.stats.packets_sent - round.packets_sent_before;
            self.pacer.record_round(env.now(), datagrams, env.config().gossip_interval);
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
        self.add_broadcasts(cx, recipient, room, transmissions(env, view));
        &self.parts
    }

    fn has_broadcasts(&self, cx: &Cx<'_>) -> bool {
        !self.queue.is_empty() || cx.delegate.has_broadcasts()
    }

    /// Adds broadcasts of the gossip layer and of the layer above to the datagram, up to `limit` bytes.
    fn add_broadcasts(&mut self, cx: &mut Cx<'_>, to: Recipient, limit: usize, transmissions: u32) {
        let changes = self.queue.backlog(PART_OVERHEAD).in_phase(to.phase);
        let user = cx.delegate.backlog(USER_OVERHEAD).in_phase(to.phase);

        self.fair_share.divide(limit, [changes, user], |queue, room| {
            if queue == CHANGES {
                return self
                    .queue
                    .take(to, PART_OVERHEAD, room, transmissions, |message| self.parts.push(message));
            }

            let mut used = 0;
            if room > USER_OVERHEAD {
                cx.delegate.broadcasts(to, USER_OVERHEAD, room, &mut |message| {
                    used += USER_OVERHEAD + message.len();
                    self.parts.push_user(message);
                });
            }
            used
        });
    }
}

/// How often each message is sent.
fn transmissions(env: &Env, view: &View) -> u32 {
    let usual = retransmit_limit(env.config().retransmit_mult, view.members().known());
    env.load.transmissions(env.config(), usual)
}

/// `member` is the member at this address, if known.
fn recipient(view: &View, addr: &Address, member: Option<Slot>) -> Recipient {
    let is_present = |slot: Slot| !view.members()[slot].state.is_gone();
    let is_peer = member.is_some_and(|slot| slot != view.me() && is_present(slot));
    let others = view.members().present() - usize::from(is_present(view.me())) - usize::from(is_peer);
    let counts = others == 0 || member.is_none_or(is_present);
    Recipient { peer: Origin::at(addr), others, counts, piggybacked: false, phase: None }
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
    fn round_sends_a_change_to_three_different_members() {
        let mut env = env();
        let view = view(&mut env, 10);
        let link = Link::new(&mut env);
        let mut disseminator = Disseminator::new(&mut env);
        disseminator.enqueue(&mut env, &link, news(20), None);

        let mut round = disseminator.begin_round(&env, &cx(&mut ()), &view, Phase::Urgent, |_| false);
        let mut recipients = BTreeSet::new();
        while let Some(datagram) =
            disseminator.next_datagram(&env, &mut cx(&mut ()), &view, &link, &mut round)
        {
            assert_eq!(datagram.parts.single(), Some(&[4; 20][..]));
            recipients.insert(datagram.to.addr);
        }

        assert_eq!(recipients.len(), 3);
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
