//! Recovery after an outage or a restart. Gossip about a node ends within a second, and a node that was away has missed
//! it. Only that node can refute an accusation, so each of these rules sends it one directly:
//!
//! - A node that is listed as dead sends a ping.
//! - A member dies after a second address has claimed its name. It may have restarted there.
//! - This node receives an answer after a silence, in which its own accusations were lost.

use crate::prelude::*;
use crate::swim::{
    Address, CLAIM_MAX, Cx, Encoding, Gossip, Instant, Name, Notification, Peer, Slot, State, TimeMap, Timer,
    accusation,
};
use crate::wire::Kind;
use crate::wire::swim::Ping;

/// Most stored claimants. The oldest one is dropped first; it returns later, when it pings a member.
const CLAIMANTS_MAX: usize = 64;
/// How long a claimant is stored: longer than a suspicion lasts.
const CLAIMANT_AGE_MAX: Duration = Duration::from_secs(120);
/// Probe intervals without an answer that count as a silence.
const SILENT_INTERVALS: u32 = 2;
/// Most accusations that are repeated after a silence. A node suspects at most one member per probe.
const REPEATED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// When a peer or its host last answered a request of this node.
    last_answer: Instant,
    /// When a peer last answered a datagram of this node.
    last_datagram_answer: Instant,
    /// Second addresses that have claimed the name of a present member.
    claimants: TimeMap<Name, Address>,
}

impl Recovery {
    /// Records that the host of a member has answered or refused a stream.
    pub(crate) fn host_answered(&mut self, now: Instant) {
        self.last_answer = now;
    }
}

impl Gossip {
    /// When a peer or its host last answered a request of this node.
    pub(crate) fn last_answer(&self) -> Instant {
        self.recovery.last_answer
    }

    /// Handles an ack or a nack for a probe or a check of this node.
    pub(crate) fn answered(&mut self, now: Instant) {
        self.recovery.last_answer = now;
        let previous = mem::replace(&mut self.recovery.last_datagram_answer, now);
        if now.since(previous) <= self.config.probe_interval.saturating_mul(SILENT_INTERVALS) {
            return;
        }

        let suspects: Vec<Slot> = self.members.suspicions.keys().copied().take(REPEATED_MAX).collect();
        for slot in suspects {
            let member = &self.members[slot];
            let (to, incarnation) = (member.peer(), member.incarnation);
            self.send_accusation(Kind::Suspect, incarnation, &to);
        }
    }

    /// Handles the stream ping of a probe. After a reboot it can arrive long before the next datagram.
    pub(crate) fn pinged_over_stream(&mut self, cx: &mut Cx<'_>, from: &Address, ping: &Ping<'_>) {
        let source = cx.source(&ping.source);
        if !ping.node.is_empty() && source.port != 0 && source.node.len() <= CLAIM_MAX {
            let sender = Peer::new(Address::new(&source.addr, source.port), source.node.into());
            self.pinged_by_non_member(cx, from, &sender);
        }
    }

    /// Handles a ping for this node's name. It does nothing if the sender is a present member.
    pub(crate) fn pinged_by_non_member(&mut self, cx: &mut Cx<'_>, from: &Address, sender: &Peer) {
        let is_plausible = sender.addr.same_host(from) && self.config.allows(&from.host);
        if sender.name.is_none() || !is_plausible {
            return;
        }

        let death = match self.members.get(sender.name()) {
            Some(member) if member.state == State::Dead => {
                let has_spread =
                    member.since.is_none_or(|at| cx.now.since(at) >= self.config.gossip_interval);
                (has_spread || member.addr == sender.addr).then_some(member.incarnation)
            }
            Some(_) => return,
            None => self.departed.get(cx.now, sender.name()),
        };
        if let Some(incarnation) = death
            && self.refutation_requests.take(cx.now)
        {
            self.send_accusation(Kind::Dead, incarnation, sender);
        }
        cx.notify(Notification::UnknownPeer(sender));
    }

    /// Handles a second address for the name of a member: stores it, and checks whether the member is still running.
    pub(crate) fn note_claimant(&mut self, cx: &mut Cx<'_>, slot: Slot, claimant: Address) {
        if slot == self.me || self.members[slot].state.is_gone() {
            return;
        }

        let claimants = &mut self.recovery.claimants;
        claimants.insert(self.members[slot].name.clone(), cx.now, claimant);
        let is_full = claimants.len() > CLAIMANTS_MAX;
        claimants.pop_if(|_| is_full);
        if self.refutation_requests.take(cx.now) {
            self.check(cx, slot);
        }
    }

    /// Schedules [`Gossip::invite_claimants`] if a member that has just gone has a claimant.
    pub(crate) fn member_gone(&mut self, now: Instant, slot: Slot) {
        if self.recovery.claimants.get(self.members[slot].name.as_bytes()).is_some() {
            self.timers.set(Timer::Claimants, now + self.config.gossip_interval);
        }
    }

    /// Asks the claimants of members that are gone to refute that, and so to take over their names. The death must
    /// have spread before: a peer that has missed it would reject the new address.
    pub(crate) fn invite_claimants(&mut self, now: Instant) {
        let mut claimants = mem::take(&mut self.recovery.claimants);
        while let Some((since, name, addr)) = claimants.pop_if(|_| true) {
            let Some(member) = self.members.get(name.as_bytes()) else { continue };
            if now.since(since) > CLAIMANT_AGE_MAX {
                continue;
            }
            if member.state.is_gone() {
                self.send_accusation(Kind::Dead, member.incarnation, &Peer::new(addr, name));
            } else {
                self.recovery.claimants.insert(name, since, addr);
            }
        }
    }

    fn send_accusation(&mut self, kind: Kind, incarnation: u32, accused: &Peer) {
        let message = accusation(kind, incarnation, accused.name(), self.config.name.as_bytes());
        self.send_messages(accused, &[&message], Encoding::COMMON);
    }
}
