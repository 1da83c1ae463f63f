//! The tests of the library that start other programs.
//!
//! A child process holds copies of all sockets until it executes its program. In one binary with these tests, a test that
//! closes a port and binds it again would sometimes find the address in use.

#[cfg(target_os = "linux")] // It needs network namespaces.
mod address_change;
mod examples;
mod mixed;
#[cfg(any(feature = "quic", feature = "tls"))]
mod openssl;
#[path = "../serfdom/wait.rs"]
mod wait;
