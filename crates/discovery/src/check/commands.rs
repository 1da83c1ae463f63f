//! Tells whether a file's command may restart an application on its machine.
//!
//! A failure that such a command causes must raise no suspicion, or servers that list each other would restart one another
//! without end. But most commands only reload a proxy, and they run just when a server is likely to restart or crash.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serfdom_proto::swim::Instant;

/// An application that a command restarts can close its port this long after the command's end.
const GRACE: Duration = Duration::from_secs(2);

/// From the earliest time at which a failure may have begun, until it was seen.
type Onset = RangeInclusive<Instant>;

/// What one command has done to the checks of its machine, by the ID of their service and their name.
#[derive(Debug, Default)]
pub struct CommandWatch(pub(crate) BTreeMap<(String, String), Effect>);

/// A command counts as harmless to a check until that begins to fail during a run, and again once it has passed throughout one.
#[derive(Debug, Default)]
pub(crate) struct Effect {
    /// The latest run with its grace. Runs that overlap count as one.
    run: Option<RangeInclusive<Instant>>,
    has_passed_throughout: bool,
    is_blamed: bool,
}

/// What one check knows of all commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Excuses {
    /// Until when a failure has an excuse, because a command may have restarted the application.
    excused_until: Instant,
    /// The end of the grace after the latest command, harmless or not.
    command_until: Instant,
    /// That of the latest failure which a command may have caused. Another failure must not wipe out that evidence.
    latest_onset: Option<Onset>,
}

impl Excuses {
    /// Notes that a command runs, or has just ended.
    pub(super) fn note_command(&mut self, effect: &mut Effect, is_passing: bool, now: Instant) {
        self.command_until = now + GRACE;
        if !effect.note_run(self.latest_onset.as_ref(), is_passing, now) {
            self.excused_until = self.command_until;
        }
    }

    /// Notes the first failure after a success, and returns whether it has an excuse.
    pub(super) fn note_failure(&mut self, onset: Onset) -> bool {
        let earliest = *onset.start();
        if earliest <= self.command_until {
            self.latest_onset = Some(onset);
        }
        earliest < self.excused_until
    }
}

impl Effect {
    /// Notes that the command runs, or has just ended. `onset` is that of the check's latest failure during any
    /// command. Returns whether this one is harmless.
    fn note_run(&mut self, onset: Option<&Onset>, is_passing: bool, now: Instant) -> bool {
        let overlaps =
            |(run, onset): (&Onset, &Onset)| onset.start() <= run.end() && run.start() <= onset.end();
        if self.run.as_ref().zip(onset).is_some_and(overlaps) {
            (self.is_blamed, self.has_passed_throughout) = (true, false);
        }

        let start = match &self.run {
            Some(run) if run.contains(&now) => *run.start(),
            _ => {
                self.is_blamed &= !self.has_passed_throughout;
                self.has_passed_throughout = true;
                now
            }
        };
        self.run = Some(start..=now + GRACE);

        // An application that is down already proves nothing either way.
        self.has_passed_throughout &= is_passing;
        !self.is_blamed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays runs (`r1`), failures (`f2`, or `f2-5` if it was seen later) and recoveries (`p`), with their times in
    /// seconds. Returns `+` for each run that counts as harmless, and `-` for the others.
    fn verdicts(story: &str) -> String {
        let time = |text: &str| Instant::ZERO + Duration::from_secs_f64(text.parse().expect("seconds"));
        let (mut effect, mut onset, mut is_passing) = (Effect::default(), None, true);

        let mut verdicts = String::new();
        for (kind, times) in story.split(' ').map(|word| word.split_at(1)) {
            let (start, end) = times.split_once('-').unwrap_or((times, times));
            match kind {
                "r" => verdicts.push(if effect.note_run(onset.as_ref(), is_passing, time(end)) {
                    '+'
                } else {
                    '-'
                }),
                "f" => (onset, is_passing) = (Some(time(start)..=time(end)), false),
                _ => is_passing = true,
            }
        }
        verdicts
    }

    #[test]
    fn command_is_harmless_until_a_failure_begins_during_a_run() {
        assert_eq!(verdicts("r1 r2 r10 r11 r500"), "+++++");
        assert_eq!(verdicts("r1 f8 r8.5 p r20"), "+++", "a failure before a run is not its fault");
    }

    #[test]
    fn command_that_restarts_an_application_is_only_harmless_the_first_time() {
        assert_eq!(verdicts("r1 f2.9 p r10 f10.2 p r500 f500.2 p r501"), "+---");
        assert_eq!(
            verdicts("r1 f0-4 p r10 f9-14 p r20"),
            "+--",
            "only a regular attempt sees a forwarded port"
        );
        assert_eq!(verdicts("r1 f1.2 r10 p r20"), "+--", "a run may find the application down");
    }

    #[test]
    fn failure_after_a_harmless_command_only_counts_until_its_next_clean_run() {
        assert_eq!(verdicts("r1 r10 f11 r11.5 p r20 r30"), "++--+");
    }
}
