//! Decides which run of a script is next. Runs start in the order in which they were queued, one at a time. If a run
//! takes too long, other scripts stop waiting for it. Further runs of the same script still wait.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of a queue in bytes: about 5,000 user events of the usual size, or the joins of 20,000
/// members. Beyond it the oldest run is dropped, user events and queries first. Other scripts lose nothing.
const QUEUE_SIZE_MAX: usize = 4 << 20;

/// One queue for each script. `J` describes a run.
pub(super) struct Scheduler<J> {
    queues: BTreeMap<Arc<str>, Queue<J>>,
    /// The script that the others wait for. Take it to let them continue.
    pub(super) blocking: Option<Arc<str>>,
    /// The number of the next queued run.
    number: u64,
}

struct Queue<J> {
    /// The runs with their sizes, in the order in which they are dropped: by `of_members`, then by number.
    runs: BTreeMap<(bool, u64), (usize, J)>,
    bytes: usize,
    is_running: bool,
}

impl<J> Scheduler<J> {
    pub(super) fn new() -> Self {
        Self { queues: BTreeMap::new(), blocking: None, number: 0 }
    }

    /// Queues a run that uses this number of bytes while it waits. `of_members`: it is for a member event.
    /// Returns the number of runs that were dropped from a full queue.
    pub(super) fn enqueue(&mut self, script: &Arc<str>, of_members: bool, bytes: usize, job: J) -> u64 {
        let empty = Queue { runs: BTreeMap::new(), bytes: 0, is_running: false };
        let queue = self.queues.entry(script.clone()).or_insert(empty);
        queue.runs.insert((of_members, self.number), (bytes, job));
        queue.bytes += bytes;
        self.number += 1;
        let mut dropped = 0;
        // A single run may exceed the limit, or it could never start.
        while queue.bytes > QUEUE_SIZE_MAX && queue.runs.len() > 1 {
            queue.bytes -= queue.runs.pop_first().map_or(0, |(_, (bytes, _))| bytes);
            dropped += 1;
        }
        dropped
    }

    /// Removes the next run and marks it as started. Returns `None` while the others wait for a run.
    pub(super) fn next(&mut self) -> Option<(Arc<str>, J)> {
        let ready = self.queues.iter_mut().filter(|(_, queue)| self.blocking.is_none() && !queue.is_running);
        let heads = ready.filter_map(|(script, queue)| {
            let first =
                |of_members| Some(*queue.runs.range((of_members, 0)..(of_members, u64::MAX)).next()?.0);
            let oldest = first(false).into_iter().chain(first(true)).min_by_key(|(_, number)| *number)?;
            Some((oldest, script, queue))
        });
        let (key, script, queue) = heads.min_by_key(|((_, number), ..)| *number)?;
        let (bytes, job) = queue.runs.remove(&key)?;
        queue.bytes -= bytes;
        queue.is_running = true;
        self.blocking = Some(script.clone());
        Some((script.clone(), job))
    }

    /// Marks the run of a script as ended.
    pub(super) fn finish(&mut self, script: &Arc<str>) {
        self.queues.entry(script.clone()).and_modify(|queue| queue.is_running = false);
        self.queues.retain(|_, queue| queue.is_running || !queue.runs.is_empty());
        self.blocking.take_if(|blocking| blocking == script);
    }

    /// The number of queued runs.
    pub(super) fn waiting(&self) -> usize {
        self.queues.values().map(|queue| queue.runs.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A scheduler with these runs. Runs with an even number are for member events.
    fn scheduler_with(runs: &[(&str, u32)]) -> Scheduler<u32> {
        let mut scheduler = Scheduler::new();
        for &(script, job) in runs {
            assert_eq!(scheduler.enqueue(&script.into(), job % 2 == 0, 1, job), 0);
        }
        scheduler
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
        assert_eq!(scheduler.blocking.take().as_deref(), Some("hang"));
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
            scheduler.blocking.take();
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
        let admitted = scheduler.enqueue(&slow, false, 2 * QUEUE_SIZE_MAX, 0);
        assert_eq!(admitted, 0, "a single run is always admitted");
        assert_eq!(next(&mut scheduler), run("slow", 0));
        assert_eq!(scheduler.enqueue(&fast, false, QUEUE_SIZE_MAX, 7), 0);
        let quarter = QUEUE_SIZE_MAX / 4;
        for job in 1..=4 {
            assert_eq!(scheduler.enqueue(&slow, false, quarter, job), 0);
        }
        assert_eq!(scheduler.enqueue(&slow, false, quarter, 5), 1);
        assert_eq!(scheduler.enqueue(&slow, false, 2 * quarter, 6), 2);
        assert_eq!(all(&mut scheduler, &[&slow, &fast]), [7, 4, 5, 6]);
    }

    #[test]
    fn flood_of_user_events_drops_no_member_event() {
        let script: Arc<str> = "script".into();
        let mut scheduler = Scheduler::new();
        let quarter = QUEUE_SIZE_MAX / 4;
        scheduler.enqueue(&script, false, quarter, 0);
        (1..=2).for_each(|job| _ = scheduler.enqueue(&script, true, quarter, job));
        (3..=9).for_each(|job| _ = scheduler.enqueue(&script, false, quarter, job));
        (10..=11).for_each(|job| _ = scheduler.enqueue(&script, true, quarter, job));
        assert_eq!(scheduler.enqueue(&script, false, quarter, 12), 1, "only member events are left");
        assert_eq!(scheduler.enqueue(&script, true, quarter, 13), 1);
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
