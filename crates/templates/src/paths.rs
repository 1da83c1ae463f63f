//! Where a write to a target arrives, and where its auxiliary files can be. All functions block.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use serfdom::files::follow_links;
use serfdom_support::platform::files::is_stream;

/// Paths that stand for an open file of a process. Replacing that file would cut the process off.
const DESCRIPTORS: [&str; 4] = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];

/// The absolute path of the file that a write reaches. A symbolic link thus stays a link.
pub(crate) fn resolve(target: &Path) -> io::Result<PathBuf> {
    let target = std::path::absolute(target)?;
    if is_special(&target) { Ok(target) } else { follow_links(&target) }
}

/// Whether the target is a pipe, a device or an open file of a process. No file belongs beside it.
pub(crate) fn is_special(target: &Path) -> bool {
    let is_descriptor = DESCRIPTORS.iter().any(|prefix| target.starts_with(prefix));
    is_descriptor || fs::metadata(target).is_ok_and(|found| is_stream(&found))
}

/// The directories for files that cannot be created beside their target, in the order of preference.
pub(crate) fn spare_directories() -> impl Iterator<Item = PathBuf> {
    state_directory().into_iter().chain([env::temp_dir()])
}

/// The directory that systemd provides for a service. Unlike its private `/tmp`, it survives a restart.
pub(crate) fn state_directory() -> Option<PathBuf> {
    env::split_paths(&env::var_os("STATE_DIRECTORY")?).find(|path| path.is_absolute())
}
