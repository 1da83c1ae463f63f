//! Messages on standard output besides the log. As text, they begin with an arrow. As JSON, each is an object.

use log::Level;

use crate::config::Loaded;
use crate::support::logging::{format, stdout};

/// Prints `==> text`.
pub(super) fn print(level: Level, text: impl AsRef<str>) {
    stdout::write(&format::console_line(level, "==> ", text.as_ref()));
}

/// Prints an indented line that belongs to the previous message.
pub(super) fn print_detail(text: &str) {
    stdout::write(&format::console_line(Level::Info, "    ", text));
}

/// Prints the warnings and notes about a configuration.
pub(super) fn print_warnings(loaded: &Loaded) {
    for diagnostic in &loaded.diagnostics {
        if !diagnostic.is_error() {
            print(Level::Warn, diagnostic.startup_message());
        }
    }
}
