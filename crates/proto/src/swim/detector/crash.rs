//! Crash detection. If a process is gone but its host is up, the host refuses connections at once.
//!
//! Each member has observers: the next few members in the ring, or in its site. They record whether its stream port accepts
//! connections. They check the member as soon as a peer suspects it or cannot reach it:
//!
//! ```text
//!   ping, and dial the stream port ──ack, or connected──► alive
//!               │ refused, no ack                 │ silence
//!               ▼                                 ▼
//!   suspect, with evidence                   confirm the suspicion
//! ```
//!
//! An observer with evidence declares the member dead as soon as enough peers have confirmed the suspicion. A
//! refusal is evidence only if the port accepted a connection from this node before. Otherwise a firewall may
//! be the reason.

use alloc::vec::Vec;

use crate::swim::config::Config;
use crate::swim::detector::ping::{Pings, StreamPing, answers_streams, first_wait, ping_of};
use crate::swim::env::Env;
use crate::swim::identity::Name;
use crate::swim::machine::StreamId;
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::table::{Members, RingDirection};
use crate::swim::members::update::{Symptom, Unreachable};
use crate::swim::members::view::View;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::vec_map::VecMap;

/// Untested stream ports of observed members that are dialled in each probe interval.
const FIRST_DIALS: usize = 2;
/// Most attempts to reach a stream port that has never accepted a connection.
const DIALS_MAX: u8 = 3;

/// The checks of the members that this node observes.
#[derive(Debug, Default)]
pub(crate) struct CrashChecks {
    /// The running checks, by sequence number.
    checks: VecMap<u32, Check>,
    /// The stream ports that were dialled. Few members have an entry.
    ports: VecMap<Slot, StreamPort>,
}

/// The result of the dials to the stream port of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StreamPort {
    /// The port has been dialled this many times without success.
    Dialled(u8),
    Answers,
}

#[derive(Debug)]
struct Check {
    node: Name,
    /// The incarnation being checked.
    incarnation: u32,
    began: Instant,
    stream: Option<StreamId>,
    is_refused: bool,
}

impl CrashChecks {
    /// Returns the pings for untested stream ports of the observed members, a few in each probe interval.
    pub(crate) fn test_ports(&mut self, env: &mut Env, view: &View) -> Vec<StreamPing> {
        let mut pings = Vec::new();
        let mut dialled = Vec::new();
        while pings.len() < FIRST_DIALS
            && let Some(slot) = self.untested_member(env.config(), view, &dialled)
        {
            dialled.push(slot);
            if let StreamPort::Dialled(times) = self.ports.entry(slot).or_insert(StreamPort::Dialled(0)) {
                *times += 1;
            }
            let due = env.now() + env.config().probe_interval;
            pings.push(StreamPing { to: view.members()[slot].peer(), seq: env.next_seq(), due });
        }
        pings
    }

    fn untested_member(&self, config: &Config, view: &View, except: &[Slot]) -> Option<Slot> {
        observed(config, view).filter(|slot| !except.contains(slot)).find(|slot| {
            let has_dials_left = match self.ports.get(slot) {
                None => true,
                Some(StreamPort::Dialled(times)) => *times < DIALS_MAX,
                Some(StreamPort::Answers) => false,
            };
            let member = &view.members()[*slot];
            has_dials_left && member.state == State::Alive && answers_streams(config, member)
        })
    }

    /// Records that the stream port of a member has accepted a connection.
    pub(crate) fn record_open_port(&mut self, slot: Slot) {
        self.ports.insert(slot, StreamPort::Answers);
    }

    /// Whether the stream port of a member has accepted a connection, so that a refusal is evidence.
    pub(crate) fn has_open_port(&self, slot: Slot) -> bool {
        self.ports.get(&slot) == Some(&StreamPort::Answers)
    }

    /// Forgets the stream port of a member that has moved, or that is no longer in the table.
    pub(crate) fn forget_port(&mut self, slot: Slot) {
        self.ports.remove(&slot);
    }

    /// Whether a running check has this sequence number.
    pub(crate) fn contains(&self, seq: u32) -> bool {
        self.checks.contains_key(&seq)
    }

    /// The sequence number of the running check of a member.
    pub(crate) fn seq_of(&self, member: &Member) -> Option<u32> {
        self.checks.iter().find(|(_, check)| check.node == member.name).map(|(seq, _)| *seq)
    }

    /// Returns the sequence number and the pings for the check of a member, if this node observes it and is not
    /// checking it already. [`CrashChecks::begin`] must follow when they are sent.
    pub(crate) fn prepare(&self, env: &mut Env, view: &View, slot: Slot) -> Option<(u32, Pings)> {
        let member = &view.members()[slot];
        if !observes(env.config(), view, slot) || self.seq_of(member).is_some() {
            return None;
        }

        let seq = env.next_seq();
        let config = env.config();
        let mut pings = Pings::of(ping_of(config, member, seq));
        if answers_streams(config, member) {
            pings.dial(member, seq, env.now() + env.wait(config.probe_timeout));
        }
        Some((seq, pings))
    }

    /// Begins to wait for the answers to the pings of a check.
    pub(crate) fn begin(&mut self, env: &mut Env, member: &Member, seq: u32, stream: Option<StreamId>) {
        let check = Check {
            node: member.name.clone(),
            incarnation: member.incarnation,
            began: env.now(),
            stream,
            is_refused: false,
        };
        self.checks.insert(seq, check);
        env.set_timer(Timer::Check(seq), first_wait(env.config()));
    }

    /// Ends a check whose stream has connected: the process of the member is running.
    pub(crate) fn end_with_connection(&mut self, env: &mut Env, seq: u32) {
        self.remove(env, seq);
    }

