//! Encryption keys: their base64 form, and the keyring file.

use std::path::Path;

use serfdom::Key;
use serfdom::text::{clean, is_blank, json};
use serfdom_support::files;
use serfdom_support::files::FileError;

/// The characters of base64, in the order of their values.
const ALPHABET: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// The length of a group of characters, which encodes three bytes.
const GROUP: usize = 4;

/// A character of a text, with its offset in bytes.
struct Symbol {
    offset: usize,
    character: char,
}

/// Decodes padded base64. As in Go, line breaks are allowed anywhere, and unused bits may have any value.
///
/// # Errors
///
/// The text has another character, or wrong padding. The error is that of Go, which names the invalid byte.
pub fn decode_base64(text: &str) -> Result<Vec<u8>, String> {
    // `base64ct` rejects unused bits, and its error has no offset.
    let mut values = Vec::new();
    let mut rest = Vec::new();
    for (offset, character) in text.char_indices() {
        match ALPHABET.find(character) {
            Some(value) if rest.is_empty() => values.push(value as u8),
            _ if matches!(character, '\r' | '\n') => {}
            _ if rest.len() == GROUP => break,
            _ => rest.push(Symbol { offset, character }),
        }
    }

    if let Some(offset) = invalid_offset(text, values.len() % GROUP, &rest) {
        return Err(format!("illegal base64 data at input byte {offset}"));
    }

    let mut bytes = Vec::new();
    for group in values.chunks(GROUP) {
        let mut bits = 0_u32;
        for (index, &value) in group.iter().enumerate() {
            bits |= u32::from(value) << (18 - 6 * index);
        }
        // Each character but the first completes a byte.
        bytes.extend(&bits.to_be_bytes()[1..group.len()]);
    }
    Ok(bytes)
}

/// The offset that Go reports, if the end of a text is invalid. `filled` is the number of characters in an
/// incomplete last group, and `rest` follows them. Padding may replace the third and the fourth character of
/// a group, and ends the text.
fn invalid_offset(text: &str, filled: usize, rest: &[Symbol]) -> Option<usize> {
    let Some(first) = rest.first() else {
        // An incomplete group is reported at its start. As in Go, line breaks are not taken into account.
        return if filled == 0 { None } else { Some(text.len() - filled) };
    };
    if filled < 2 || first.character != '=' {
        return Some(first.offset);
    }

    let padding = GROUP - filled;
    if padding == 2 {
        let Some(second) = rest.get(1) else { return Some(text.len()) };
        if second.character != '=' {
            return Some(second.offset - 1);
        }
    }

    rest.get(padding).map(|after_padding| after_padding.offset)
}

/// The remedy for a text that is not base64, if it has one of the usual mistakes.
pub(crate) fn mistake_in_key(text: &str) -> Option<&'static str> {
    let has_name = text.trim_end_matches('=').contains(['=', ':']);
    if has_name || text.contains(|it| it == '#' || is_blank(it)) {
        Some("write only one key, without a name, a comment or a space")
    } else if matches!(text.len(), 22 | 23 | 43) {
        Some("the key lacks an equals sign at its end")
    } else {
        None
    }
}

/// Whether the file does not exist. False if the system cannot determine that, so that no file is replaced.
pub fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// Reads at least one key from a file, with the primary key first.
///
/// # Errors
///
/// The file cannot be read, is not a JSON list of keys in base64, is empty, or has a key whose length is not
/// 16, 24 or 32 bytes. The error is the text for the operator.
pub fn load_keyring(path: &Path) -> Result<Vec<Key>, String> {
    path.metadata().map_err(|error| FileError::of("stat", path)(error).to_string())?;
    let text = files::read_text(path).map_err(|error| format!("Failed to read keyring file: {error}"))?.text;
    let texts: Option<Vec<Option<String>>> = serde_json::from_str(&text)
        .map_err(|error| format!("Failed to decode keyring file: {}", json::describe(&text, &error)))?;
    let texts = texts.into_iter().flatten().map(Option::unwrap_or_default);
    let keys: Result<Vec<_>, _> = texts.map(|text| decode_base64(clean(&text))).collect();
    let keys = keys.map_err(|error| format!("Failed to decode key from keyring: {error}"))?;
    if keys.is_empty() {
        return Err("Keyring file contains no keys".to_owned());
    }
    let keys: Result<_, _> = keys.iter().map(|key| Key::new(key)).collect();
    keys.map_err(|error| format!("Failed to restore keyring: {error}"))
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    #[test]
    fn base64_is_decoded_as_in_go() {
        for (text, result) in [
            ("", Ok(&b""[..])),
            ("YQ==", Ok(b"a")),
            ("YWI=", Ok(b"ab")),
            ("YWJj", Ok(b"abc")),
            ("YW\nJj\r\n", Ok(b"abc")),
            ("YQ=\n=", Ok(b"a")),
            // Unused bits of the last character are ignored.
            ("YR==", Ok(b"a")),
            ("!!", Err(0)),
            ("***", Err(0)),
            ("foo", Err(0)),
            ("YWJjfoo", Err(4)),
            ("abc", Err(0)),
            ("YQ", Err(0)),
            ("YQ=", Err(3)),
            ("YQ=x", Err(2)),
            ("YQ==x", Err(4)),
            ("YWI=x", Err(4)),
            ("=", Err(0)),
            ("Y=", Err(1)),
            ("YWJj-", Err(4)),
            ("YWJjY\u{e9}", Err(5)),
        ] {
            let result =
                result.map(<[u8]>::to_vec).map_err(|at| format!("illegal base64 data at input byte {at}"));
            assert_eq!(decode_base64(text), result, "{text:?}");
        }
    }

    #[test]
    fn invalid_keyring_is_rejected() {
        let directory = Directory::new();
        for (text, message) in [
            (
                "{}",
                "Failed to decode keyring file: invalid type: map, expected a sequence at line 1 column 0",
            ),
            (
                "[1]",
                "Failed to decode keyring file: invalid type: integer `1`, expected a string at line 1 column 2",
            ),
            (
                "",
                "Failed to decode keyring file: EOF while parsing a value at line 1 column 0: the file is empty",
            ),
            ("null", "Keyring file contains no keys"),
            ("[null]", "Failed to restore keyring: key size must be 16, 24 or 32 bytes"),
        ] {
            let path = directory.write("keyring", text);
            assert_eq!(load_keyring(&path).expect_err(text), message);
        }
        let missing = load_keyring(Path::new("no.keyring")).expect_err("missing");
        assert_eq!(missing, "stat no.keyring: no such file or directory");
    }
}
