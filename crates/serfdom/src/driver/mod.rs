//! The driver: runs a state machine on real sockets and a real clock.

pub(crate) mod event_loop;
mod streams;
#[cfg(test)]
mod tests;
