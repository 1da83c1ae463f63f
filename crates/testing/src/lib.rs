//! What the tests of several crates need. It has no dependencies, so that no change elsewhere rebuilds its users.

mod directory;
mod own_process;
mod skip;

pub use directory::Directory;
pub use own_process::passed_in_own_process;
pub use skip::skip;
