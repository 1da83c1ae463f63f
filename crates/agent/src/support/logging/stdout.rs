//! Standard output through a [`Queue`]. A stopped terminal or a pipe without a reader must not block the node.

use std::io::{self, Write};
use std::sync::LazyLock;
use std::time::Duration;

use log::Level;

use super::format::console_line;
use super::queue::Queue;

static STDOUT: LazyLock<Queue> = LazyLock::new(|| {
    Queue::to("stdout", |text| {
        let mut stdout = io::stdout();
        // There is no other output to report an error to.
        let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
        true
    })
});

/// Writes text without blocking. The console and the log both use this, so their output keeps its order.
pub(crate) fn write(text: &str) {
    let note = |n| console_line(Level::Warn, "==> ", &format!("dropped {n} lines: the reader is too slow"));
    STDOUT.write(text.to_owned(), note);
}

/// Calls `condition` directly before it writes the text, and writes it only if the result is true.
pub(crate) fn write_after(condition: impl FnOnce() -> bool + Send + 'static, text: &str) {
    STDOUT.write_after(Box::new(condition), text.to_owned());
}

/// Waits until all output so far is written, but not longer than half a second.
pub(crate) fn flush() {
    STDOUT.flush(Duration::from_millis(500));
}
