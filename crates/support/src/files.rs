//! Reading of files with a size limit, and temporary directories for tests.

use std::fs::File;
use std::io;
use std::io::Read;
use std::path::Path;

pub use serfdom::files::FileError;
use serfdom::text::{Decoded, decode};

/// Maximum size of a file, in bytes. It is far above any configuration, and ends the reading of an endless
/// device.
const SIZE_MAX: u64 = 16 << 20;

/// Reads a file. Fails if it has more than [`SIZE_MAX`] bytes.
pub fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    read_up_to(path, SIZE_MAX)
}

/// Reads a file that the agent has written, whatever its size. Only a device has the limit.
pub fn read_own(path: &Path) -> Result<Vec<u8>, FileError> {
    read_up_to(path, SIZE_MAX + path.metadata().map_or(0, |metadata| metadata.len()))
}

fn read_up_to(path: &Path, max: u64) -> Result<Vec<u8>, FileError> {
    let file = File::open(path).map_err(FileError::of("open", path))?;

    let mut content = Vec::new();
    file.take(max + 1).read_to_end(&mut content).map_err(FileError::of("read", path))?;

    if content.len() as u64 > max {
        let source =
            io::Error::new(io::ErrorKind::FileTooLarge, format!("the file is larger than {max} bytes"));
        return Err(FileError { step: "read", path: path.to_owned(), source });
    }
    Ok(content)
}

/// Reads a text file in any of the usual encodings, with the same limit.
pub fn read_text(path: &Path) -> Result<Decoded, FileError> {
    read(path).map(|content| decode(&content))
}

/// The directory that contains a file.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    #[test]
    fn endless_file_is_rejected_at_the_size_limit() {
        let directory = Directory::new();
        let path = directory.write("large", "");
        File::create(&path).and_then(|file| file.set_len(SIZE_MAX)).expect("a sparse file");
        assert_eq!(read(&path).expect("it is just not too large").len() as u64, SIZE_MAX);
        let error = read(Path::new("/dev/zero")).expect_err("it has no end");
        assert_eq!(error.to_string(), "read /dev/zero: the file is larger than 16777216 bytes");
    }
}
