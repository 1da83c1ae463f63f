//! Standard output of commands, and escaping of text from other nodes.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};

use serde::Serialize;
use serfdom::text::printable;
pub(crate) use serfdom_discovery::names::first_of;
use serfdom_support::json::{to_string_line, to_string_pretty};

use crate::flags::Flag;

/// Selects [`Output::is_json`].
pub(crate) const FORMAT: Flag =
    Flag::text("format", "FORMAT").or("text").help("Print the result as text or json.");

/// Standard output of a command.
#[derive(Default)]
pub(crate) struct Output {
    /// Whether `-format=json` is set.
    pub(crate) is_json: bool,
    /// If not, scripts expect the format of HashiCorp's Serf.
    pub(crate) is_terminal: bool,
    pub(crate) colours: bool,
    /// Whether the screen can be cleared.
    pub(crate) clears: bool,
    /// After a failed write, further output is dropped. Commands that only print then end.
    pub(crate) error: Option<io::Error>,
}

impl Output {
    pub(crate) fn stdout() -> Self {
        if io::stdout().is_terminal() { Self::terminal(std::env::var_os) } else { Self::default() }
    }

    /// `NO_COLOR` disables colours (<https://no-color.org>). A missing or dumb `TERM` also disables clearing.
    fn terminal(variable: impl Fn(&'static str) -> Option<OsString>) -> Self {
        let clears = variable("TERM").is_some_and(|kind| kind != "dumb" && !kind.is_empty());
        let colours = clears && variable("NO_COLOR").is_none_or(|value| value.is_empty());
        Self { is_terminal: true, colours, clears, ..Self::default() }
    }

    /// Prints text without a line break, and flushes it.
    pub(crate) fn text(&mut self, text: impl AsRef<[u8]>) {
        if self.error.is_none() {
            self.error = io::stdout().write_all(text.as_ref()).and_then(|()| io::stdout().flush()).err();
        }
    }

    /// Prints a line and flushes it.
    pub(crate) fn line(&mut self, text: impl AsRef<[u8]>) {
        self.text([text.as_ref(), b"\n"].concat());
    }

    /// Prints a line that JSON output does not have.
    pub(crate) fn line_unless_json(&mut self, text: impl AsRef<[u8]>) {
        if !self.is_json {
            self.line(text);
        }
    }

    /// Prints a result in the selected format.
    pub(crate) fn report(&mut self, text: impl AsRef<[u8]>, document: &impl Serialize) {
        if self.is_json { self.json(to_string_pretty(document)) } else { self.line(text) }
    }

    /// Like [`report`](Self::report), for commands that print several results. Each document has one line.
    pub(crate) fn record(&mut self, text: impl AsRef<[u8]>, document: &impl Serialize) {
        if self.is_json { self.json(to_string_line(document)) } else { self.line(text) }
    }

    /// Prints a JSON document, whatever the selected format.
    pub(crate) fn json(&mut self, document: String) {
        self.line(if self.is_terminal { printable_json(&document) } else { document });
    }

    /// Escapes text from other nodes for a terminal. Programs receive it unchanged.
    pub(crate) fn escape(&self, text: impl AsRef<[u8]>) -> Vec<u8> {
        if self.is_terminal { escape_control(text).into_bytes() } else { text.as_ref().to_vec() }
    }

    /// For text with several lines and columns. Line breaks and tabs are never escaped.
    pub(crate) fn escape_block(&self, text: &[u8]) -> Vec<u8> {
        let pieces = text.chunk_by(|a, b| !b"\n\t".contains(a) && !b"\n\t".contains(b));
        pieces
            .flat_map(|it| if matches!(it, b"\n" | b"\t") { it.to_vec() } else { self.escape(it) })
            .collect()
    }

    /// Puts a name between two texts. Its control characters are always escaped, so that it stays on one line.
    pub(crate) fn with_name(&self, before: &str, name: impl AsRef<[u8]>, after: &str) -> Vec<u8> {
        [before.as_bytes(), &one_line(&self.escape(name)), after.as_bytes()].concat()
    }
}

pub(crate) fn error_line(text: &str) {
    // An error here cannot be reported anywhere.
    let _ = io::stderr().write_all(format!("{text}\n").as_bytes());
}

/// A line for the log of a command that runs until interrupted.
pub(crate) fn with_time(text: &str) -> String {
    format!("{} {text}", chrono::Local::now().format("%Y/%m/%d %H:%M:%S"))
}

pub(crate) fn log_error(text: &str) {
    error_line(&with_time(text));
}

/// Prints a note if standard error is a terminal. Scripts may compare standard error, so they get none.
pub(crate) fn note(text: &str) {
    if io::stderr().is_terminal() {
        error_line(&format!("Note: {text}"));
    }
}

/// Prints a warning to standard error, also for a script.
pub(crate) fn warn(text: &str) {
    error_line(&format!("Warning: {}.", escape_control(text)));
}

/// Prints what the command waits for, if standard error is a terminal.
pub(crate) fn progress(text: &str) {
    if io::stderr().is_terminal() {
        error_line(&escape_control(text));
    }
}

/// Call this before you print a secret. If standard output is an empty file, other users lose their access to it. A file
/// with other content may need its readers, so that only gets a warning.
pub(crate) fn protect_secret_output() {
    if restrict_stdout().unwrap_or(false) {
        warn("this secret goes to a world-readable file. Run `chmod o=` on that file");
    }
}

/// Returns whether the file needs a warning.
#[cfg(unix)]
fn restrict_stdout() -> io::Result<bool> {
    use std::fs::{File, Permissions};
    use std::os::fd::AsFd;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    const OTHERS: u32 = 0o007;
    const OTHERS_READ: u32 = 0o004;

    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let stdout = file.metadata()?;
    if !stdout.is_file() || stdout.mode() & OTHERS == 0 {
        return Ok(false);
    }

    // The group keeps its access, because that is how an agent's user gets to read a secret.
    let restricted = Permissions::from_mode(stdout.mode() & !OTHERS);
    if stdout.len() == 0 && file.set_permissions(restricted).is_ok() {
        return Ok(false);
    }

    // After `> FILE 2>&1`, the warning would end up in the file and corrupt the secret.
    let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?).metadata()?;
    let is_same_file = (stdout.dev(), stdout.ino()) == (stderr.dev(), stderr.ino());
    Ok(stdout.mode() & OTHERS_READ != 0 && !is_same_file)
}

