//! The file that a template writes. All functions block.

use std::fs::Metadata;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use serfdom::files::{TemporaryFile, allows_overwrite, overwrite};
use serfdom_support::files;
use serfdom_support::files::{FileError, directory_of};
use serfdom_support::platform::files::{is_stream, is_writable_hard_link, mode_of, set_mode};
use xxhash_rust::xxh3::xxh3_64;

use crate::paths::{is_special, resolve, spare_directories, state_directory};
use crate::pending::{Marker, clear_pending, pending, set_pending};

/// Maximum length of a file name on most file systems, in bytes.
const NAME_MAX: usize = 255;
/// The part of a candidate's name that precedes its random number.
const CANDIDATE_MARK: &str = ".serf-new-";
/// The mode of a new file. The program that reads it often runs as another user.
const MODE_DEFAULT: u32 = 0o644;

/// The new content of a target. Dropping it removes its file.
pub(crate) struct Candidate {
    target: PathBuf,
    form: Form,
}

enum Form {
    /// A file beside the target that can take its place.
    Replacement(TemporaryFile),
    /// A file for the `check` command. The target is overwritten in place.
    Copy(TemporaryFile),
    /// The target is overwritten in place, and no command needs a file.
    Bytes(Vec<u8>),
}

impl Candidate {
    /// Prepares the update of a target. Returns `None` if the target has this content already. Only a new
    /// target gets `mode`.
    pub(crate) fn write(
        target: &Path,
        content: Vec<u8>,
        has_check: bool,
        mode: u32,
    ) -> Result<Option<Self>, FileError> {
        let target = resolve(target).map_err(FileError::of("resolve", target))?;
        let old = metadata(&target).map_err(FileError::of("open", &target))?;
        let has_same_size =
            old.as_ref().is_some_and(|old| old.is_file() && old.len() == content.len() as u64);
        // A target may be writable, but not readable.
        if has_same_size && files::read(&target).is_ok_and(|old| old == content) {
            return Ok(None);
        }

        let name = candidate_name(&target, has_check).map_err(FileError::of("write", &target))?;
        let path = target.with_file_name(&name);
        let beside = match old {
            None => Some(write_first(path, &content, mode).map_err(FileError::of("create", &target))?),
            Some(_) if is_special(&target) => None,
            Some(_) => {
                write_beside(&target, path.clone(), &content).map_err(FileError::of("write", &path))?
            }
        };

        let form = match beside {
            Some(form) => form,
            None if has_check => Form::Copy(write_elsewhere(&name, &content)?),
            None => Form::Bytes(content),
        };
        Ok(Some(Self { target, form }))
    }

    /// The file with the new content. A candidate for a `check` command always has one.
    pub(crate) fn path(&self) -> Option<&Path> {
        match &self.form {
            Form::Replacement(file) | Form::Copy(file) => Some(file.path()),
            Form::Bytes(_) => None,
        }
    }

    /// Updates the target, atomically if possible. With `has_command`, the target is [`pending`] afterwards.
    pub(crate) fn commit(self, has_command: bool) -> Result<(), FileError> {
        let former = has_command.then(|| pending(&self.target));
        if has_command {
            set_pending(&self.target, &Marker::default());
        }

        let updated = self.update_target();
        // The sync of the directory can fail after the target has changed.
        let is_renamed = matches!(&self.form, Form::Replacement(file) if !file.path().exists());
        match former.filter(|_| updated.is_err() && !is_renamed) {
            Some(Some(marker)) => set_pending(&self.target, &marker),
            Some(None) => _ = clear_pending(&self.target),
            None => {}
        }
        updated.map_err(FileError::of("write", &self.target))
    }

    fn update_target(&self) -> io::Result<()> {
        let copy = |file: &TemporaryFile| overwrite(&self.target, &fs::read(file.path())?);
        match &self.form {
            Form::Replacement(file) => match file.rename(&self.target) {
                // The target is a mount point, such as `/etc/hosts` in a container.
                Err(error) if allows_overwrite(error.kind()) => copy(file),
                renamed => renamed,
            },
            Form::Copy(file) => copy(file),
            Form::Bytes(content) => overwrite(&self.target, content),
        }
    }
}

/// Reads the setting `mode`, which is empty by default.
pub(crate) fn parse_mode(text: &str) -> Result<u32, String> {
    if text.is_empty() {
        return Ok(MODE_DEFAULT);
    }
    let mode = u32::from_str_radix(text.trim(), 8).ok().filter(|mode| (0o100..=0o777).contains(mode));
    mode.ok_or_else(|| format!("'mode' is {text:?}; set three octal digits as for chmod, such as \"0640\""))
}

