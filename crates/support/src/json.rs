//! Writes JSON with the escapes of Go's `encoding/json`, so that files and output equal those of HashiCorp's
//! Serf.

use serde::Serialize;

/// Formats the value as indented JSON, with two spaces per level and without a final newline.
///
/// # Panics
///
/// Panics if the value cannot be serialized as JSON, such as a map whose keys are lists.
pub fn to_string_pretty(value: &impl Serialize) -> String {
    escape(serde_json::to_string_pretty(value))
}

/// Formats the value as JSON on a single line, without a final newline.
///
/// # Panics
///
/// Panics if the value cannot be serialized as JSON, such as a map whose keys are lists.
pub fn to_string_line(value: &impl Serialize) -> String {
    escape(serde_json::to_string(value))
}

/// Escapes the characters that Go escapes. JSON has them only inside strings.
fn escape(json: serde_json::Result<String>) -> String {
    let mut json = json.expect("maps with string keys always serialize into memory");
    for character in ['<', '>', '&', '\u{2028}', '\u{2029}', '\u{fffd}'] {
        if json.contains(character) {
            json = json.replace(character, &format!("\\u{:04x}", u32::from(character)));
        }
    }
    json
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn writer_escapes_the_same_characters_as_go() {
        let mut map = BTreeMap::from([("k", "a<b>&\u{2028}\u{fffd}\"\\\n\u{1}\u{e9}\\<")]);
        assert_eq!(
            to_string_pretty(&map),
            "{\n  \"k\": \"a\\u003cb\\u003e\\u0026\\u2028\\ufffd\\\"\\\\\\n\\u0001\u{e9}\\\\\\u003c\"\n}"
        );
        map.clear();
        assert_eq!(to_string_pretty(&map), "{}");
        assert_eq!(to_string_pretty(&["x", "y"]), "[\n  \"x\",\n  \"y\"\n]");
        assert_eq!(to_string_line(&["x", "y"]), r#"["x","y"]"#);
        assert_eq!(to_string_pretty(&None::<()>), "null");
    }
}
