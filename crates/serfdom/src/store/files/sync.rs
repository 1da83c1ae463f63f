//! Waits until files and their names are on the disk.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Waits until the content of a file is on the disk.
pub(crate) fn sync_file(file: &File) -> io::Result<()> {
    let result = file.sync_all();
    // There, `sync_all` is `F_FULLFSYNC`, which network file systems may lack.
    #[cfg(target_vendor = "apple")]
    if result.as_ref().is_err_and(is_unsupported) {
        return Ok(rustix::fs::fsync(file)?);
    }
    result
}

/// Waits until a file or directory is on the disk, if its file system supports that.
pub(super) fn sync_if_supported(file: &File) -> io::Result<()> {
    match sync_file(file) {
        Err(error) if is_unsupported(&error) => Ok(()),
        result => result,
    }
}

fn is_unsupported(error: &io::Error) -> bool {
    #[cfg(target_vendor = "apple")]
    {
        use rustix::io::Errno;
        if matches!(Errno::from_io_error(error), Some(Errno::NOTSUP | Errno::NOTTY)) {
            return true;
        }
    }
    matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported)
}

/// Waits until the name of a file is on the disk, so that it survives a power failure. Only Unix supports
/// this.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    if !cfg!(unix) {
        return Ok(());
    }

    match File::open(directory_of(path)) {
        Ok(directory) => sync_if_supported(&directory),
        // A writable directory may not be readable.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        Err(error) => Err(error),
    }
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use crate::testing::Directory;

    #[test]
    fn directory_that_cannot_be_opened_is_not_synced() {
        let directory = Directory::new();

        sync_directory(&directory.path().join("file")).unwrap();
        assert!(sync_directory(&directory.path().join("missing/file")).is_err());
    }
}
