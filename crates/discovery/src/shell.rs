//! The words of the command lines that messages suggest. People paste those lines, and any member can choose its name
//! and its tags, so each such word goes through this module.

use serfdom_proto::text::printable;

use crate::service::ID_MAX;

/// Quotes a word so that a POSIX shell passes it on unchanged. An ordinary word, such as `web-1`, gets no quotes.
///
/// The result has no character that a terminal interprets, and no backtick, which would end the command in a message.
/// Don't shorten it, because that could cut off its closing quote.
pub fn shell_word(word: impl AsRef<[u8]>) -> String {
    let bytes = word.as_ref();
    match str::from_utf8(bytes) {
        Ok(text) if is_plain(text) => text.to_owned(),
        Ok(text) if !text.contains('`') && printable(text) == text => {
            format!("'{}'", String::from_iter(text.chars().map(quoted)))
        }
        _ => format!("$'{}'", String::from_iter(bytes.iter().copied().map(escaped))),
    }
}

/// A name or an ID as an argument, or the placeholder if it's long, needs quotes or begins with a dash. Quotes would not
/// keep a member called `-prune` from becoming a flag.
pub fn shell_argument<'a>(text: &'a str, placeholder: &'a str) -> &'a str {
    if text.len() <= ID_MAX && is_plain(text) && !text.starts_with('-') { text } else { placeholder }
}

/// Whether a word needs no quotes. One with a leading `=` does, because zsh expands it.
fn is_plain(text: &str) -> bool {
    let is_literal = |character: char| character.is_alphanumeric() || "-_./:=,@%+".contains(character);
    !text.is_empty() && !text.starts_with('=') && text.chars().all(is_literal)
}

/// A character between single quotes. A backslash goes outside of them too, because in fish it escapes the closing quote.
fn quoted(character: char) -> String {
    match character {
        '\'' | '\\' => format!(r"'\{character}'"),
        _ => character.to_string(),
    }
}

/// A byte between `$'` and `'`.
fn escaped(byte: u8) -> String {
    match byte {
        // An older `sh` reads no escapes here, so `\'` would end the quotes.
        b'\'' | b'`' => format!(r"\x{byte:02x}"),
        // No argument can hold this byte. bash would drop the rest of the word, and so name something else.
        0 => r"\\0".to_owned(),
        _ => byte.escape_ascii().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_words_stay_as_they_are() {
        for word in ["web-1", "rack=7", "/etc/serf/a.json", "10.0.0.1:7946", "_a", "a,b@c", "Zürich"] {
            assert_eq!(shell_word(word), word);
            assert_eq!(shell_argument(word, "NAME"), word);
        }
    }

    #[test]
    fn argument_that_is_no_ordinary_word_becomes_the_placeholder() {
        let long = "a".repeat(ID_MAX + 1);
        for word in ["", "-prune", "=a", "a b", "a;b", "web-*", "a\n", long.as_str()] {
            assert_eq!(shell_argument(word, "NAME"), "NAME", "{word}");
        }
    }

    #[test]
    fn quoted_word_has_no_backtick_and_no_control_character() {
        assert_eq!(shell_word("a`b'\n\u{202e}"), r"$'a\x60b\x27\n\xe2\x80\xae'");
        assert_eq!(shell_word("a\0b"), r"$'a\\0b'");
    }

    #[test]
    fn backslash_is_never_between_plain_quotes() {
        assert_eq!(shell_word(r"a\'b"), r"'a'\\''\''b'");
    }
}
