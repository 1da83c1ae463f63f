//! Gossip of messages that only some members read, such as the reports of unreachable members.
//!
//! HashiCorp's nodes would not pass these messages on. So they have their own queue and their own rounds, whose
//! recipients are only the members that read them.

use alloc::vec::Vec;

use crate::swim::broadcast::Recipient;
use crate::swim::dissemination::pacing::Pacer;
use crate::swim::dissemination::queue::{Order, TransmitQueue, retransmit_limit};
use crate::swim::env::Env;
use crate::swim::identity::{Name, Peer};
use crate::swim::link::parts::{PART_OVERHEAD, Parts};
use crate::swim::link::sealer::{Link, usual_room};
use crate::swim::load::{SMALL_CLUSTER, two_rounds};
use crate::swim::member::{Member, Slot};
use crate::swim::members::table::RingDirection;
use crate::swim::members::view::View;
use crate::swim::origin::Origin;
use crate::swim::timer::Timer;

/// Most queued messages. Each user of this queue repairs losses in another way.
const QUEUED_MAX: usize = 1024;

/// The messages that this node has yet to pass on.
#[derive(Debug)]
pub(crate) struct SelectiveGossip {
    timer: Timer,
    queue: TransmitQueue,
    pacer: Pacer,
    /// The number of rounds so far.
    rounds: usize,
}

/// The messages for one member.
#[derive(Debug)]
pub(crate) struct SelectiveDatagram {
    pub(crate) to: Peer,
    pub(crate) parts: Parts,
}

impl SelectiveGossip {
    /// `timer` is set for the rounds.
    pub(crate) fn new(timer: Timer, order: Order) -> Self {
        Self { timer, queue: TransmitQueue::new(order), pacer: Pacer::default(), rounds: 0 }
    }

    /// Queues a message in place of the one with its subject. Drops it if it fits into no datagram, or if the queue
    /// is full.
    pub(crate) fn push(&mut self, env: &mut Env, link: &Link, subject: Option<Name>, message: &[u8]) {
        if message.len() > link.broadcast_max(env.config()) {
            env.stats.oversized += 1;
            return;
        }

        if self.queue.len() < QUEUED_MAX {
            self.queue.push(message, subject, Origin::UNKNOWN, None);
            self.schedule(env);
        }
    }

    /// Drops the message with this subject.
    pub(crate) fn withdraw(&mut self, subject: &Name) {
        self.queue.withdraw(subject, None);
    }

    /// Runs a round among the members for which `is_reader` is true.
    pub(crate) fn run_round(
        &mut self,
        env: &mut Env,
        view: &View,
        link: &Link,
        is_reader: impl Fn(Slot, &Member) -> bool,
    ) -> Vec<SelectiveDatagram> {
        let is_recipient = |slot: Slot, member: &Member| !member.state.is_gone() && is_reader(slot, member);
        let recipients = self.choose_recipients(env, view, &is_recipient);

        let most = link.broadcast_max(env.config()) + PART_OVERHEAD;
        let usual = retransmit_limit(env.config().retransmit_mult, view.members().known());
        let mut transmissions = env.load.transmissions(env.config(), usual);
        // In a large cluster, the digests in each probe find the rare miss for less than further rounds cost.
        if matches!(self.timer, Timer::StateGossip(_)) && view.members().known() > SMALL_CLUSTER {
            transmissions = transmissions.min(two_rounds(env.config()));
        }
        // Two rounds reach the neighbours in both directions. Sites can double their number.
        let transmissions = transmissions + if view.members().has_remote_sites() { 2 } else { 0 };
        let mut datagrams = Vec::new();
        for slot in recipients {
            let room = usual_room(env.config(), most, self.queue.backlog(PART_OVERHEAD).next);
            let mut parts = Parts::default();
            self.queue
                .take(Recipient::ANY, PART_OVERHEAD, room, transmissions, |message| parts.push(message));
            if parts.len() > 0 {
                datagrams.push(SelectiveDatagram { to: view.members()[slot].peer(), parts });
            }
        }

        if datagrams.is_empty() {
            // No member reads them, or a first key has made the datagrams too small.
            self.queue.prune(0);
        } else {
            self.pacer.record_round(env.now(), datagrams.len() as u64, env.config().gossip_interval);
            self.schedule(env);
        }
        datagrams
    }

    /// The next neighbours, and random members. Random recipients alone miss a few members.
    fn choose_recipients(
        &mut self,
        env: &mut Env,
        view: &View,
        fits: &dyn Fn(Slot, &Member) -> bool,
    ) -> Vec<Slot> {
        self.rounds = self.rounds.wrapping_add(1);
        let direction =
            if self.rounds.is_multiple_of(2) { RingDirection::Backwards } else { RingDirection::Forwards };

        let members = view.members();
        let mut recipients = members.next_neighbours(view.me(), direction, |slot| fits(slot, &members[slot]));
        if recipients.is_empty() {
            return recipients;
        }

        let more = env.config().gossip_nodes.saturating_sub(recipients.len());
        let is_other = |slot: Slot, member: &Member| !recipients.contains(&slot) && fits(slot, member);
        let others = members.random(view.me(), &mut env.rng, more, &is_other);
        recipients.extend(others);
        recipients
    }

    /// Full datagrams do not wait for credit.
    fn schedule(&self, env: &mut Env) {
        if self.queue.is_empty() {
            return;
        }

        let config = env.config();
        let pause = env.load.pause(config, config.gossip_pause);
        let due = if self.queue.backlog(PART_OVERHEAD).bytes < config.packet_size {
            self.pacer.next_round_with_credit(pause)
        } else {
            self.pacer.next_round(pause)
        };
        let due = due.max(env.now());
        if env.timers.get(&self.timer).is_none_or(|(set, ())| set > due) {
            env.timers.set(self.timer, due);
        }
    }
}
