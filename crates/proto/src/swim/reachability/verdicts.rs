//! The members that are unreachable.
//!
//! A verdict holds for one incarnation. The reporter and the observers send the member an accusation again and
//! again. When the member refutes it, the new incarnation ends the verdict on all nodes. That needs no further
//! message, so it also works for HashiCorp's nodes.

use alloc::collections::BTreeMap;

use crate::swim::cx::Cx;
use crate::swim::delegate::Notification;
use crate::swim::detector::crash::observes;
use crate::swim::env::Env;
use crate::swim::finding::{Evidence, Finding};
use crate::swim::limits::ACCUSER_MAX;
use crate::swim::member::{Slot, State};
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Verdict, direct_accusation};
use crate::swim::reachability::pings::step;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::swim::Kind;

/// Probe intervals after which a verdict lapses, unless the member is suspected. Such a member answers its
/// probes, maybe only over streams, where no accusation reaches it.
const LAPSE_INTERVALS: u32 = 10;

/// The verdict on each unreachable member.
#[derive(Debug, Default)]
pub(crate) struct Verdicts(BTreeMap<Slot, Entry>);

#[derive(Debug)]
struct Entry {
    lapses_at: Instant,
    /// Whether this node is the reporter.
    is_own: bool,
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

        let config = env.config();
        let lapses_at = env.now() + config.probe_interval.saturating_mul(LAPSE_INTERVALS);
        self.0.insert(slot, Entry { lapses_at, is_own: verdict.from == config.name.as_bytes() });

        // All observers receive the report at once. Different phases shorten the wait of a returning member.
        let interval = config.probe_timeout;
        let phase = env.rng.duration(interval);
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

    /// Handles the deadline of a verdict. Returns the accusation for the member, if this node sends one.
    pub(crate) fn time_out(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        view: &View,
        slot: Slot,
    ) -> Option<Outgoing> {
        let entry = self.0.get(&slot)?;
        let member = &view.members()[slot];
        if env.now() >= entry.lapses_at && member.state != State::Suspect {
            self.end(env, cx, view, slot);
            return None;
        }

        let pause = env.config().probe_timeout.max(step(env.config()));
        if !entry.is_own && !observes(env.config(), view, slot) {
            env.timers.set(Timer::Verdict(slot), entry.lapses_at.max(env.now() + pause));
            return None;
        }

        env.set_timer(Timer::Verdict(slot), pause);
        Some(direct_accusation(env.config(), Kind::Suspect, member.incarnation, member.peer()))
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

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
