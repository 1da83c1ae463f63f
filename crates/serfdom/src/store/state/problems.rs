//! What an operator should look at: a failing disk, and the files that a node has kept aside.

use std::fs;
use std::path::{Path, PathBuf};

use crate::store::failure::{DAMAGED, LastFailure};
use crate::store::files::sync::directory_of;
use crate::store::state::dropped;

/// The label of a state file that the node has not written.
pub(super) const CHANGED: &str = "changed";
/// The label of an agent's log of services that does not continue its `services.json`.
const OUTDATED: &str = "outdated";
/// Most files that are reported. More would not help a reader.
const FILES_MAX: usize = 16;

/// Lists the current problems of the files of a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Problems {
    data_dir: Option<PathBuf>,
    snapshot: Option<PathBuf>,
    failures: Vec<LastFailure>,
    /// Whether the start has locked the data directory.
    pub(crate) has_lock: bool,
}

impl Problems {
    pub(crate) fn add_data_dir(&mut self, path: &Path, failure: LastFailure) {
        self.data_dir = Some(path.to_owned());
        self.failures.push(failure);
    }

    pub(crate) fn add_snapshot(&mut self, path: &Path, failure: LastFailure) {
        self.snapshot = std::path::absolute(path).ok();
        self.failures.push(failure);
    }

    pub(crate) fn has_failure(&self) -> bool {
        self.failures.iter().any(|failure| failure.get().is_some())
    }

    /// Each text has a path and a remedy.
    pub(crate) fn list(&self) -> Vec<String> {
        let mut files = Vec::new();
        if let Some(directory) = &self.data_dir {
            files.extend(kept_files(directory, ""));
        }
        if let Some(snapshot) = &self.snapshot
            && let Some(name) = snapshot.file_name()
        {
            files.extend(kept_files(directory_of(snapshot), &format!("{}.{DAMAGED}-", name.display())));
        }
        files.sort_unstable();
        files.dedup();

        self.failures.iter().filter_map(LastFailure::get).chain(files).collect()
    }
}

/// Describes the kept files whose names begin with `prefix`.
fn kept_files(directory: &Path, prefix: &str) -> Vec<String> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };

    let described = entries.flatten().filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        if !name.starts_with(prefix) || name.contains(char::is_control) {
            return None;
        }
        Some(format!("{} {}", entry.path().display(), describe(&name)?))
    });
    described.take(FILES_MAX).collect()
}

fn describe(name: &str) -> Option<&'static str> {
    if dropped::is_file_name(name) {
        return Some(
            "has values that this node has dropped, because its cluster had deleted them or had its own: write those that \
             you still need with `serf kv put`, then delete the file",
        );
    }

    let (label, number) = name.rsplit_once('.')?.1.split_once('-')?;
    number.parse::<u64>().ok()?;
    match label {
        DAMAGED => Some("is a damaged file that was kept aside: check the disk, then delete the file"),
        CHANGED => {
            Some("was kept aside because another program has changed it: delete it if you do not need it")
        }
        OUTDATED => Some(
            "has changes that another release has not read: register what is missing, then delete the file",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_may_have_lost_content_are_reported() {
        for (name, is_reported) in [
            ("state.log.damaged-1", true),
            ("services.log.outdated-2", true),
            ("services.log", false),
            ("services.log.outdated-notes", false),
        ] {
            assert_eq!(describe(name).is_some(), is_reported, "{name}");
        }
    }
}