/// Other systems have no file modes.
#[cfg(not(unix))]
fn restrict_stdout() -> io::Result<bool> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Joins names for a sentence, as in `put, delete and import`.
pub(crate) fn listed(names: &[&str]) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

/// Escapes control and other invisible characters, so that a terminal can show text from other nodes.
pub(crate) fn escape_control(text: impl AsRef<[u8]>) -> String {
    printable(&String::from_utf8_lossy(text.as_ref()))
}

/// Escapes control characters in text from other nodes, so that a name cannot add a line to the output. All
/// other bytes stay unchanged.
pub(crate) fn one_line(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len() + 16);
    for chunk in bytes.utf8_chunks() {
        for piece in chunk.valid().split_inclusive(char::is_control) {
            let plain = piece.trim_end_matches(char::is_control);
            out.extend_from_slice(plain.as_bytes());
            out.extend_from_slice(printable(&piece[plain.len()..]).as_bytes());
        }
        out.extend_from_slice(chunk.invalid());
    }
    out
}

/// Escapes the characters that JSON allows in strings, but a terminal interprets. The document keeps its meaning.
fn printable_json(document: &str) -> String {
    document.replace('\x7f', r"\u007f").lines().map(printable).collect::<Vec<_>>().join("\n")
}

/// Without leading and trailing whitespace.
pub(crate) fn trimmed(text: &[u8]) -> &[u8] {
    str::from_utf8(text).map_or_else(|_| text.trim_ascii(), |text| text.trim().as_bytes())
}

/// A number with its noun, such as `1 peer` or `2 peers`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_color_and_dumb_terminals_disable_colours() {
        for (variables, colours, clears) in [
            (&[("TERM", "xterm")][..], true, true),
            (&[("TERM", "xterm"), ("NO_COLOR", "")], true, true),
            (&[("TERM", "xterm"), ("NO_COLOR", "1")], false, true),
            (&[("TERM", "dumb")], false, false),
            (&[("TERM", "")], false, false),
            (&[], false, false),
        ] {
            let value = |name: &str| {
                variables.iter().find(|(known, _)| *known == name).map(|(_, value)| OsString::from(value))
            };
            let out = Output::terminal(value);
            assert_eq!((out.colours, out.clears), (colours, clears), "{variables:?}");
        }
    }

    #[test]
    fn control_characters_in_names_are_escaped() {
        for name in [&b"web-1"[..], b"", b"\xff\xfe|a b\\n", "\u{e9}\u{202e}\u{1f600}".as_bytes()] {
            assert_eq!(Output::default().with_name("", name, ""), name);
        }
        let name = "a\r\n\tb\u{1b}\u{85}\u{e9}".as_bytes();
        assert_eq!(
            Output::default().with_name("", [name, b"\xff\0"].concat(), ""),
            b"a\\r\\n\\tb\\x1b\\u0085\xc3\xa9\xff\\x00"
        );
        assert_eq!(Output::terminal(|_| None).with_name("", b"a\n\xff", ""), "a\\n\u{fffd}".as_bytes());
    }

    #[test]
    fn json_for_terminals_has_no_control_characters_and_the_same_meaning() {
        let name = "\u{1b}\u{7f}\u{9b}\u{202e}\n\u{e9}";
        let text = printable_json(&to_string_pretty(&[name]));
        assert_eq!(text, "[\n  \"\\u001b\\u007f\\u009b\\u202e\\n\u{e9}\"\n]");
        assert_eq!(serde_json::from_str::<Vec<String>>(&text).expect("JSON"), [name]);
    }

    #[test]
    fn text_is_escaped_for_terminals_only() {
        assert_eq!(Output::default().escape(b"a\x1b[1m\xff"), b"a\x1b[1m\xff");
        assert_eq!(Output::terminal(|_| None).escape(b"a\x1b[1m\xff"), "a\\x1b[1m\u{fffd}".as_bytes());
        assert_eq!(Output::default().escape_block(b"a\x1b\n\tb\r\n"), b"a\x1b\n\tb\r\n");
        assert_eq!(Output::terminal(|_| None).escape_block(b"a\x1b\n\n\tb\r\n"), b"a\\x1b\n\n\tb\\r\n");
    }
}
