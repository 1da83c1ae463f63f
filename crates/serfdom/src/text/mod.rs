//! The reader of text from files and environment variables, which the library, the agent and the commands share.
//!
//! It removes what editors, shells and web pages add to a text: byte order marks, other encodings than UTF-8, spaces
//! and quotes. It also escapes text for output.

mod encoding;
#[cfg(any(feature = "config", feature = "trust"))]
pub mod json;
#[cfg(feature = "config")]
pub mod members;
pub mod variable;

#[doc(inline)]
pub use serfdom_proto::text::{logged_name, printable, quote};

pub use self::encoding::{Decoded, Encoding, decode};
pub use crate::error_text::with_causes;

/// Opening quotes with their closing ones.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’'), ('„', '“')];

/// Returns the candidate that is most similar to a misspelt word, if any is similar enough.
#[cfg(feature = "config")]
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

/// Whether a character shows nothing, and is not the ordinary space.
pub fn is_invisible(character: char) -> bool {
    let has_no_width =
        matches!(character, '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}');
    has_no_width || character.is_control() || character.is_whitespace() && character != ' '
}

/// Whether a character is a space or invisible.
pub fn is_blank(character: char) -> bool {
    character == ' ' || is_invisible(character)
}

/// Removes spaces and invisible characters from both ends.
pub fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Removes spaces, invisible characters and one pair of quotes from both ends.
///
/// The quotes stay if another one is between them, as in `"a","b"`, unless they enclose JSON.
pub fn clean(text: &str) -> &str {
    let text = trim(text);
    for (open, close) in QUOTES {
        let Some(inner) = text.strip_prefix(open).and_then(|rest| rest.strip_suffix(close)) else { continue };
        if !inner.contains(close) || variable::is_json(inner) {
            return trim(inner);
        }
    }
    text
}

/// Whether the text of a key of version 0.1 is used exactly as written, because a space can be part of it.
#[deprecated(since = "0.2.0", note = "`Settings` cleans the texts that it is given")]
pub fn is_verbatim(key: &str) -> bool {
    let is_name = matches!(key, "node_name" | "role" | "tags" | "discover" | "gossip.label");
    is_name || matches!(key, "rpc_auth" | "tags_file" | "keyring_file" | "snapshot_path" | "data_dir")
}

/// The text of a key in a file or flag, cleaned unless it [`is_verbatim`].
///
/// A blank text stays invalid. As an empty one, it would leave the default, such as no encryption.
#[deprecated(since = "0.2.0", note = "`Settings` cleans the texts that it is given")]
#[expect(deprecated)]
pub fn setting<'a>(key: &str, text: &'a str) -> &'a str {
    let cleaned = clean(text);
    if is_verbatim(key) || cleaned.is_empty() { text } else { cleaned }
}

/// Why a file does not contain a key or token. The message continues a sentence about the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecretError {
    /// The file has only spaces and quotes.
    #[error("is empty")]
    Empty,
    /// The characters of the secret would be a guess.
    #[error("is not UTF-8")]
    NotUtf8,
}

/// The key or token in a file that contains nothing else.
///
/// # Errors
/// The content is empty, or is not ASCII and has an unknown encoding.
pub fn secret(content: &[u8]) -> Result<String, SecretError> {
    let Decoded { text, encoding } = decode(content);
    match clean(&text) {
        "" => Err(SecretError::Empty),
        secret if encoding == Encoding::Windows1252 && !secret.is_ascii() => Err(SecretError::NotUtf8),
        secret => Ok(secret.to_owned()),
    }
}

/// PEM data without indentation and comments. Line breaks may be written as `\n`, because many stores of secrets hold one line.
pub fn pem(content: &[u8]) -> String {
    let text = clean(&decode(content).text).replace("\\r", "").replace("\\n", "\n");

    let mut data = String::new();
    for line in text.split(['\r', '\n']).filter(|line| !trim(line).starts_with('#')) {
        // A parser finds a marker only at the start of a line. In concatenated files, it can follow another one.
        let line = line.replace("-----BEGIN ", "\n-----BEGIN ").replace("-----END ", "\n-----END ");
        for part in line.lines().map(trim).filter(|part| !part.is_empty()) {
            data.extend([part, "\n"]);
        }
    }
    data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pair_of_quotes_and_the_spaces_around_it_are_removed() {
        for (text, cleaned) in [
            ("\u{feff} a b\u{a0}\r\n", "a b"),
            ("\"a\" \r", "a"),
            ("' a '", "a"),
            ("“a”", "a"),
            ("'\"a\"'", "\"a\""),
            (r#""["a","b"]""#, r#"["a","b"]"#),
            (r#""a","b""#, r#""a","b""#),
            ("\"a'", "\"a'"),
            ("\"", "\""),
        ] {
            assert_eq!(clean(text), cleaned, "{text:?}");
        }
    }

    #[test]
    fn characters_of_a_secret_are_not_guessed() {
        assert_eq!(secret("geheim-ü\n".as_bytes()).as_deref(), Ok("geheim-ü"));
        assert_eq!(secret(b"geheim\xa0\r\n").as_deref(), Ok("geheim"));
        assert_eq!(secret(b"geheim-\xfc"), Err(SecretError::NotUtf8));
        assert_eq!(secret(b"\"\" \r\n"), Err(SecretError::Empty));
    }
}
