//! Helpers for text that people read: quoting, escaping, errors of the operating system, and similar words.

use std::fmt::Display;

use serfdom::proto::serf::USER_EVENT_MAX;
use serfdom::proto::swim::{LoggedName, is_interpreted};
use serfdom_client::Text;
pub use serfdom_client::os_error;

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
                _ if is_invisible(character) => out.push_str(&escaped(character)),
                _ => out.push(character),
            }
        }

        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out + "\""
}

/// Converts bytes to text. As in Go and in RPC clients, each byte of invalid UTF-8 becomes U+FFFD.
pub(crate) fn lossy(bytes: &[u8]) -> String {
    Text::from(bytes).to_string()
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

/// Formats the payload of an event or query for the log. A client can send a longer payload than the node
/// accepts, so it is cut before it is escaped.
pub(crate) fn logged_payload(payload: &[u8]) -> String {
    let len = payload.len().min(USER_EVENT_MAX);
    quote(&payload[..len])
}

/// Formats the name of a member, event or query for the log: escaped, and cut after 128 bytes.
pub fn logged_name(name: &[u8]) -> String {
    printable(&LoggedName(name).to_string())
}

fn escaped(character: char) -> String {
    match u32::from(character) {
        0x9 | 0xa | 0xd => character.escape_default().to_string(),
        code @ ..0x80 => format!("\\x{code:02x}"),
        code @ 0x10000.. => format!("\\U{code:08x}"),
        code => format!("\\u{code:04x}"),
    }
}

/// Also other blanks than the space, soft hyphens, byte order marks, and characters for private use.
fn is_invisible(character: char) -> bool {
    is_interpreted(character)
        || (character.is_whitespace() && character != ' ')
        || matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{2064}' | '\u{feff}')
        || matches!(character, '\u{e000}'..='\u{f8ff}' | '\u{fffe}' | '\u{ffff}')
}

/// Joins items with commas and a final "and".
pub(crate) fn list(items: impl IntoIterator<Item: Display>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    match items.split_last() {
        None => "none".into(),
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}

/// Returns the candidate that is most similar to a misspelt word, if any is similar enough.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let length = word.chars().count();
    // One error for every three characters, so that short words do not match everything.
    let limit = (length / 3).max(1);

    let mut nearest = None;
    let mut fewest_errors = limit + 1;
    for candidate in candidates {
        if candidate.chars().count().abs_diff(length) > limit {
            continue;
        }

        let errors = strsim::osa_distance(&word, &candidate.to_lowercase());
        if errors < fewest_errors {
            nearest = Some(candidate);
            fewest_errors = errors;
        }
    }
    nearest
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

    #[test]
    fn items_are_joined_with_commas_and_a_final_and() {
        assert_eq!(list([""; 0]), "none");
        assert_eq!(list(["lo"]), "lo");
        assert_eq!(list(["lo", "eth0", "eth1"]), "lo, eth0 and eth1");
    }

    #[test]
    fn misspelt_word_finds_similar_candidate() {
        let keys = ["bind", "node_name", "retry_join", "start_join", "tags"];
        for (word, meant) in [
            ("node_nmae", Some("node_name")),
            ("nodename", Some("node_name")),
            ("Retry-Join", Some("retry_join")),
            ("tag", Some("tags")),
            ("bnid", Some("bind")),
            ("zz", None),
            ("no_such_key", None),
        ] {
            assert_eq!(nearest(word, keys), meant, "{word}");
        }
    }
}
