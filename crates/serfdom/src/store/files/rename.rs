//! Renames a file that another program may hold for a moment, such as a virus scanner or a client of a share.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

/// The pauses before the further attempts, in milliseconds.
const PAUSES: [u64; 5] = [1, 10, 40, 100, 200];
/// `ERROR_SHARING_VIOLATION` of Windows.
const SHARING_VIOLATION: i32 = 32;

/// Renames a file atomically, replacing an existing one. A denied attempt is repeated for a third of a second.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    repeat_while_denied(|| fs::rename(from, to), thread::sleep)
}

fn repeat_while_denied(
    mut attempt: impl FnMut() -> io::Result<()>,
    mut sleep: impl FnMut(Duration),
) -> io::Result<()> {
    for pause in PAUSES {
        match attempt() {
            Err(error) if is_denied(&error) => sleep(Duration::from_millis(pause)),
            result => return result,
        }
    }
    attempt()
}

fn is_denied(error: &io::Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied
        || (cfg!(windows) && error.raw_os_error() == Some(SHARING_VIOLATION))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_denied_rename_is_repeated() {
        for (kind, failures, expected) in [
            (ErrorKind::PermissionDenied, 2, (true, 3)),
            (ErrorKind::PermissionDenied, 99, (false, 6)),
            (ErrorKind::ResourceBusy, 2, (false, 1)),
        ] {
            let mut attempts = 0;
            let attempt = || {
                attempts += 1;
                if attempts > failures { Ok(()) } else { Err(io::Error::from(kind)) }
            };

            let result = repeat_while_denied(attempt, drop);

            assert_eq!((result.is_ok(), attempts), expected, "{kind}");
        }
    }
}
