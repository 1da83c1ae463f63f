//! What the tests of several crates need. It has no dependencies, so that no change elsewhere rebuilds its users.

mod directory;
mod skip;

pub use directory::Directory;
pub use skip::skip;
