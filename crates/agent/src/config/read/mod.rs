//! Reads the sources of a configuration.

mod directory;
mod environment;
pub(super) mod file;
