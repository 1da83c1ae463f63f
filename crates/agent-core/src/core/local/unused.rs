//! The files that a start does not use. They are kept under another name.

use std::path::{Path, PathBuf};

use serfdom_support::text::os_error;

/// The new name of a damaged file is `NAME.damaged-N`. The node reports such files as problems of its directory.
const DAMAGED_LABEL: &str = "damaged";
pub(super) const COPIED_LABEL: &str = "copied";

/// A file whose content the agent has ignored.
pub(super) struct UnusedFile {
    path: PathBuf,
    label: &'static str,
    reason: String,
    /// Whether its intact lines are used. It then also keeps its name, until they are stored elsewhere.
    is_used_in_part: bool,
}

impl UnusedFile {
    /// `error` names the file or its kind.
    pub(super) fn damaged(path: &Path, error: &str) -> Self {
        Self { path: path.to_owned(), label: DAMAGED_LABEL, reason: error.to_owned(), is_used_in_part: false }
    }

    pub(super) fn copied(path: &Path) -> Self {
        let reason = format!("{} belongs to the node whose data directory was copied", path.display());
        Self { path: path.to_owned(), label: COPIED_LABEL, reason, is_used_in_part: false }
    }

    pub(super) fn outdated(log: &Path, document: &Path) -> Self {
        let reason =
            format!("{} contains changes to an earlier version of {}", log.display(), document.display());
        Self { path: log.to_owned(), label: "outdated", reason, is_used_in_part: false }
    }

    pub(super) fn in_part(self) -> Self {
        Self { is_used_in_part: true, ..self }
    }

    /// Renames the file, and logs that. Without the lock of the data directory it only logs: another agent may use it.
    pub(super) fn set_aside(self, has_lock: bool) {
        let Self { path, label, reason, is_used_in_part } = self;
        let loss = if is_used_in_part { "its damaged lines" } else { "the file" };
        let keep = if is_used_in_part { serfdom::files::keep_aside } else { serfdom::files::set_aside };

        let place = match has_lock.then(|| keep(&path, label)) {
            Some(Ok(kept)) => format!("kept it as {}", kept.display()),
            Some(Err(error)) => format!("cannot rename it: {}", os_error(&error)),
            None => "cannot rename it without holding the directory's lock".to_owned(),
        };
        log::warn!(target: "agent", "{reason}; starting without {loss}, and {place}");
    }
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    #[test]
    fn file_is_renamed_only_with_the_lock() {
        let directory = Directory::new();
        let path = directory.write("services.json", "");

        for has_lock in [false, true] {
            UnusedFile::damaged(&path, "it is empty").set_aside(has_lock);
            assert_eq!(path.exists(), !has_lock);
        }
    }
}
