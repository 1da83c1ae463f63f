//! The members that are unreachable.
//!
//! A verdict holds for one incarnation. The reporter and the observers send the member an accusation again and
//! again. When the member refutes it, the new incarnation ends the verdict on all nodes. That needs no further
//! message, so it also works for HashiCorp's nodes.

use alloc::collections::BTreeMap;
use core::mem;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::cx::Cx;
use crate::swim::delegate::Notification;
use crate::swim::detector::stream_ports::observes;
use crate::swim::env::Env;
use crate::swim::finding::{Evidence, Finding};
use crate::swim::limits::ACCUSER_MAX;
use crate::swim::member::{Slot, State};
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback, Verdict, encode, encode_ping};
use crate::swim::reachability::timing::step;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::swim::{Accusation, Kind};

/// Probe intervals after which a verdict lapses, unless the member is suspected. A member that nobody suspects
/// answers its probes, but maybe only over streams, where no accusation reaches it.
const LAPSE_INTERVALS: u32 = 10;

/// The verdict on each unreachable member.
#[derive(Debug, Default)]
pub(crate) struct Verdicts(BTreeMap<Slot, Entry>);

#[derive(Debug)]
struct Entry {
    lapses_at: Instant,
    /// Whether this node sends accusations although it may be no observer: it is the reporter, or has had an ack.
    is_watched: bool,
    /// The sequence number of the pings.
    seq: u32,
    /// Whether the member has sent an ack since the last deadline.
    has_answered: bool,
    lost_refutations: u32,
}

impl Verdicts {
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.0.contains_key(&slot)
    }

    /// Stores a verdict on another member, and notifies the delegate. Returns the member if the verdict is new.
    pub(crate) fn apply(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        view: &View,
        verdict: &Verdict<'_>,
    ) -> Option<Slot> {
        let slot = view.members().find(verdict.node)?;
        let member = &view.members()[slot];
        let is_current = verdict.incarnation == member.incarnation && !member.state.is_gone();
        if !is_current || slot == view.me() || self.contains(slot) || verdict.from.len() > ACCUSER_MAX {
            return None;
        }

        let interval = env.config().probe_interval.max(pause(env.config()));
        let entry = Entry {
            lapses_at: env.now() + interval.saturating_mul(LAPSE_INTERVALS),
            is_watched: verdict.from == env.config().name.as_bytes(),
            seq: env.next_seq(),
            has_answered: false,
            lost_refutations: 0,
        };
        self.0.insert(slot, entry);

        // All observers get the report at once. Random phases let a returning member get a ping sooner.
        let longest = pause(env.config());
        let phase = env.rng.duration(longest);
        env.set_timer(Timer::Verdict(slot), phase);

        let evidence = Evidence::from_wire(verdict.evidence);
        let finding = Finding { evidence, reporter: view.members().share_name(verdict.from) };
        cx.notify(Notification::Unreachable { member, finding: &finding });
        Some(slot)
    }

    /// Ends the verdict on a member that has a new incarnation or is gone, if there is one.
    pub(crate) fn end(&mut self, env: &mut Env, cx: &mut Cx<'_>, view: &View, slot: Slot) {
        if self.0.remove(&slot).is_none() {
            return;
        }

        env.timers.cancel(Timer::Verdict(slot));
        let member = &view.members()[slot];
        if !member.state.is_gone() {
            cx.notify(Notification::Reachable(member));
        }
    }

    /// The member whose pings have this sequence number.
    pub(crate) fn member_of(&self, seq: u32) -> Option<Slot> {
        self.0.iter().find(|(_, entry)| entry.seq == seq).map(|(slot, _)| *slot)
    }

    /// Records an ack of a member. Its refutation should follow.
    pub(crate) fn record_ack(&mut self, env: &mut Env, slot: Slot) {
        if let Some(entry) = self.0.get_mut(&slot)
            && !entry.has_answered
        {
            entry.has_answered = true;
            env.set_timer(Timer::Verdict(slot), pause(env.config()));
        }
    }

    /// Handles the deadline of a verdict. Returns the ping with the accusation, if this node sends one.
    pub(crate) fn time_out(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        view: &View,
        slot: Slot,
    ) -> Option<Outgoing> {
        let entry = self.0.get_mut(&slot)?;
        let member = &view.members()[slot];
        if env.now() >= entry.lapses_at && member.state != State::Suspect {
            self.end(env, cx, view, slot);
            return None;
        }

        if mem::take(&mut entry.has_answered) {
            // The refutation was lost. The member ignores the old incarnation now, so the accusation needs a
            // higher one.
            entry.lost_refutations = entry.lost_refutations.saturating_add(1);
            entry.is_watched = true;
        }

        let next = env.now() + pause(env.config());
        if !entry.is_watched && !observes(env.config(), view, slot) {
            env.timers.set(Timer::Verdict(slot), entry.lapses_at.max(next));
            return None;
        }
        env.timers.set(Timer::Verdict(slot), next);

        let node = member.name.as_bytes();
        let incarnation = member.incarnation.saturating_add(entry.lost_refutations);
        let accusation = Accusation { incarnation, node, from: env.config().name.as_bytes() };
        let piggyback = Piggyback::Accusation(encode(Kind::Suspect, &accusation));
        Some(Outgoing { to: member.peer(), message: encode_ping(env.config(), entry.seq, node), piggyback })
    }
}

