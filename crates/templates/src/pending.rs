//! Records that a target has been updated, but its `then` command has not succeeded yet. A small file marks that.
//! Without it, a restarted agent would find the target up to date, and never run the command. All functions block.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serfdom::files::create_private;
use serfdom_support::files::{self, FileError, directory_of};
use serfdom_support::platform::files::is_own;
use xxhash_rust::xxh3::xxh3_64;

use crate::paths::{is_special, resolve, spare_directories};

/// The pending targets for which no directory has accepted a marker.
static UNMARKED: Mutex<BTreeMap<PathBuf, Marker>> = Mutex::new(BTreeMap::new());

/// The content of a marker. It only counts if it equals [`Self::timed_out`], and is otherwise empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Marker(Vec<u8>);

impl Marker {
    /// Says that this command has run for the current file, and was killed at this limit.
    pub(crate) fn timed_out(command: &str, limit: Duration) -> Self {
        Self(format!("command {:016x} timed out after {limit:?}\n", xxh3_64(command.as_bytes())).into())
    }
}

/// `None` unless the target is pending.
pub(crate) fn pending(target: &Path) -> Option<Marker> {
    let target = canonical(target);
    let in_memory = unmarked().get(&target).cloned();
    in_memory.or_else(|| {
        let marker = existing_markers(&target).pop()?;
        // Reading a pipe would block.
        let content = marker.is_file().then(|| files::read(&marker).ok()).flatten();
        Some(Marker(content.unwrap_or_default()))
    })
}

pub(crate) fn set_pending(target: &Path, content: &Marker) {
    if pending(target).as_ref() == Some(content) {
        return;
    }
    let _ = clear_pending(target);

    let target = canonical(target);
    let mut markers = marker_beside(&target).into_iter().chain(spare_markers(&target));
    if !markers.any(|marker| create_private(&marker).and_then(|mut file| file.write_all(&content.0)).is_ok())
    {
        unmarked().insert(target, content.clone());
    }
}

pub(crate) fn clear_pending(target: &Path) -> Result<(), FileError> {
    let target = canonical(target);
    unmarked().remove(&target);

    for marker in existing_markers(&target) {
        fs::remove_file(&marker).map_err(FileError::of("remove", &marker))?;
    }
    Ok(())
}

fn unmarked() -> MutexGuard<'static, BTreeMap<PathBuf, Marker>> {
    UNMARKED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One path for all spellings of a target, whether it exists or not.
fn canonical(target: &Path) -> PathBuf {
    let target = resolve(target).unwrap_or_else(|_| target.to_owned());
    match (directory_of(&target).canonicalize(), target.file_name()) {
        (Ok(directory), Some(name)) if !is_special(&target) => directory.join(name),
        _ => target,
    }
}

fn existing_markers(target: &Path) -> Vec<PathBuf> {
    let beside = marker_beside(target).filter(|marker| marker.symlink_metadata().is_ok());
    // Other users can create files in the temporary directory.
    let spare = spare_markers(target).filter(|marker| marker.symlink_metadata().is_ok_and(|it| is_own(&it)));
    beside.into_iter().chain(spare).collect()
}

/// The leading dot hides the marker from patterns such as `include conf.d/*`.
fn marker_beside(target: &Path) -> Option<PathBuf> {
    if is_special(target) {
        return None;
    }
    Some(target.with_file_name(format!(".{}.serf-pending", target.file_name()?.display())))
}

fn spare_markers(target: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let name = format!(".serf-pending-{:016x}", xxh3_64(target.as_os_str().as_encoded_bytes()));
    spare_directories().map(move |directory| directory.join(&name))
}
