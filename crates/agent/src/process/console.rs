//! Messages on standard output besides the log. As text, they begin with an arrow. As JSON, each is an object.

use std::io;
use std::io::IsTerminal;

use log::Level;
use serfdom_config::{Config, Loaded};
use serfdom_support::logging::{format, stdout};

/// Prints `==> text`.
pub(super) fn print(level: Level, text: impl AsRef<str>) {
    stdout::write(&format::console_line(level, "==> ", text.as_ref()));
}

/// Prints an indented line that belongs to the previous message.
pub(super) fn print_detail(text: &str) {
    stdout::write(&format::console_line(Level::Info, "    ", text));
}

/// Prints the name and the version of the program on a terminal. Scripts expect the lines of HashiCorp's agent.
pub(super) fn print_product(config: &Config) {
    if io::stdout().is_terminal() && !config.is_log_json {
        print(Level::Info, concat!("Serfdom ", env!("CARGO_PKG_VERSION")));
    }
}

/// Prints the warnings and notes about a configuration.
pub(super) fn print_warnings(loaded: &Loaded) {
    for diagnostic in &loaded.diagnostics {
        if !diagnostic.is_error() {
            print(Level::Warn, diagnostic.startup_message());
        }
    }
}
