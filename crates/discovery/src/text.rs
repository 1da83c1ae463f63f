//! Shortens the errors of scripts.

const GAP: &str = "...";

/// Limits an error such as `exit status 2: OUTPUT` to `max` bytes. It keeps both ends, because a monitoring plugin says
/// first why it has failed, and most other scripts say it last.
pub(crate) fn without_middle(error: &str, max: usize) -> String {
    if error.len() <= max {
        return error.to_owned();
    }
    let Some(room) = max.checked_sub(GAP.len()) else { return String::new() };

    let head = &error[..error.floor_char_boundary(room * 2 / 5)];
    let tail = &error[error.ceil_char_boundary(error.len() - (room - head.len()))..];
    format!("{head}{GAP}{tail}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_error_keeps_its_start_and_its_end() {
        let error = format!("CRITICAL {}: refused", "é".repeat(100));
        assert_eq!(without_middle(&error, 28), "CRITICAL ...ééé: refused");
        assert_eq!(without_middle(&error, error.len()), error);
        assert!((0..error.len()).all(|max| without_middle(&error, max).len() <= max));
    }
}
