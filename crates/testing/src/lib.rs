//! What the tests of several crates need. Its manifest also gives all test commands the same features.

mod directory;
mod own_process;
mod skip;

// Only here for their features. Without this line, cargo warns that they are unused.
use {
    domain as _, futures_util as _, h2 as _, hyper as _, idna as _, proptest as _, serfdom as _,
    zerocopy as _,
};

pub use directory::Directory;
pub use own_process::passed_in_own_process;
pub use skip::skip;
