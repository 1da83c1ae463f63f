//! Gossip of the reports of unreachable members.
//!
//! HashiCorp's nodes would not pass these reports on. So they have their own queue and their own rounds, whose
//! recipients are only the members that read them.

use alloc::vec::Vec;

use crate::swim::broadcast::Recipient;
use crate::swim::cx::Cx;
use crate::swim::dissemination::pacing::Pacer;
use crate::swim::dissemination::queue::{TransmitQueue, retransmit_limit};
use crate::swim::env::Env;
use crate::swim::identity::{Name, Peer};
use crate::swim::link::parts::{PART_OVERHEAD, Parts};
use crate::swim::link::sealer::Link;
use crate::swim::member::{Member, Slot};
use crate::swim::members::table::RingDirection;
use crate::swim::members::view::View;
use crate::swim::origin::Origin;
use crate::swim::timer::Timer;

/// The reports that this node has yet to pass on.
#[derive(Debug, Default)]
pub(crate) struct ReportQueue {
    queue: TransmitQueue,
    pacer: Pacer,
    /// The number of rounds so far.
    rounds: usize,
}

/// The reports for one member.
#[derive(Debug)]
pub(crate) struct ReportDatagram {
    pub(crate) to: Peer,
    pub(crate) parts: Parts,
}

impl ReportQueue {
    /// Queues the report about a member, unless it fits into no datagram.
    pub(crate) fn push(&mut self, env: &mut Env, link: &Link, subject: Name, report: &[u8]) {
        if report.len() > link.broadcast_max(env.config()) {
            env.stats.oversized += 1;
            return;
        }

        self.queue.push(report, Some(subject), Origin::UNKNOWN, None);
        self.schedule(env);
    }

    /// Drops the report about a member that has answered again, or is gone.
    pub(crate) fn withdraw(&mut self, subject: &Name) {
        self.queue.withdraw(subject, None);
    }

    /// Runs a round. `is_unreachable` selects members that need no datagram.
    pub(crate) fn run_round(
        &mut self,
        env: &mut Env,
        cx: &Cx<'_>,
        view: &View,
        link: &Link,
        is_unreachable: impl Fn(Slot) -> bool,
    ) -> Vec<ReportDatagram> {
        let is_recipient = |slot: Slot, member: &Member| {
            !member.state.is_gone() && cx.detects_unreachable(member) && !is_unreachable(slot)
        };
        let recipients = self.choose_recipients(env, view, &is_recipient);

        let room = link.broadcast_max(env.config()) + PART_OVERHEAD;
        let transmissions = retransmit_limit(env.config().retransmit_mult, view.members().known());
        let mut datagrams = Vec::new();
        for slot in recipients {
            let mut parts = Parts::default();
            self.queue.take(Recipient::ANY, PART_OVERHEAD, room, transmissions, |report| parts.push(report));
            if parts.len() > 0 {
                datagrams.push(ReportDatagram { to: view.members()[slot].peer(), parts });
            }
        }

        if datagrams.is_empty() {
            // No member reads reports, or a first key has made the datagrams too small for them.
            self.queue.prune(0);
        } else {
            self.pacer.record_round(env.now(), datagrams.len() as u64, env.config().gossip_interval);
            self.schedule(env);
        }
        datagrams
    }

    /// One neighbour in the ring, and random members. Random recipients alone miss a few members.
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
        let Some(neighbour) =
            members.neighbours(view.me(), direction).find(|slot| fits(*slot, &members[*slot]))
        else {
            return Vec::new();
        };

        let more = env.config().gossip_nodes.saturating_sub(1);
        let is_other = |slot: Slot, member: &Member| slot != neighbour && fits(slot, member);
        let mut recipients = members.random(view.me(), &mut env.rng, more, &is_other);
        recipients.insert(0, neighbour);
        recipients
    }

    fn schedule(&self, env: &mut Env) {
        if !self.queue.is_empty() && env.timers.get(&Timer::Reports).is_none() {
            let due = self.pacer.next_round_with_credit(env.config().gossip_pause);
            env.timers.set(Timer::Reports, due.max(env.now()));
        }
    }
}
