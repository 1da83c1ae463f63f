//! What the tests of several crates need. Its manifest also gives all test commands the same features.

mod directory;
mod own_process;
mod skip;

pub use directory::Directory;
pub use own_process::passed_in_own_process;
pub use skip::skip;
