//! Standard output through a [`Queue`]. A stopped terminal or a pipe without a reader must not block the node.

use std::io;
use std::io::{BufWriter, Write};
use std::sync::LazyLock;
use std::time::Duration;

use log::Level;

use super::format::console_line;
use super::queue::{Next, Queue};

/// Lines that are waiting are written together, up to this many bytes. Linux does not interleave a write of this
/// size to a pipe with the writes of other processes.
const BATCH_SIZE_MAX: usize = 4096;

static STDOUT: LazyLock<Queue> = LazyLock::new(|| {
    let mut stdout = BufWriter::with_capacity(BATCH_SIZE_MAX, io::stdout());
    Queue::to("stdout", move |text, next| {
        // There is no other output to report an error to.
        let _ = stdout.write_all(text.as_bytes());
        if next == Next::Pause {
            let _ = stdout.flush();
        }
        true
    })
});

/// Writes text without blocking. The console and the log both use this, so their output keeps its order.
pub fn write(text: &str) {
    let note = |n| console_line(Level::Warn, "==> ", &format!("dropped {n} lines: the reader is too slow"));
    STDOUT.write(text.to_owned(), note);
}

/// Calls `condition` directly before it writes the text, and writes it only if the result is true.
pub fn write_after(condition: impl FnOnce() -> bool + Send + 'static, text: &str) {
    STDOUT.write_after(Box::new(condition), text.to_owned());
}

/// Waits until all output so far is written, but not longer than half a second.
pub fn flush() {
    STDOUT.flush(Duration::from_millis(500));
}
