//! Optional validation of node names. By default a name may have any bytes.

/// The longest valid name, in bytes.
const NAME_MAX: usize = 128;

/// Why a node name is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name contains a byte that is not an ASCII letter, a digit, `-` or `.`.
    #[error("Node name contains invalid characters; allowed are A-Z, a-z, 0-9, '-' and '.'")]
    Characters,
    /// The name has this length in bytes, which is more than 128.
    #[error("Node name is {0} characters. Valid length is between 1 and 128 characters")]
    Length(usize),
}

/// Validates the characters of a node name, then its length. An empty name is valid, as in HashiCorp's Serf.
pub(crate) fn validate_name(name: &[u8]) -> Result<(), NameError> {
    if !name.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.')) {
        return Err(NameError::Characters);
    }
    if name.len() > NAME_MAX { Err(NameError::Length(name.len())) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn names_are_checked_for_characters_then_length() {
        let long = "a".repeat(129);
        for (name, text) in [
            ("!BadChars&^*", "invalid characters"),
            ("with space", "invalid characters"),
            ("under_score", "invalid characters"),
            ("ünicode", "invalid characters"),
            ("new\nline", "invalid characters"),
            (long.as_str(), "Valid length is between 1 and 128"),
        ] {
            let error = validate_name(name.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(text), "{name}: {error}");
        }
    }

    #[test]
    fn letters_digits_dashes_dots_and_the_empty_name_are_valid() {
        for name in ["", "a", "Web-1.example.com", &"a".repeat(128)] {
            assert_eq!(validate_name(name.as_bytes()), Ok(()));
        }
    }
}