/// The time between two accusations of one node.
fn pause(config: &Config) -> Duration {
    config.probe_timeout.max(step(config))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{cx, env, peer, slot, view};

    const VERDICT: Verdict<'static> = Verdict { incarnation: 1, node: b"n1", from: b"n2", evidence: 1 };

    #[test]
    fn only_the_first_verdict_on_the_current_incarnation_of_another_member_is_new() {
        let mut env = env();
        let view = view(&mut env, 3);
        let mut verdicts = Verdicts::default();

        let invalid = [
            Verdict { incarnation: 0, ..VERDICT },
            Verdict { incarnation: u32::MAX, ..VERDICT },
            Verdict { node: b"n0", ..VERDICT },
            Verdict { node: b"unknown", ..VERDICT },
            Verdict { from: &[b'x'; ACCUSER_MAX + 1], ..VERDICT },
        ];
        let mut apply = |verdict| verdicts.apply(&mut env, &mut cx(&mut ()), &view, &verdict);

        assert_eq!(invalid.map(&mut apply), [None; 5]);
        assert_eq!([VERDICT; 2].map(&mut apply), [Some(slot(&view, 1)), None]);
    }

    #[test]
    fn ack_without_a_refutation_raises_the_accused_incarnation() {
        let mut env = env();
        let view = view(&mut env, 3);
        let mut verdicts = Verdicts::default();
        let slot = verdicts.apply(&mut env, &mut cx(&mut ()), &view, &VERDICT).unwrap();

        for (has_answered, incarnation) in [(false, 1), (true, 2), (false, 2), (true, 3)] {
            if has_answered {
                verdicts.record_ack(&mut env, slot);
            }
            let ping = verdicts.time_out(&mut env, &mut cx(&mut ()), &view, slot).unwrap();

            let accusation = Accusation { incarnation, node: b"n1", from: b"n0" };
            assert_eq!(ping.piggyback, Piggyback::Accusation(encode(Kind::Suspect, &accusation)));
        }
    }

    #[test]
    fn verdict_lapses_unless_the_member_is_suspected() {
        for is_suspected in [false, true] {
            let mut env = env();
            let mut view = view(&mut env, 3);
            let mut verdicts = Verdicts::default();
            let slot = verdicts.apply(&mut env, &mut cx(&mut ()), &view, &VERDICT).unwrap();
            if is_suspected {
                view.apply_suspect(&mut env, &cx(&mut ()), &VERDICT.accusation());
            }

            let accusation = verdicts.time_out(&mut env, &mut cx(&mut ()), &view, slot);
            assert_eq!(accusation.unwrap().to, peer(1));

            env.set_time(env.now() + Duration::from_secs(10));
            verdicts.time_out(&mut env, &mut cx(&mut ()), &view, slot);
            assert_eq!(verdicts.contains(slot), is_suspected);
        }
    }
}
