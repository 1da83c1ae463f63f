//! Decides which run of a script is next. Runs start in the order in which they were queued, one at a time.
//! If a run takes too long, other scripts stop waiting for it. Further runs of the same script still wait.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Maximum size of a queue in bytes: about 5,000 user events of the usual size, or the joins of 20,000
/// members. Beyond it the oldest run is dropped, user events and queries first. Other scripts lose nothing.
const QUEUE_SIZE_MAX: usize = 4 << 20;

/// One queue for each script. `J` describes a run.
pub(super) struct Scheduler<J> {
    queues: BTreeMap<Arc<str>, Queue<J>>,
    /// The script that the others wait for.
    blocking: Option<Arc<str>>,
    /// The number of the next queued run.
    number: u64,
}

/// What the event of a run is about.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Members,
    /// A user event or a query.
    Other,
    /// Changes of shared values. Such a run is never dropped: each handler has at most one.
    Values,
}

/// The waiting runs of one script.
struct Queue<J> {
    /// The runs for member events, the oldest first.
    member_runs: VecDeque<Run<J>>,
    /// The runs for user events and queries, the oldest first.
    other_runs: VecDeque<Run<J>>,
    /// The runs for shared values, the oldest first.
    value_runs: VecDeque<Run<J>>,
    /// The size of all waiting runs.
    bytes: usize,
    is_running: bool,
}

struct Run<J> {
    /// The position in the order of all runs of all scripts.
    number: u64,
    bytes: usize,
    job: J,
}

impl<J> Scheduler<J> {
    pub(super) fn new() -> Self {
        Self { queues: BTreeMap::new(), blocking: None, number: 0 }
    }

    /// Queues a run that uses this number of bytes while it waits.
    /// Returns the number of runs that were dropped from a full queue.
    pub(super) fn enqueue(&mut self, script: &Arc<str>, subject: Subject, bytes: usize, job: J) -> u64 {
        let run = Run { number: self.number, bytes, job };
        self.number += 1;

        let queue = self.queues.entry(script.clone()).or_insert_with(Queue::new);
        queue.bytes += bytes;
        match subject {
            Subject::Members => queue.member_runs.push_back(run),
            Subject::Other => queue.other_runs.push_back(run),
            Subject::Values => queue.value_runs.push_back(run),
        }

        queue.drop_excess()
    }

    /// Removes the next run and marks it as started. Returns `None` while the others wait for a run.
    pub(super) fn next(&mut self) -> Option<(Arc<str>, J)> {
        if self.blocking.is_some() {
            return None;
        }

        let ready = self.queues.iter_mut().filter(|(_, queue)| !queue.is_running && !queue.is_empty());
        let (script, queue) = ready.min_by_key(|(_, queue)| queue.oldest_number())?;
        let job = queue.take_oldest()?;

        queue.is_running = true;
        self.blocking = Some(script.clone());
        Some((script.clone(), job))
    }

    /// Whether the other scripts wait for a run.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocking.is_some()
    }

    /// Lets the other scripts continue. Returns the script that they have waited for.
    pub(super) fn unblock(&mut self) -> Option<Arc<str>> {
        self.blocking.take()
    }

    /// Marks the run of a script as ended.
    pub(super) fn finish(&mut self, script: &Arc<str>) {
        if let Some(queue) = self.queues.get_mut(script) {
            queue.is_running = false;
        }
        self.queues.retain(|_, queue| queue.is_running || !queue.is_empty());

        if self.blocking.as_ref() == Some(script) {
            self.blocking = None;
        }
    }

    /// The number of queued runs.
    pub(super) fn waiting(&self) -> usize {
        self.queues.values().map(Queue::len).sum()
    }
}

impl<J> Queue<J> {
    fn new() -> Self {
        Self {
            member_runs: VecDeque::new(),
            other_runs: VecDeque::new(),
            value_runs: VecDeque::new(),
            bytes: 0,
            is_running: false,
        }
    }

    fn len(&self) -> usize {
        self.droppable() + self.value_runs.len()
    }

