//! Tells whether a file's command may restart an application on its machine.
//!
//! A failure that such a command causes must raise no suspicion, or servers that list each other would restart one another
//! without end. But most commands only reload a proxy, and they run just when a server is likely to restart or crash.

use std::ops::RangeInclusive;
use std::time::Duration;

use serfdom_proto::swim::Instant;

/// An application that a command restarts can close its port this long after the command's end.
pub(crate) const GRACE: Duration = Duration::from_secs(2);

/// Attempts of a check that have failed in a row.
#[derive(Debug)]
pub(crate) struct Failure {
    /// From the earliest time at which it may have begun, until it was seen.
    pub(crate) onset: RangeInclusive<Instant>,
    /// Whether the check has passed again, or has failed for good.
    pub(crate) is_over: bool,
}

/// The history of one command. It counts as harmless once it has run without a failure, until a run has one.
#[derive(Debug, Default)]
pub struct CommandWatch {
    /// The latest run with its grace, as long as it has had no failure. Runs that overlap count as one.
    clean_run: Option<RangeInclusive<Instant>>,
    run_end: Option<Instant>,
    is_harmless: bool,
}

impl CommandWatch {
    /// Notes that the command runs, or has just ended. `failure` is the latest one on its machine. Returns whether the
    /// command is harmless.
    pub(crate) fn note_run(&mut self, failure: Option<&Failure>, now: Instant) -> bool {
        if let Some(Failure { onset, .. }) = failure {
            self.clean_run.take_if(|run| onset.start() <= run.end() && run.start() <= onset.end());
        }

        let is_new_run = self.run_end.replace(now + GRACE).is_none_or(|end| end < now);
        if is_new_run {
            self.is_harmless = self.clean_run.replace(now..=now).is_some();
        }

        // An application that is down already can't show that the command restarts it.
        let is_up = failure.is_none_or(|failure| failure.is_over);
        self.clean_run = self.clean_run.take().filter(|_| is_up).map(|run| *run.start()..=now + GRACE);
        self.is_harmless &= self.clean_run.is_some();
        self.is_harmless
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays runs (`r1`), failures (`f2`, or `f2-5` if it was seen later) and recoveries (`p`), with their times in
    /// seconds. Returns `+` for each run that counts as harmless, and `-` for the others.
    fn verdicts(story: &str) -> String {
        let time = |text: &str| Instant::ZERO + Duration::from_secs_f64(text.parse().expect("seconds"));
        let (mut watch, mut failure, mut verdicts) = (CommandWatch::default(), None, String::new());

        for (kind, times) in story.split(' ').map(|word| word.split_at(1)) {
            let (start, end) = times.split_once('-').unwrap_or((times, times));
            match kind {
                "r" => verdicts.push(if watch.note_run(failure.as_ref(), time(end)) { '+' } else { '-' }),
                "f" => failure = Some(Failure { onset: time(start)..=time(end), is_over: false }),
                _ => failure.as_mut().expect("a failure").is_over = true,
            }
        }
        verdicts
    }

    #[test]
    fn command_is_harmless_after_a_run_without_a_failure() {
        assert_eq!(verdicts("r1 r2 r10 r11 r500"), "--+++");
        assert_eq!(verdicts("r1 f8 p r20"), "-+", "a failure long after a run says nothing about it");
    }

    #[test]
    fn command_that_restarts_an_application_is_never_harmless() {
        assert_eq!(verdicts("r1 f2.9 p r10 f10.2 p r500 f500.2 p r501"), "----");
        assert_eq!(
            verdicts("r1 f0-4 p r10 f9-14 p r20"),
            "---",
            "only a regular attempt sees a forwarded port"
        );
        assert_eq!(verdicts("f0 r1 p r10"), "--", "a run may find the application down");
    }

    #[test]
    fn failure_after_a_harmless_command_only_counts_until_its_next_clean_run() {
        assert_eq!(verdicts("r1 r10 f11 r11.5 p r20 r30"), "-+--+");
    }
}
