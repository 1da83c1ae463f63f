//! Output through a queue and a thread of its own. A slow reader must not block the node, because its peers
//! would consider it failed.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// Maximum size of the queue in bytes: some thousand lines. Further lines are dropped and counted.
const QUEUE_SIZE_MAX: usize = 1 << 20;
/// One datagram can cause many lines. Without this delay, each of them would wake the thread.
const BURST_TIME: Duration = Duration::from_millis(1);

type Condition = Box<dyn FnOnce() -> bool + Send>;

enum Task {
    /// Writes the text, unless the condition returns false.
    Write { text: String, condition: Option<Condition> },
    /// Closes the channel.
    Notify(Sender<()>),
}

/// What the thread of a queue does after a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// It passes another text at once. The sink may keep this one, and write both together.
    Text,
    /// It may wait, or rely on the output. The sink must write all texts that it has kept.
    Pause,
}

#[derive(Debug)]
pub(super) struct Queue {
    tasks: Sender<Task>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    /// The size of the queued texts.
    size: AtomicUsize,
    /// Number of lines that were dropped since the last queued line.
    dropped: AtomicUsize,
}

impl Queue {
    /// Starts a thread that passes each text to `sink`, which may block. If it returns false, the text counts
    /// as dropped.
    pub(super) fn to(name: &str, sink: impl FnMut(&str, Next) -> bool + Send + 'static) -> Self {
        let (tasks, queued) = channel();
        let counts = Arc::new(Counts::default());
        let queue = Self { tasks, counts: counts.clone() };

        // Without the thread all output is dropped, but the node still works.
        let thread = std::thread::Builder::new().name(name.to_owned());
        let _ = thread.spawn(move || run_tasks(queued, &counts, sink));
        queue
    }

    /// Queues a line, or drops it. After a loss, the result of `note` for the number of dropped lines
    /// precedes it.
    pub(super) fn write(&self, text: String, note: impl FnOnce(usize) -> String) {
        if self.counts.size.load(Relaxed) + text.len() > QUEUE_SIZE_MAX {
            self.counts.dropped.fetch_add(1, Relaxed);
            return;
        }

        let dropped = self.counts.dropped.swap(0, Relaxed);
        if dropped > 0 {
            self.push(note(dropped), None);
        }
        self.push(text, None);
    }

    /// Queues a text that is written directly after `condition` has returned true.
    pub(super) fn write_after(&self, condition: Condition, text: String) {
        self.push(text, Some(condition));
    }

    fn push(&self, text: String, condition: Option<Condition>) {
        self.counts.size.fetch_add(text.len(), Relaxed);
        let _ = self.tasks.send(Task::Write { text, condition });
    }

    /// Waits until all texts so far are written, but not longer than `limit`.
    pub(super) fn flush(&self, limit: Duration) {
        let (written, closed) = channel();
        let _ = self.tasks.send(Task::Notify(written));
        let _ = closed.recv_timeout(limit);
    }
}

/// Runs until the queue is dropped.
fn run_tasks(tasks: Receiver<Task>, counts: &Counts, mut sink: impl FnMut(&str, Next) -> bool) {
    let mut following = None;
    let mut woke_at = None;
    while let Some(task) = following.take().or_else(|| wait_for_burst(&tasks, &mut woke_at)) {
        following = tasks.try_recv().ok();
        let is_text_waiting = matches!(following, Some(Task::Write { condition: None, .. }));

        match task {
            Task::Write { text, condition } => {
                let next = if condition.is_none() && is_text_waiting { Next::Text } else { Next::Pause };
                let is_due = condition.is_none_or(|holds| holds());
                if is_due && !sink(&text, next) {
                    counts.dropped.fetch_add(1, Relaxed);
                }
                counts.size.fetch_sub(text.len(), Relaxed);
            }
            Task::Notify(written) => drop(written),
        }
    }
}

/// Waits for a task. If that closely follows the last one, it also waits a moment for more. A single line gets no such
/// delay, because it would wake the thread twice.
fn wait_for_burst(tasks: &Receiver<Task>, woke_at: &mut Option<Instant>) -> Option<Task> {
    let task = tasks.recv().ok()?;
    if woke_at.is_some_and(|at| at.elapsed() < BURST_TIME) {
        std::thread::sleep(BURST_TIME);
    }
    *woke_at = Some(Instant::now());
    Some(task)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MAX: Duration = Duration::from_secs(600);

    /// A queue that blocks each write until the test permits it, then passes the text to the test.
    fn gated() -> (Queue, Sender<()>, Receiver<String>) {
        let (open, gate) = channel();
        let (sender, written) = channel();
        (
            Queue::to("test", move |text, _| gate.recv().is_ok() && sender.send(text.to_owned()).is_ok()),
            open,
            written,
        )
    }

    fn note(count: usize) -> String {
        format!("dropped {count}")
    }

    #[test]
    fn full_queue_drops_and_counts_further_lines() {
        const LINE: usize = QUEUE_SIZE_MAX / 8;
        let (queue, open, written) = gated();
        ('a'..='t').for_each(|letter| queue.write(letter.to_string().repeat(LINE), note));
        (0..8).for_each(|_| open.send(()).expect("the thread runs"));
        queue.flush(WAIT_MAX);
        assert_eq!(written.try_iter().filter_map(|text| text.chars().next()).collect::<String>(), "abcdefgh");

        queue.write("next".into(), note);
        (0..2).for_each(|_| open.send(()).expect("the thread runs"));
        queue.flush(WAIT_MAX);
        assert_eq!(written.try_iter().collect::<Vec<_>>(), ["dropped 12", "next"]);
    }

    #[test]
    fn sink_may_keep_a_text_only_if_a_plain_text_follows() {
        let plain = |text: &str| Task::Write { text: text.into(), condition: None };
        let conditional = Task::Write { text: "c".into(), condition: Some(Box::new(|| true)) };
        let (tasks, queued) = channel();
        for task in [plain("a"), plain("b"), conditional, plain("d"), Task::Notify(channel().0), plain("e")] {
            tasks.send(task).expect("the channel is open");
        }
        drop(tasks);

        let mut seen = Vec::new();
        run_tasks(queued, &Counts::default(), |_, next| {
            seen.push(next);
            true
        });

        assert_eq!(seen, [Next::Text, Next::Pause, Next::Pause, Next::Pause, Next::Pause]);
    }

    #[test]
    fn flush_waits_for_output_until_its_timeout() {
        let (queue, open, written) = gated();
        queue.write("one".into(), note);
        // Returns although the text cannot be written yet.
        queue.flush(Duration::from_millis(1));
        queue.write_after(Box::new(|| false), "never".into());
        queue.write_after(Box::new(|| true), "two".into());
        assert!(written.try_recv().is_err());

        (0..2).for_each(|_| open.send(()).expect("the thread runs"));
        queue.flush(WAIT_MAX);
        assert_eq!(written.try_iter().collect::<Vec<_>>(), ["one", "two"]);
    }
}
