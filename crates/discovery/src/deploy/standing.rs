//! How an instance has fared since its installation. A supervisor hides each crash from whoever only asks whether the
//! checks pass right now, so the agent remembers failures, and announces what follows from them.
//!
//! The agent ends each state by its own clock, so a reader needs neither a memory nor a matching clock.

use std::mem;
use std::time::Duration;

use serfdom_proto::swim::Instant;

/// Two separate crashes within this time look like a crash loop, and count for as long afterwards.
const LOOP_TIME: Duration = Duration::from_secs(60);

/// Agents before 0.6.0 announce the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Whether the instance was out of rotation before it got its version.
    pub was_out: bool,
    pub trouble: Option<Trouble>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// It fails, or has failed within the healthy time. A repeated installation has this until it succeeds.
    Recent,
    /// It has refused connections or failed a check twice within a minute.
    Repeated,
}

impl Standing {
    /// Reads the fourth word of an [announcement](super::Deployment), which older agents ignore.
    pub fn parse(text: &str) -> Self {
        let letters = text.split(';').next().and_then(|it| it.split(' ').nth(3)).unwrap_or_default();
        let trouble = [('l', Trouble::Repeated), ('f', Trouble::Recent)]
            .into_iter()
            .find_map(|(letter, trouble)| letters.contains(letter).then_some(trouble));
        Self { was_out: letters.contains('o'), trouble }
    }

    pub fn is_in_crash_loop(self) -> bool {
        self.trouble == Some(Trouble::Repeated)
    }

    /// Single letters fit into the room that released definitions reserve for an announcement.
    pub(super) fn letters(self) -> String {
        let trouble = self.trouble.map(|it| if it == Trouble::Repeated { 'l' } else { 'f' });
        self.was_out.then_some('o').into_iter().chain(trouble).collect()
    }
}

/// The failures of an instance's checks since its installation.
#[derive(Default)]
pub(super) struct Failures {
    /// When its checks have first passed. Applications warm up, so failures before that are not remembered.
    first_pass: Option<Instant>,
    is_failing: bool,
    is_broken: bool,
    latest_start: Option<Instant>,
    latest_crash: Option<Instant>,
    latest_end: Option<Instant>,
    loops_until: Option<Instant>,
}

impl Failures {
    /// `is_broken` is whether the failure is more than a few errors or timeouts. Those make no crash loop, because the servers
    /// of a clustered application give them whenever the deploy restarts one of their peers.
    pub(super) fn observe(&mut self, is_failing: bool, is_broken: bool, now: Instant) {
        let was_broken = mem::replace(&mut self.is_broken, is_broken);
        if is_broken && !was_broken && self.has_passed() {
            let former = self.latest_crash.replace(now);
            if former.is_some_and(|former| now < former + LOOP_TIME) {
                self.loops_until = Some(now + LOOP_TIME);
            }
        }

        match (self.has_passed(), self.is_failing, is_failing) {
            (true, false, true) => self.latest_start = Some(now),
            (true, true, false) => self.latest_end = Some(now),
            _ => {}
        }
        if !is_failing {
            self.first_pass.get_or_insert(now);
        }
        self.is_failing = is_failing;
    }

    pub(super) fn has_passed(&self) -> bool {
        self.first_pass.is_some()
    }

    /// Lets a failed installation count like a failed check. Otherwise each retry would make a crash loop look well.
    pub(super) fn note_end(&mut self, now: Instant) {
        self.latest_end = Some(now);
    }

    /// The present trouble, with the time at which it ends by itself.
    pub(super) fn trouble(&self, healthy_time: Duration, now: Instant) -> Option<(Trouble, Option<Instant>)> {
        if let Some(end) = self.loops_until.filter(|end| now < *end) {
            return Some((Trouble::Repeated, Some(end)));
        }
        if self.is_failing {
            return Some((Trouble::Recent, None));
        }

        // An application that has crashed soon after its start must show that it can run for longer than that.
        let uptime = self.latest_start.zip(self.first_pass).map(|(failure, start)| failure.since(start));
        let end = self.latest_end?
            + healthy_time
            + uptime.filter(|it| *it < healthy_time.saturating_mul(3)).unwrap_or_default();
        (now < end).then_some((Trouble::Recent, Some(end)))
    }
}
