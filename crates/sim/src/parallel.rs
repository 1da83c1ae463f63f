//! Runs simulations in parallel. Each one uses one thread, so its result does not depend on the number of threads.

use std::io::{IsTerminal, Write, stderr};
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Calls `work` with every index below `count`, on up to `jobs` threads, and returns the results in the order of the
/// indices. One job runs on this thread, because some platforms have no others. Shows the progress if standard error is
/// a terminal.
///
/// # Panics
///
/// If `work` panics.
pub fn par_map<T: Send>(jobs: usize, count: usize, work: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let show = |finished: usize| {
        let end = if finished == count { "\n" } else { "" };
        // Progress is optional output, so errors are ignored.
        let _ = stderr().is_terminal().then(|| write!(stderr(), "\rsimulating: {finished} of {count}{end}"));
    };
    show(0);
    let (next, finished) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let worker = || {
        let indices = std::iter::repeat_with(|| next.fetch_add(1, Relaxed)).take_while(|i| *i < count);
        let results = indices.map(|i| (i, work(i)));
        results.inspect(|_| show(finished.fetch_add(1, Relaxed) + 1)).collect::<Vec<_>>()
    };
    let mut results = std::thread::scope(|scope| {
        let others: Vec<_> = (1..jobs.min(count)).map(|_| scope.spawn(worker)).collect();
        let others =
            others.into_iter().flat_map(|thread| thread.join().unwrap_or_else(|it| resume_unwind(it)));
        worker().into_iter().chain(others).collect::<Vec<_>>()
    });
    results.sort_by_key(|(i, _)| *i);
    results.into_iter().map(|(_, result)| result).collect()
}

/// The default number of threads: the parallelism available to this process.
pub fn default_jobs() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

#[cfg(test)]
mod tests {
    #[test]
    fn results_are_in_order_with_any_number_of_threads() {
        for jobs in [0, 1, 7] {
            assert_eq!(super::par_map(jobs, 5, |i| i * i), [0, 1, 4, 9, 16]);
        }
    }
}
