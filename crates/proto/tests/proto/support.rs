//! Reads the files in `testdata/`, and decodes hex digits.

use std::path::Path;

use serde_json::Value;

/// Reads a file. The path is relative to `testdata/`.
pub(crate) fn read_file(path: &str) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(path);
    std::fs::read(&path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

/// Reads a file that contains one JSON array. The path is relative to `testdata/`.
pub(crate) fn read_entries(path: &str) -> Vec<Value> {
    let bytes = read_file(path);
    serde_json::from_slice(&bytes).unwrap_or_else(|error| panic!("{path} is not a JSON array: {error}"))
}

/// Decodes hex digits, and ignores white space. The bytes are leaked, so that borrowed structs can have the
/// `'static` lifetime.
pub(crate) fn hex(text: &str) -> &'static [u8] {
    let mut digits = Vec::new();
    for character in text.chars().filter(|character| !character.is_whitespace()) {
        let digit = character.to_digit(16).unwrap_or_else(|| panic!("{character:?} is not a hex digit"));
        digits.push(digit as u8);
    }
    assert!(digits.len().is_multiple_of(2), "odd number of hex digits");

    let bytes: Vec<u8> = digits.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect();
    bytes.leak()
}

/// Decodes a JSON string of hex digits.
pub(crate) fn text_hex(value: &Value) -> Vec<u8> {
    let text = value.as_str().unwrap_or_else(|| panic!("{value} is not a string"));
    hex(text).to_vec()
}
