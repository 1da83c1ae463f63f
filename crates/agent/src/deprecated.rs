//! Released modules that are no part of an agent's interface. They get no additions.
//!
//! The functions are wrappers, because the compiler does not warn about a deprecated re-export.

#[deprecated(since = "0.2.0", note = "use `serde_json`")]
pub mod json {
    //! JSON with the escapes of Go's `encoding/json`, so that files and output equal those of HashiCorp's Serf.

    use serde::Serialize;

    /// Formats the value as indented JSON, without a final newline. Panics if it has no form in JSON.
    pub fn to_string_pretty(value: &impl Serialize) -> String {
        serfdom_support::json::to_string_pretty(value)
    }

    /// Formats the value as JSON on a single line, without a final newline. Panics if it has no form in JSON.
    pub fn to_string_line(value: &impl Serialize) -> String {
        serfdom_support::json::to_string_line(value)
    }
}

#[deprecated(since = "0.2.0", note = "`serfdom_agent::run` sets up the log and prints the banner")]
pub mod logging {
    //! The levels of the agent's log, and its startup messages.

    /// Parses a log level: `trace`, `debug`, `info`, `warn` or `err`, in any case.
    ///
    /// # Errors
    ///
    /// The text is not a level. The error is the message for the operator.
    pub fn parse_level(text: &str) -> Result<log::Level, String> {
        serfdom_support::logging::parse_level(text)
    }

    pub mod console {
        //! The messages that the agent prints besides its log.

        use std::net::SocketAddr;

        use serfdom_config::Config;

        /// Formats the message that the agent runs, with its main settings. `bind` is the actual address for gossip.
        /// `rpc_port` replaces an empty port or port 0 in `rpc_addr`.
        pub fn banner(config: &Config, bind: SocketAddr, rpc_port: Option<u16>) -> String {
            crate::process::banner::banner(config, bind, rpc_port)
        }
    }
}

#[deprecated(since = "0.2.0", note = "use `tokio::signal`")]
pub mod platform {
    //! Signals on Unix and Windows.

    pub use serfdom_support::platform::{Signal, SignalKind};
}

#[deprecated(
    since = "0.2.0",
    note = "use `serfdom_client::os_error`, `str::escape_debug` or the crate `strsim`"
)]
pub mod text {
    //! Text that people read: quoting, escaping, errors of the operating system, and similar words.

    pub use serfdom_client::os_error;

    /// Returns the bytes in double quotes. Escapes invisible characters and invalid UTF-8, as Go does.
    pub fn quote(bytes: &[u8]) -> String {
        serfdom::text::quote(bytes)
    }

    /// Escapes the characters that a terminal would interpret.
    pub fn printable(text: &str) -> String {
        serfdom::text::printable(text)
    }

    /// Formats the name of a member, event or query for the log: escaped, and cut after 128 bytes.
    pub fn logged_name(name: &[u8]) -> String {
        serfdom::text::logged_name(name)
    }

    /// Returns the candidate that is most similar to a misspelt word, if any is similar enough.
    pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
        serfdom_support::text::nearest(word, candidates)
    }
}
