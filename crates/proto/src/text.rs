//! Formats and escapes text for logs, errors and terminals.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Display;
use core::time::Duration;

use crate::swim::{LoggedName, is_interpreted};

/// Joins items with commas and a final "and".
pub fn list(items: impl IntoIterator<Item: Display>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    match items.split_last() {
        None => "none".into(),
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}

/// Formats a duration as Go does: `300ms`, `1h15m0.5s`.
pub fn go_duration(time: Duration) -> String {
    let nanos = u64::from(time.subsec_nanos());
    let seconds = || decimal(time.as_secs() % 60 * 1_000_000_000 + nanos, 1_000_000_000);

    match (time.as_secs(), nanos) {
        (0, 0) => "0s".into(),
        (0, ..1_000) => format!("{nanos}ns"),
        (0, ..1_000_000) => format!("{}\u{b5}s", decimal(nanos, 1_000)),
        (0, _) => format!("{}ms", decimal(nanos, 1_000_000)),
        (..60, _) => format!("{}s", seconds()),
        (whole @ ..3600, _) => format!("{}m{}s", whole / 60, seconds()),
        (whole, _) => format!("{}h{}m{}s", whole / 3600, whole % 3600 / 60, seconds()),
    }
}

/// Nanoseconds in another unit, with as many decimal places as necessary.
fn decimal(nanos: u64, unit: u64) -> String {
    let places = unit.ilog10() as usize;
    let text = format!("{}.{:0places$}", nanos / unit, nanos % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

/// Returns the bytes in double quotes. Escapes invisible characters and invalid UTF-8, as Go does.
pub fn quote(bytes: &[u8]) -> String {
    let mut out = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => out.extend(['\\', character]),
                '\u{7}' => out.push_str("\\a"),
                '\u{8}' => out.push_str("\\b"),
                '\u{b}' => out.push_str("\\v"),
                '\u{c}' => out.push_str("\\f"),
                _ if is_escaped_in_quotes(character) => out.push_str(&escaped(character)),
                _ => out.push(character),
            }
        }

        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out + "\""
}

/// Escapes the characters that a terminal would interpret.
pub fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if is_interpreted(character) {
            out.push_str(&escaped(character));
        } else {
            out.push(character);
        }
    }
    out
}

/// Formats the name of a member, event or query for the log: escaped, and cut after 128 bytes.
pub fn logged_name(name: &[u8]) -> String {
    printable(&LoggedName(name).to_string())
}

/// Converts bytes to text. As in Go, each byte of invalid UTF-8 becomes U+FFFD.
pub fn lossy(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

fn escaped(character: char) -> String {
    match u32::from(character) {
        0x9 | 0xa | 0xd => character.escape_default().to_string(),
        code @ ..0x80 => format!("\\x{code:02x}"),
        code @ 0x10000.. => format!("\\U{code:08x}"),
        code => format!("\\u{code:04x}"),
    }
}

/// Besides what a terminal interprets: blanks except the space, soft hyphens, byte order marks, private use.
fn is_escaped_in_quotes(character: char) -> bool {
    is_interpreted(character)
        || (character.is_whitespace() && character != ' ')
        || matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{2064}' | '\u{feff}')
        || matches!(character, '\u{e000}'..='\u{f8ff}' | '\u{fffe}' | '\u{ffff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_escaped_in_quotes() {
        for (bytes, text) in [
            (&b""[..], r#""""#),
            (b"plain text", r#""plain text""#),
            (b"a\"b\\c\n\t\x00\x7f\x1b", r#""a\"b\\c\n\t\x00\x7f\x1b""#),
            ("\u{e9}\u{4e16}\u{1f600}".as_bytes(), "\"\u{e9}\u{4e16}\u{1f600}\""),
            ("\u{85}\u{2028}\u{feff}".as_bytes(), r#""\u0085\u2028\ufeff""#),
            (b"\xff\xfe", r#""\xff\xfe""#),
        ] {
            assert_eq!(quote(bytes), text);
        }
    }

    #[test]
    fn control_characters_are_escaped_for_a_terminal() {
        assert_eq!(printable("a\u{2028}b"), r"a\u2028b");
        assert_eq!(printable("n1\u{1b}[31m\t\u{9b}\u{202e}\u{e9} x"), r"n1\x1b[31m\t\u009b\u202eé x");
    }

    #[test]
    fn long_names_are_cut_in_the_log() {
        assert_eq!(logged_name(b"web-1\n\xff"), "web-1\\n\u{fffd}");
        assert_eq!(logged_name(&[b'n'; 128]), "n".repeat(128));
        assert_eq!(logged_name(&[b'n'; 9000]), "n".repeat(128) + "...");
    }
}
