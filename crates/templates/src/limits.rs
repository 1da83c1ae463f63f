//! The limits of one rendering. `docs/reference/limits.md` and `crates/agent/src/limits.md` state them.

use std::io;
use std::io::Write;

/// Maximum CPU time of a worker, in seconds.
pub(crate) const CPU_MAX: u64 = 5;
/// Maximum memory of a worker, in MiB.
pub(crate) const MEMORY_MAX: u64 = 512;
/// Maximum work in a program without workers, where it stands in for the limits of time and memory. An instruction
/// costs one step, and so do 64 bytes of data.
pub(crate) const STEPS_MAX: u64 = 10_000_000;
/// Maximum size of a template with all that it includes, in bytes.
pub(crate) const SOURCE_MAX: usize = 16 << 20;
/// Maximum number of `include` tags, counted each time that their file is included. Few files could multiply to billions.
pub(crate) const INCLUDES_MAX: usize = 1000;
/// Maximum number of files within each other.
pub(crate) const INCLUDE_DEPTH_MAX: usize = 16;
/// Maximum size of the result in bytes.
pub(crate) const OUTPUT_MAX: usize = 16 << 20;
/// Maximum depth of blocks, macros and recursive loops while they run. It fits the stack of a thread.
pub(crate) const RECURSION_MAX: usize = 100;

/// The result of a rendering. A write beyond [`OUTPUT_MAX`] fails.
#[derive(Default)]
pub(crate) struct LimitedOutput {
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_exceeded: bool,
}

impl Write for LimitedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > OUTPUT_MAX {
            self.is_exceeded = true;
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
