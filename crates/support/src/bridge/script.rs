//! Decides whether a file may run as root. If only root can change it, it can't be swapped after this check either.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serfdom_discovery::shell::shell_word;

use crate::text::os_error;

/// The kernel looks for the interpreter in this many bytes.
const HEAD_BYTES: u64 = 256;

/// The kernel follows this many links.
const LINKS_MAX: u8 = 40;

/// The error has the cause and the remedy. `path` must be absolute.
pub(super) fn check(path: &Path) -> Result<(), String> {
    require_roots_alone(path, LINKS_MAX)?;

    let (found, name) = (fs::metadata(path).map_err(unreadable(path))?, word(path));
    if !found.is_file() {
        return Err(format!("{name} is not a regular file"));
    }
    if found.mode() & 0o111 == 0 {
        return Err(format!("{name} is not executable; run `chmod +x {name}`"));
    }

    let mut head = Vec::new();
    File::open(path)
        .and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head))
        .map_err(unreadable(path))?;
    match interpreter(&head).map_err(|flaw| format!("{name} {flaw}"))? {
        Some(program) => require_roots_alone(&program, LINKS_MAX)
            .map_err(|cause| format!("{name} needs {}, but {cause}", word(&program))),
        None => Ok(()),
    }
}

/// Checks each directory from the top down, and the target of each link in the same way. The owner of a link doesn't
/// matter, because only those who can write to its directory can change it.
fn require_roots_alone(path: &Path, links_left: u8) -> Result<(), String> {
    let mut step = PathBuf::new();
    for component in path.components() {
        step.push(component);
        let (found, name) = (fs::symlink_metadata(&step).map_err(unreadable(&step))?, word(&step));

        if found.is_symlink() {
            let target = fs::read_link(&step).map_err(unreadable(&step))?;
            let links_left =
                links_left.checked_sub(1).ok_or_else(|| format!("{name} is in a loop of symbolic links"))?;
            require_roots_alone(&step.with_file_name(target), links_left)?;
        } else if found.uid() != 0 {
            return Err(format!(
                "{name} does not belong to root, so others can change the script; review it, and run `chown root {name}`"
            ));
        } else if found.mode() & 0o1002 == 0o1002 {
            return Err(format!("everybody can write to {name}; keep the script elsewhere"));
        } else if found.mode() & 0o022 != 0 {
            return Err(format!(
                "{name} is writable for others than root, so they can change the script; review it, and run \
                 `chmod go-w {name}`"
            ));
        }
    }
    Ok(())
}

/// `None` for a binary. The kernel would only report a flaw once the server is out of rotation, and not by its name.
fn interpreter(head: &[u8]) -> Result<Option<PathBuf>, &'static str> {
    if head.starts_with(b"\x7fELF") {
        return Ok(None);
    }
    if [&b"\xef\xbb\xbf"[..], b"\xff\xfe", b"\xfe\xff"].iter().any(|mark| head.starts_with(mark)) {
        return Err("begins with a byte order mark; save it as UTF-8 without one");
    }

    let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if line.contains(&b'\r') {
        return Err("has the line ends of Windows; save it with those of Unix");
    }

    let line = String::from_utf8_lossy(line);
    let program = line.strip_prefix("#!").and_then(|rest| rest.split_ascii_whitespace().next());
    Ok(Some(Path::new("/").join(program.ok_or("names no interpreter; make #!/bin/sh its first line")?)))
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| match error.kind() {
        ErrorKind::NotFound => format!("{} does not exist", word(path)),
        _ => format!("cannot read {}: {}", word(path), os_error(&error)),
    }
}

fn word(path: &Path) -> String {
    shell_word(path.as_os_str().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_that_the_kernel_would_reject_gets_its_cause() {
        for head in [&b"#!/bin/sh\n"[..], b"#! /bin/sh -e\necho '\r'\n", b"#!/bin/sh"] {
            assert_eq!(interpreter(head), Ok(Some("/bin/sh".into())));
        }
        assert_eq!(interpreter(b"\x7fELF\r"), Ok(None));

        for (head, cause) in [
            (&b"#!/bin/sh\r\n"[..], "line ends"),
            (b"\xef\xbb\xbf#!/bin/sh\n", "byte order mark"),
            (b"set -e\n", "no interpreter"),
            (b"\n#!/bin/sh\n", "no interpreter"),
            (b"", "no interpreter"),
        ] {
            assert!(interpreter(head).is_err_and(|error| error.contains(cause)), "{cause}");
        }
    }
}