    /// Ends a check after the member has sent an ack, maybe to a probe or through a relay. Returns the stream
    /// of the check, which is no longer needed.
    pub(crate) fn end_with_ack(&mut self, env: &mut Env, members: &Members, seq: u32) -> Option<StreamId> {
        let check = self.remove(env, seq)?;
        if check.is_refused
            && let Some(slot) = members.find(check.node.as_bytes())
        {
            // The cause was a firewall or a restart. Refusals are no evidence until the port accepts a
            // connection.
            self.ports.insert(slot, StreamPort::Dialled(0));
        }
        check.stream
    }

    /// Handles the two timeouts of a check. After the first one, a refused connection counts as evidence.
    /// After the second one, this node confirms an existing suspicion. `health` is its health score.
    pub(crate) fn time_out(
        &mut self,
        env: &mut Env,
        members: &Members,
        seq: u32,
        health: u32,
    ) -> Option<Unreachable> {
        let check = self.remove(env, seq)?;
        let slot = members.find(check.node.as_bytes())?;
        if check.is_refused {
            return evidence(members, slot, &check);
        }

        let end = check.began + env.wait(env.config().probe_timeout);
        if env.now() < end {
            env.timers.set(Timer::Check(seq), end);
            self.checks.insert(seq, check);
            return None;
        }

        // Only a healthy node confirms: if its own probes fail too, its connection may be the cause.
        if members[slot].state != State::Suspect || health > 0 {
            return None;
        }
        Some(Unreachable { slot, incarnation: check.incarnation, symptom: Symptom::Silence })
    }

    /// Records that the stream of a check was refused. After the first timeout, that ends the check.
    pub(crate) fn record_refusal(
        &mut self,
        env: &mut Env,
        members: &Members,
        seq: u32,
    ) -> Option<Unreachable> {
        let check = self.checks.get_mut(&seq)?;
        let slot = members.find(check.node.as_bytes())?;
        check.stream = None;
        if self.ports.get(&slot) != Some(&StreamPort::Answers) {
            return None;
        }

        check.is_refused = true;
        if env.now().since(check.began) < first_wait(env.config()) {
            return None;
        }
        let check = self.remove(env, seq)?;
        evidence(members, slot, &check)
    }

    fn remove(&mut self, env: &mut Env, seq: u32) -> Option<Check> {
        env.timers.cancel(Timer::Check(seq));
        self.checks.remove(&seq)
    }
}

/// The members that this node observes. With sites, the list can lack a few, and repeat others.
fn observed(config: &Config, view: &View) -> impl Iterator<Item = Slot> {
    let (members, me) = (view.members(), view.me());
    let in_ring = members.neighbours(me, RingDirection::Backwards).take(config.observers);
    let wanted_in_site = if members.has_remote_sites() { config.observers } else { 0 };
    let in_site = members.site_neighbours(me, RingDirection::Backwards).take(wanted_in_site);
    in_site.chain(in_ring).filter(move |slot| wanted_in_site == 0 || is_observer_of(config, view, *slot))
}

/// Whether this node observes a member. No node observes a member that is gone.
pub(crate) fn observes(config: &Config, view: &View, slot: Slot) -> bool {
    if view.members().has_remote_sites() {
        return !view.members()[slot].state.is_gone() && is_observer_of(config, view, slot);
    }
    observed(config, view).any(|other| other == slot)
}

fn is_observer_of(config: &Config, view: &View, slot: Slot) -> bool {
    view.members().observers(slot).take(config.observers).any(|observer| observer == view.me())
}

/// The result of a refused check. A member that has restarted has a higher incarnation, and is not accused.
fn evidence(members: &Members, slot: Slot, check: &Check) -> Option<Unreachable> {
    if members[slot].incarnation > check.incarnation {
        return None;
    }
    Some(Unreachable { slot, incarnation: check.incarnation, symptom: Symptom::Refusal })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{env, slot, view};

    /// Runs a check of the only other member, whose host refuses the connection after the first wait.
    fn refused_check(checks: &mut CrashChecks, env: &mut Env, view: &View) -> Option<Symptom> {
        let slot = slot(view, 1);
        let (seq, _) = checks.prepare(env, view, slot).unwrap();
        checks.begin(env, &view.members()[slot], seq, Some(StreamId(2)));
        assert!(checks.prepare(env, view, slot).is_none(), "one check at a time");

        env.set_time(env.now() + first_wait(env.config()));
        checks.record_refusal(env, view.members(), seq).map(|unreachable| unreachable.symptom)
    }

    #[test]
    fn refusal_is_evidence_if_the_port_has_accepted_a_connection() {
        let mut env = env();
        let view = view(&mut env, 2);
        let mut checks = CrashChecks::default();
        checks.record_open_port(slot(&view, 1));

        assert_eq!(refused_check(&mut checks, &mut env, &view), Some(Symptom::Refusal));
    }

    #[test]
    fn refusal_of_a_forgotten_port_is_no_evidence() {
        let mut env = env();
        let view = view(&mut env, 2);
        let mut checks = CrashChecks::default();
        checks.record_open_port(slot(&view, 1));
        checks.forget_port(slot(&view, 1));

        assert_eq!(refused_check(&mut checks, &mut env, &view), None);
    }

    #[test]
    fn silent_port_is_dialled_three_times() {
        let mut env = env();
        let view = view(&mut env, 2);
        let mut checks = CrashChecks::default();

        let dials = [(); 4].map(|()| checks.test_ports(&mut env, &view).len());

        assert_eq!(dials, [1, 1, 1, 0]);
    }

    #[test]
    fn dials_of_one_interval_go_to_different_members() {
        let mut env = env();
        let view = view(&mut env, 3);

        let pings = CrashChecks::default().test_ports(&mut env, &view);

        assert_ne!(pings[0].to, pings[1].to);
    }
}
