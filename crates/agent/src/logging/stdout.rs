//! Standard output through a queue and a thread of its own. A stopped terminal or a pipe without a reader
//! must not block the node, because its peers would consider it failed.

use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use log::Level;

use crate::logging::console;

/// Maximum size of the queue in bytes: some thousand lines. Further lines are dropped and counted.
const QUEUE_SIZE_MAX: usize = 1 << 20;

static STDOUT: LazyLock<Queue> = LazyLock::new(|| Queue::to(io::stdout()));

/// Writes text without blocking. The console and the log both use this, so their output keeps its order.
pub(crate) fn write(text: &str) {
    STDOUT.write(text.as_bytes());
}

/// Waits until all output so far is written, but not longer than half a second.
pub(crate) fn flush() {
    STDOUT.flush(Duration::from_millis(500));
}

struct Queue {
    /// Texts to write, each with an optional channel that is closed after the write.
    texts: Sender<(Vec<u8>, Option<Sender<()>>)>,
    /// The size of the queued texts.
    size: Arc<AtomicUsize>,
    /// Number of lines that were dropped since the last queued line.
    dropped: AtomicUsize,
}

impl Queue {
    fn to(mut sink: impl Write + Send + 'static) -> Self {
        let ((texts, queued), size) = (channel(), Arc::<AtomicUsize>::default());
        let queue = Self { texts, size: size.clone(), dropped: 0.into() };
        // Without the thread all output is dropped, but the node still works.
        let _ = std::thread::Builder::new().name("stdout".to_owned()).spawn(move || {
            for (text, _written) in queued {
                // There is no other output to report an error to.
                let _ = sink.write_all(&text).and_then(|()| sink.flush());
                size.fetch_sub(text.len(), Relaxed);
            }
        });
        queue
    }

    fn write(&self, text: &[u8]) {
        if self.size.load(Relaxed) + text.len() > QUEUE_SIZE_MAX {
            self.dropped.fetch_add(1, Relaxed);
            return;
        }
        let note = match self.dropped.swap(0, Relaxed) {
            0 => String::new(),
            n => console::line(Level::Warn, "==> ", &format!("dropped {n} lines: the reader is too slow")),
        };
        self.size.fetch_add(note.len() + text.len(), Relaxed);
        let _ = self.texts.send(([note.as_bytes(), text].concat(), None));
    }

    fn flush(&self, limit: Duration) {
        let (written, closed) = channel();
        let _ = self.texts.send((Vec::new(), Some(written)));
        let _ = closed.recv_timeout(limit);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::Receiver;

    use super::*;

    /// Blocks each write until the test permits it, then passes the text to the test.
    struct Gate(Receiver<()>, Sender<Vec<u8>>);

    impl Write for Gate {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.0.recv().map_err(io::Error::other)?;
            self.1.send(text.to_vec()).map_err(io::Error::other)?;
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn full_queue_drops_and_counts_further_lines() {
        const LINE: usize = QUEUE_SIZE_MAX / 8;
        let (open, gate) = channel();
        let (sender, written) = channel();
        let queue = Queue::to(Gate(gate, sender));
        (0..20).for_each(|n| queue.write(&[n; LINE]));
        (0..8).for_each(|_| open.send(()).expect("the thread runs"));
        queue.flush(Duration::from_secs(600));
        assert_eq!(written.try_iter().map(|text| text[0]).collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5, 6, 7]);
        queue.write(b"next");
        open.send(()).expect("the thread runs");
        queue.flush(Duration::from_secs(600));
        assert_eq!(
            written.try_recv().as_deref(),
            Ok(&b"==> dropped 12 lines: the reader is too slow\nnext"[..])
        );
    }

    #[test]
    fn flush_waits_for_output_until_its_timeout() {
        let (open, gate) = channel();
        let (sender, written) = channel();
        let queue = Queue::to(Gate(gate, sender));
        queue.write(b"one\n");
        // Returns although the text cannot be written yet.
        queue.flush(Duration::from_millis(1));
        queue.write(b"two\n");
        assert!(written.try_recv().is_err());
        (0..2).for_each(|_| open.send(()).expect("the thread runs"));
        queue.flush(Duration::from_secs(600));
        assert_eq!(written.try_iter().collect::<Vec<_>>(), [b"one\n", b"two\n"]);
    }
}
