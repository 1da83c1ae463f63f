//! Keeps a file for the operator, under a numbered name.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::create_private;
use super::rename::rename;
use super::sync::{sync_directory, sync_if_supported};

/// Renames a file to `PATH.LABEL-N`, with the first free `N` from 1. Returns the new path.
///
/// # Errors
/// The file cannot be renamed, or its directory cannot be synced.
pub fn set_aside(path: &Path, label: &str) -> io::Result<PathBuf> {
    let aside = first_free(|number| numbered(path, label, number))?;
    rename(path, &aside)?;
    sync_directory(&aside)?;
    Ok(aside)
}

/// Like [`set_aside`], but the file also keeps its name, so that it can be replaced atomically. Do not write to
/// it afterwards: both names may refer to one file.
///
/// # Errors
/// The file can neither be linked nor copied.
pub fn keep_aside(path: &Path, label: &str) -> io::Result<PathBuf> {
    let original = fs::metadata(path)?;

    // An earlier start may have failed to replace the file.
    let taken = (1..).map(|number| numbered(path, label, number));
    let mut taken = taken.map_while(|aside| Some((fs::symlink_metadata(&aside).ok()?, aside)));
    if let Some((_, aside)) = taken.find(|(found, _)| is_same_file(found, &original) == Some(true)) {
        return Ok(aside);
    }

    // A link needs no space, and reads no bad block.
    let aside = first_free(|number| numbered(path, label, number))?;
    if fs::hard_link(path, &aside).is_err() {
        if !original.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        copy(path, &aside)?;
    }
    Ok(aside)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut original = File::open(from)?;
    let mut copy = create_private(to)?;

    let result = io::copy(&mut original, &mut copy).and_then(|_| sync_if_supported(&copy));
    result.inspect_err(|_| drop(fs::remove_file(to)))
}

fn numbered(path: &Path, label: &str, number: u64) -> PathBuf {
    let mut numbered = path.to_owned();
    numbered.as_mut_os_string().push(format!(".{label}-{number}"));
    numbered
}

/// The first of the paths with the numbers from 1 that does not exist.
pub(crate) fn first_free(path_of: impl Fn(u64) -> PathBuf) -> io::Result<PathBuf> {
    let mut number = 1;
    loop {
        let path = path_of(number);
        match fs::symlink_metadata(&path) {
            Ok(_) => number += 1,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(path),
            Err(error) => return Err(error),
        }
    }
}

/// Whether both describe one file. Only Unix reports that.
pub(crate) fn is_same_file(a: &Metadata, b: &Metadata) -> Option<bool> {
    #[cfg(unix)]
    {
        Some((a.dev(), a.ino()) == (b.dev(), b.ino()))
    }
    #[cfg(not(unix))]
    {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    #[test]
    fn file_that_is_set_aside_replaces_no_earlier_one() {
        let directory = Directory::new();

        for (content, name) in [("one", "a.json.damaged-1"), ("two", "a.json.damaged-2")] {
            let path = directory.write("a.json", content);
            let aside = set_aside(&path, "damaged").unwrap();

            assert_eq!(aside, directory.path().join(name));
            assert_eq!((fs::read_to_string(aside).unwrap().as_str(), path.exists()), (content, false));
        }
    }

    #[cfg(unix)]
    #[test]
    fn file_is_kept_aside_once() {
        let directory = Directory::new();
        let path = directory.write("log", "one");

        assert_eq!(keep_aside(&path, "damaged").unwrap(), keep_aside(&path, "damaged").unwrap());
        assert!(path.exists());
    }
}