/// A warning if an existing target lets more users in than `mode` would.
pub(crate) fn wider_mode(target: &Path, mode: u32) -> Option<String> {
    let actual = mode_of(&fs::metadata(target).ok().filter(Metadata::is_file)?)?;
    (actual & !mode & 0o077 != 0).then(|| {
        format!(
            "'mode' only applies to a new file, and this one has {actual:04o}; run `chmod {mode:o}` on it"
        )
    })
}

/// Whether the target is a file with other content, which an update would destroy.
pub(crate) fn has_other_content(target: &Path, content: &[u8]) -> bool {
    let has_content = fs::metadata(target).is_ok_and(|old| old.is_file() && old.len() > 0);
    has_content && !is_special(target) && !files::read(target).is_ok_and(|old| old == content)
}

/// Writes the candidate for a target that does not exist.
fn write_first(path: PathBuf, content: &[u8], mode: u32) -> io::Result<Form> {
    let file = TemporaryFile::create(path, content)?;
    set_mode(file.as_file(), mode)?;
    Ok(Form::Replacement(file))
}

/// Writes the candidate beside an existing target. Returns `None` if the directory does not allow that.
fn write_beside(target: &Path, path: PathBuf, content: &[u8]) -> io::Result<Option<Form>> {
    let file = match TemporaryFile::create(path, content) {
        Err(error) if allows_overwrite(error.kind()) => return Ok(None),
        created => created?,
    };

    match file.copy_access_from(target) {
        // The other names of the target would keep the old content.
        Ok(()) if is_writable_hard_link(target) => Ok(Some(Form::Copy(file))),
        Ok(()) => Ok(Some(Form::Replacement(file))),
        Err(error) if allows_overwrite(error.kind()) => Ok(Some(Form::Copy(file))),
        Err(error) => Err(error),
    }
}

/// Writes the candidate to the first spare directory that allows it. Only this user can read it there.
fn write_elsewhere(name: &str, content: &[u8]) -> Result<TemporaryFile, FileError> {
    let create = |directory: PathBuf| {
        let path = directory.join(name);
        TemporaryFile::create(path.clone(), content).map_err(FileError::of("create", &path))
    };

    match state_directory().map(create) {
        Some(Ok(file)) => Ok(file),
        _ => create(env::temp_dir()),
    }
}

/// Removes the candidates that killed processes have left.
pub(crate) fn remove_leftovers(target: &Path) {
    let Ok(target) = resolve(target) else { return };
    let name = short_name(&target);

    let is_candidate = |found: &str| {
        let for_check = || found.strip_prefix(CANDIDATE_MARK)?.strip_suffix(&name)?.strip_suffix('.');
        let other = || found.strip_prefix('.')?.strip_prefix(&name)?.strip_prefix(CANDIDATE_MARK);
        for_check().or_else(other).is_some_and(|number| number.parse::<u32>().is_ok())
    };

    TemporaryFile::remove_abandoned(directory_of(&target), is_candidate);
    for directory in spare_directories() {
        TemporaryFile::remove_abandoned(&directory, is_candidate);
    }
}

/// Returns `None` for a missing target.
pub(crate) fn metadata(target: &Path) -> io::Result<Option<Metadata>> {
    match fs::metadata(target) {
        Ok(found) if found.is_file() || is_stream(&found) => Ok(Some(found)),
        Ok(_) => Err(io::Error::other("not a regular file")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// A new name for a candidate. The leading dot hides it from most patterns such as `include conf.d/*.conf`. Go's patterns
/// match it nevertheless, so it ends like the target only for a `check` command, which may need the extension.
fn candidate_name(target: &Path, has_check: bool) -> io::Result<String> {
    let number = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))?;
    let name = short_name(target);

    if has_check {
        Ok(format!("{CANDIDATE_MARK}{number}.{name}"))
    } else {
        Ok(format!(".{name}{CANDIDATE_MARK}{number}"))
    }
}

/// The name of the target. If it leaves no room for the rest of a candidate's name, a hash replaces its beginning.
fn short_name(target: &Path) -> String {
    const ROOM: usize = NAME_MAX - CANDIDATE_MARK.len() - ".4294967295".len();
    const KEPT: usize = 100;

    let name = target.file_name().unwrap_or_default().to_string_lossy();
    if name.len() <= ROOM {
        return name.into_owned();
    }

    let end = &name[name.ceil_char_boundary(name.len() - KEPT)..];
    format!("{:016x}{end}", xxh3_64(name.as_bytes()))
}