    fn droppable(&self) -> usize {
        self.member_runs.len() + self.other_runs.len()
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn oldest_number(&self) -> Option<u64> {
        let first_runs = [self.member_runs.front(), self.other_runs.front(), self.value_runs.front()];
        first_runs.into_iter().flatten().map(|run| run.number).min()
    }

    fn take_oldest(&mut self) -> Option<J> {
        let oldest = self.oldest_number()?;
        let all = [&mut self.member_runs, &mut self.other_runs, &mut self.value_runs];
        let runs = all.into_iter().find(|runs| runs.front().is_some_and(|run| run.number == oldest))?;

        let run = runs.pop_front()?;
        self.bytes -= run.bytes;
        Some(run.job)
    }

    /// Drops runs until the others fit into [`QUEUE_SIZE_MAX`]. Returns the number of dropped runs.
    fn drop_excess(&mut self) -> u64 {
        let mut dropped = 0;

        // A single run may exceed the limit, or it could never start.
        while self.bytes > QUEUE_SIZE_MAX && self.droppable() > 1 {
            let runs = if self.other_runs.is_empty() { &mut self.member_runs } else { &mut self.other_runs };
            let Some(run) = runs.pop_front() else { break };
            self.bytes -= run.bytes;
            dropped += 1;
        }
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A scheduler with these runs. Runs with an even number are for member events.
    fn scheduler_with(runs: &[(&str, u32)]) -> Scheduler<u32> {
        let mut scheduler = Scheduler::new();
        for &(script, job) in runs {
            let subject = if job % 2 == 0 { Subject::Members } else { Subject::Other };
            assert_eq!(scheduler.enqueue(&script.into(), subject, 1, job), 0);
        }
        scheduler
    }

    #[test]
    fn full_queue_keeps_the_run_for_values() {
        let (mut scheduler, script) = (Scheduler::new(), "a".into());
        scheduler.enqueue(&script, Subject::Values, 0, 1);
        assert_eq!(scheduler.enqueue(&script, Subject::Other, QUEUE_SIZE_MAX + 1, 2), 0);
        assert_eq!(scheduler.enqueue(&script, Subject::Members, QUEUE_SIZE_MAX, 3), 1);

        assert_eq!(next(&mut scheduler), Some(("a".into(), 1)));
        scheduler.finish(&script);
        assert_eq!(next(&mut scheduler), Some(("a".into(), 3)));
    }

    fn next(scheduler: &mut Scheduler<u32>) -> Option<(String, u32)> {
        scheduler.next().map(|(script, job)| (script.to_string(), job))
    }

    fn run(script: &str, job: u32) -> Option<(String, u32)> {
        Some((script.to_owned(), job))
    }

    #[test]
    fn runs_start_one_at_a_time_in_the_requested_order() {
        let mut scheduler = scheduler_with(&[("b", 1), ("a", 2), ("b", 3), ("a", 4)]);
        for (script, job) in [("b", 1), ("a", 2), ("b", 3), ("a", 4)] {
            assert_eq!(next(&mut scheduler), run(script, job));
            assert_eq!(next(&mut scheduler), None, "the others wait");
            scheduler.finish(&script.into());
        }
        assert_eq!((next(&mut scheduler), scheduler.queues.len()), (None, 0), "empty queues are removed");
    }

    #[test]
    fn hung_script_blocks_only_its_own_runs_after_patience_expires() {
        let mut scheduler = scheduler_with(&[("hang", 1), ("hang", 2), ("a", 3), ("b", 4), ("a", 5)]);
        assert_eq!(next(&mut scheduler), run("hang", 1));
        assert_eq!(scheduler.unblock().as_deref(), Some("hang"));
        assert_eq!(next(&mut scheduler), run("a", 3));
        assert_eq!(next(&mut scheduler), None, "the others wait for a");
        scheduler.finish(&"hang".into());
        assert_eq!(next(&mut scheduler), None, "they still wait for a");
        scheduler.finish(&"a".into());
        assert_eq!(next(&mut scheduler), run("hang", 2), "the oldest first");
        scheduler.finish(&"hang".into());
        assert_eq!(next(&mut scheduler), run("b", 4));
        scheduler.finish(&"b".into());
        assert_eq!(next(&mut scheduler), run("a", 5));
        assert_eq!(scheduler.waiting(), 0);
    }

    #[test]
    fn without_patience_scripts_run_in_parallel_and_each_in_order() {
        let mut scheduler = scheduler_with(&[("a", 1), ("b", 2), ("a", 3), ("c", 4)]);
        let mut begun = Vec::new();
        while let Some(begins) = next(&mut scheduler) {
            scheduler.unblock();
            begun.push(begins.1);
        }
        assert_eq!(begun, [1, 2, 4]);
        scheduler.finish(&"a".into());
        assert_eq!(next(&mut scheduler), run("a", 3));
    }

    #[test]
    fn full_queue_drops_its_oldest_run_and_no_run_of_other_scripts() {
        let (slow, fast): (Arc<str>, Arc<str>) = ("slow".into(), "fast".into());
        let mut scheduler = Scheduler::new();
        let admitted = scheduler.enqueue(&slow, Subject::Other, 2 * QUEUE_SIZE_MAX, 0);
        assert_eq!(admitted, 0, "a single run is always admitted");
        assert_eq!(next(&mut scheduler), run("slow", 0));
        assert_eq!(scheduler.enqueue(&fast, Subject::Other, QUEUE_SIZE_MAX, 7), 0);
        let quarter = QUEUE_SIZE_MAX / 4;
        for job in 1..=4 {
            assert_eq!(scheduler.enqueue(&slow, Subject::Other, quarter, job), 0);
        }
        assert_eq!(scheduler.enqueue(&slow, Subject::Other, quarter, 5), 1);
        assert_eq!(scheduler.enqueue(&slow, Subject::Other, 2 * quarter, 6), 2);
        assert_eq!(all(&mut scheduler, &[&slow, &fast]), [7, 4, 5, 6]);
    }

    #[test]
    fn flood_of_user_events_drops_no_member_event() {
        let script: Arc<str> = "script".into();
        let mut scheduler = Scheduler::new();
        let quarter = QUEUE_SIZE_MAX / 4;
        scheduler.enqueue(&script, Subject::Other, quarter, 0);
        (1..=2).for_each(|job| _ = scheduler.enqueue(&script, Subject::Members, quarter, job));
        (3..=9).for_each(|job| _ = scheduler.enqueue(&script, Subject::Other, quarter, job));
        (10..=11).for_each(|job| _ = scheduler.enqueue(&script, Subject::Members, quarter, job));
        assert_eq!(scheduler.enqueue(&script, Subject::Other, quarter, 12), 1, "only member events are left");
        assert_eq!(scheduler.enqueue(&script, Subject::Members, quarter, 13), 1);
        assert_eq!(all(&mut scheduler, &[&script]), [2, 10, 11, 13]);
    }

    /// Runs all queued jobs, and returns them in their order.
    fn all(scheduler: &mut Scheduler<u32>, scripts: &[&Arc<str>]) -> Vec<u32> {
        let mut runs = Vec::new();
        while scheduler.waiting() > 0 {
            scripts.iter().for_each(|script| scheduler.finish(script));
            runs.extend(scheduler.next().map(|(_, job)| job));
        }
        runs
    }
}
