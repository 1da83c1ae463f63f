//! JSON as people write it: invitations, and the files of the configuration.

use serde_json::Value;
use serfdom::text::decode;
use serfdom::text::json::{describe, without_comments};

/// Input: a file in any encoding. Removing its comments moves nothing else, and leaves valid JSON as it is.
pub fn json(bytes: &[u8]) {
    let text = decode(bytes).text;
    let plain = without_comments(&text);
    assert_eq!(plain.chars().count(), text.chars().count());
    assert!(text.chars().zip(plain.chars()).all(|(old, new)| new == old || (new == ' ' && old != '\n')));

    if serde_json::from_str::<Value>(&text).is_ok() {
        assert_eq!(plain, text);
    }
    if let Err(error) = serde_json::from_str::<Value>(&plain) {
        assert!(describe(&plain, &error).starts_with(&error.to_string()));
    }
}

pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let comments = "# ä\r\n{\"a\": \"\\\"//\", /* b\n */ \"c\": [1]} // d";
    let utf16 = "\u{feff}{\"a\": 'b',}".encode_utf16().flat_map(u16::to_le_bytes).collect();
    vec![
        ("comments".to_owned(), comments.into()),
        ("mistakes".to_owned(), "{“a”: {{ b }}, \"c\": \"C:\\d\" /*".into()),
        ("utf16".to_owned(), utf16),
    ]
}
