//! Crash detection. If a process is gone but its host is up, the host refuses connections at once.
//!
//! Each member has observers: the next few members in the ring. They record whether its stream port accepts
//! connections. They check the member as soon as a peer suspects it or cannot reach it:
//!
//! ```text
//!   ping, and dial the stream port ──ack, or connected──► alive
//!               │ refused, no ack                 │ silence
//!               ▼                                 ▼
//!   suspect, with evidence                   confirm the suspicion
//! ```
//!
//! An observer with evidence declares the member dead as soon as enough peers have confirmed the suspicion. A refusal
//! is evidence only if the port accepted a connection from this node before. Otherwise a firewall may be the reason.

use crate::prelude::*;
use crate::swim::{Cx, Gossip, Instant, Name, Probe, Purpose, Slot, State, StreamId, Timer};

/// Untested stream ports of observed members that are dialled in each probe interval.
const FIRST_DIALS: usize = 2;
/// Most attempts to reach a stream port that has never accepted a connection.
const DIALS_MAX: u8 = 3;

/// What this node knows about the stream port of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamPort {
    /// The port has been dialled this many times without success.
    Dialled(u8),
    Answers,
}

/// A check of an observed member in progress.
#[derive(Debug)]
pub(crate) struct Check {
    node: Name,
    /// The incarnation being checked. A member that has restarted has a higher one, and is not accused.
    incarnation: u32,
    began: Instant,
    stream: Option<StreamId>,
    is_refused: bool,
}

impl Gossip {
    /// The wait for an ack before this node dials the stream port, or counts a refusal as evidence.
    pub(crate) fn first_wait(&self) -> Duration {
        self.config.probe_timeout / 10
    }

    /// The members that this node observes.
    fn subjects(&self) -> impl Iterator<Item = Slot> {
        self.members.neighbours(self.me, false).take(self.config.observers)
    }

    /// Dials untested stream ports of the observed members, a few in each probe interval.
    pub(crate) fn dial_subjects(&mut self, cx: &Cx<'_>) {
        for _ in 0..FIRST_DIALS {
            let untested = self.subjects().find_map(|slot| {
                let times = match self.members.stream_ports.get(&slot) {
                    None => 0,
                    Some(StreamPort::Dialled(times)) => *times,
                    Some(StreamPort::Answers) => return None,
                };
                let can_answer = self.members[slot].state == State::Alive && self.answers_streams(slot);
                (times < DIALS_MAX && can_answer).then_some((slot, times))
            });
            let Some((slot, times)) = untested else { return };
            self.members.stream_ports.insert(slot, StreamPort::Dialled(times + 1));
            let seq = self.next_seq();
            let due = cx.now + self.config.probe_interval;
            self.stream_ping(cx.now, self.members[slot].peer(), Purpose::Ping(seq), due);
        }
    }

    /// Checks a member that a peer cannot reach, if this node observes it.
    pub(crate) fn check(&mut self, cx: &mut Cx<'_>, subject: Slot) {
        let member = &self.members[subject];
        let is_observed = !member.state.is_gone() && self.subjects().any(|slot| slot == subject);
        if !is_observed || self.check_of(subject).is_some() {
            return;
        }
        let (peer, node, incarnation) = (member.peer(), member.name.clone(), member.incarnation);
        let seq = self.next_seq();
        self.ping_member(cx, subject, seq);
        let (purpose, due) = (Purpose::Ping(seq), cx.now + self.config.probe_timeout);
        let stream = self.answers_streams(subject).then(|| self.stream_ping(cx.now, peer, purpose, due));
        self.timers.set(Timer::Check(seq), cx.now + self.first_wait());
        self.checks.insert(seq, Check { node, incarnation, began: cx.now, stream, is_refused: false });
    }

    /// The sequence number of the running check of a member.
    pub(crate) fn check_of(&self, member: Slot) -> Option<u32> {
        self.checks.iter().find(|(_, check)| check.node == self.members[member].name).map(|(seq, _)| *seq)
    }

    pub(crate) fn take_check(&mut self, seq: u32) -> Option<Check> {
        self.timers.cancel(Timer::Check(seq));
        self.checks.remove(&seq)
    }

    /// Ends a check after the member has sent an ack, maybe to a probe or through a relay.
    pub(crate) fn end_check(&mut self, seq: u32) {
        let Some(check) = self.take_check(seq) else { return };
        if let Some(stream) = check.stream {
            self.abort(stream);
        }
        if let Some(slot) = self.members.find(check.node.as_bytes()).filter(|_| check.is_refused) {
            // The cause was a firewall or a restart. Refusals are no evidence until the port accepts a connection.
            self.members.stream_ports.insert(slot, StreamPort::Dialled(0));
        }
    }

    /// Handles the two timeouts of a check. After the first one, a refused connection counts as evidence.
    /// After the second one, this node confirms an existing suspicion.
    pub(crate) fn check_timed_out(&mut self, cx: &mut Cx<'_>, seq: u32) {
        let Some(check) = self.take_check(seq) else { return };
        let Some(subject) = self.members.find(check.node.as_bytes()) else { return };
        let end = check.began + self.config.probe_timeout;
        if check.is_refused {
            if self.members[subject].incarnation > check.incarnation {
                return;
            }
            self.suspect_member(cx, subject, check.incarnation);
            self.update_suspicion(cx.now, subject, |suspicion| suspicion.has_evidence = true);
        } else if cx.now < end {
            self.timers.set(Timer::Check(seq), end);
            self.checks.insert(seq, check);
        } else if self.members[subject].state == State::Suspect && self.health == 0 {
            // Only a healthy node confirms: if its own probes fail too, its connection may be the cause.
            self.suspect_member(cx, subject, check.incarnation);
        }
    }

    pub(crate) fn stream_refused(&mut self, cx: &mut Cx<'_>, seq: u32) {
        if let Some(&Probe { target, .. }) = self.probe.as_ref().filter(|probe| probe.seq == seq) {
            self.ping_indirectly(cx, true);
            return self.check(cx, target);
        }
        let first_wait = self.first_wait();
        let Some(check) = self.checks.get_mut(&seq) else { return };
        let Some(subject) = self.members.find(check.node.as_bytes()) else { return };
        check.stream = None;
        if self.members.stream_ports.get(&subject) != Some(&StreamPort::Answers) {
            return;
        }
        check.is_refused = true;
        if cx.now.since(check.began) >= first_wait {
            self.check_timed_out(cx, seq);
        }
    }
}
