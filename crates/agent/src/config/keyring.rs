//! Encryption keys: their base64 form, and the keyring file.

use std::path::Path;

use serfdom::Key;
use serfdom::text::{clean, is_blank, json};

use crate::support::files::{self, FileError};

/// The characters of base64, in the order of their values.
const ALPHABET: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Decodes padded base64. As in Go, line breaks are allowed anywhere, and the error names the invalid byte.
pub fn decode_base64(text: &str) -> Result<Vec<u8>, String> {
    let mut input = text.char_indices().filter(|(_, it)| !matches!(it, '\r' | '\n')).peekable();
    let (mut bytes, mut bits, mut count) = (Vec::with_capacity(text.len()), 0_usize, 0_usize);
    while let Some(value) = input.next_if_map(|it| ALPHABET.find(it.1).ok_or(it)) {
        (bits, count) = (bits << 6 | value, (count + 1) % 4);
        // In a group of four characters, each but the first completes a byte.
        if count != 1 {
            bytes.push((bits >> (2 * ((4 - count) % 4))) as u8);
        }
    }
    // Padding may replace the third and fourth character of a group, and ends the text.
    let invalid = match (count, &input.take(3).collect::<Vec<_>>()[..]) {
        (0, []) | (2, [(_, '='), (_, '=')]) | (3, [(_, '=')]) => return Ok(bytes),
        // An incomplete group is reported at its start. As in Go, line breaks are not taken into account.
        (_, []) => text.len() - count,
        (2, [(_, '=')]) => text.len(),
        (2, [(_, '='), (_, '='), (at, _)]) | (3, [(_, '='), (at, _), ..]) => *at,
        (2, [(_, '='), (at, _), ..]) => at - 1,
        (_, [(at, _), ..]) => *at,
    };
    Err(format!("illegal base64 data at input byte {invalid}"))
}

/// The remedy for a text that is not base64, if it has one of the usual mistakes.
pub(super) fn mistake_in_key(text: &str) -> Option<&'static str> {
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
pub(crate) fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// Reads at least one key from a file, with the primary key first. The error is the text for the operator.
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
    use super::*;
    use crate::support::files::testing::Directory;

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
