//! Tells whether a file's command restarts an application on its machine.
//!
//! Such a file must not follow suspicions. If it did, servers that list each other would restart one another without
//! end. Any other file has to follow them, even if an application on its machine once fails just after its command.

use std::ops::RangeInclusive;
use std::time::Duration;

use serfdom_proto::swim::Instant;

/// An application that a command restarts can close its port this long after the command's end.
const GRACE: Duration = Duration::from_secs(2);
/// Two failures after a command within this time are no coincidence.
const REPEAT_TIME: Duration = Duration::from_secs(60);

/// The earliest and the latest time at which a failure may have begun.
pub type Onset = RangeInclusive<Instant>;

/// The history of one command. Each method takes the [latest onset](crate::local::state::Local::latest_onset) on the machine.
#[derive(Debug, Default)]
pub struct CommandWatch {
    /// The latest run with its grace, until a failure has followed it. Runs that overlap count as one.
    run: Option<RangeInclusive<Instant>>,
    /// When the last failure was seen that has followed a run.
    last_failure: Option<Instant>,
    restarts: bool,
}

impl CommandWatch {
    /// Notes that the command runs, or has just ended.
    pub fn note_run(&mut self, onset: Option<&Onset>, now: Instant) {
        self.judge_run(onset, now);
        let start = self.run.take().filter(|run| run.contains(&now)).map_or(now, |run| *run.start());
        self.run = Some(start..=now + GRACE);
    }

    /// True once a failure has followed two runs within a minute, until the command has a run without one.
    pub fn restarts_application(&mut self, onset: Option<&Onset>, now: Instant) -> bool {
        self.judge_run(onset, now);
        self.restarts
    }

    fn judge_run(&mut self, onset: Option<&Onset>, now: Instant) {
        let Some(run) = &self.run else { return };
        let is_recent = |time: Instant| self.last_failure.is_some_and(|last| time < last + REPEAT_TIME);
        // Several checks can see the same failure at different times.
        let is_new = |onset: &&Onset| self.last_failure.is_none_or(|last| last < *onset.start());

        match onset.filter(is_new).filter(|it| it.start() <= run.end() && run.start() <= it.end()) {
            Some(onset) => {
                if !self.restarts && is_recent(*onset.end()) {
                    log::info!(
                        target: "agent",
                        "a template's command seems to restart an application here, so its file now ignores suspects"
                    );
                    self.restarts = true;
                }
                (self.run, self.last_failure) = (None, Some(*onset.end()));
            }
            // Soon after a failure, the application may have been down already.
            None if *run.end() < now && !is_recent(*run.start()) => self.restarts = false,
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays runs (`r1`) and failures (`f2`, or `f2-5` if it was seen later), each with its time in seconds. Returns the
    /// verdict three seconds after the last of them.
    fn restarts(story: &str) -> bool {
        let time = |text: &str| Instant::ZERO + Duration::from_secs_f64(text.parse().expect("seconds"));
        let (mut watch, mut onset, mut now) = (CommandWatch::default(), None, Instant::ZERO);

        for (kind, times) in story.split(' ').map(|word| word.split_at(1)) {
            let (start, end) = times.split_once('-').unwrap_or((times, times));
            now = time(end);
            if kind == "r" {
                watch.note_run(onset.as_ref(), now);
            } else {
                onset = Some(time(start)..=now);
                watch.restarts_application(onset.as_ref(), now);
            }
        }
        watch.restarts_application(onset.as_ref(), now + Duration::from_secs(3))
    }

    #[test]
    fn two_runs_that_are_each_followed_by_a_failure_are_proof() {
        assert!(restarts("r1 f1.2 r5 f6.9"));
        assert!(restarts("r1 f1.2 r2 r5 f5.2"), "a run may find the application down");
        assert!(restarts("r1 f0-4 r9 f8-13"), "only a regular attempt sees a port that is forwarded");
        assert!(restarts("r1 r2 r3 r4 f4.5 r9 r10 f11"), "a command may take long");
    }

    #[test]
    fn coincidences_are_no_proof() {
        assert!(
            !restarts("r1 r5 f6 r6.5 r12"),
            "a proxy is reloaded just before its machine's turn to restart"
        );
        assert!(!restarts("r1 f2 r100 f101"), "that happens again in the next rolling restart");
        assert!(!restarts("f1 r1.5 r2.5 f8 r8.5 r9.5 f15"), "a crash loop causes the runs");
        assert!(!restarts("r1 f2 r2.5 f0-4"), "a second check sees the same crash");
    }

    #[test]
    fn proof_lasts_until_a_later_run_is_harmless() {
        assert!(restarts("r1 f1.2 r5 f5.2 r6 f500"));
        assert!(restarts("r1 f1.2 r5 f5.2 r500 f500.2"));
        assert!(!restarts("r1 f1.2 r5 f5.2 r500"));
    }
}
