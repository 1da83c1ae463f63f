//! Shortens the errors of scripts.

const GAP: &str = "...";

/// Limits an error such as `exit status 2: OUTPUT` to `max` bytes. It keeps what precedes the first colon, and the end of
/// the rest, because that is where a script says why it has failed.
pub(crate) fn without_middle(error: &str, max: usize) -> String {
    if error.len() <= max {
        return error.to_owned();
    }

    let head = error.split_inclusive(": ").next().filter(|head| head.len() <= max / 2).unwrap_or_default();
    let room = max.saturating_sub(head.len() + GAP.len());
    let tail = &error[error.ceil_char_boundary(error.len() - room)..];

    let mut kept = format!("{head}{GAP}{tail}");
    kept.truncate(kept.floor_char_boundary(max));
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_error_keeps_its_status_and_its_end() {
        let error = format!("exit status 2: {}: refused", "é".repeat(100));
        assert_eq!(without_middle(&error, 32), "exit status 2: ...éé: refused");
        assert_eq!(without_middle(&error, 12), "...: refused");
        assert_eq!(without_middle(&error, error.len()), error);
        assert!((0..error.len()).all(|max| without_middle(&error, max).len() <= max));
    }
}
