//! The size limits of user events.

/// Most bytes of the name and payload of a user event together, whatever the configuration. Also applies to
/// peers.
pub const USER_EVENT_MAX: usize = 9 * 1024;

/// The user event is too long. The messages are those of HashiCorp's Serf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EventTooLong {
    /// Name and payload exceed this limit, [`crate::serf::Config::user_event_size_limit`].
    #[error("user event exceeds configured limit of {0} bytes before encoding")]
    Configured(usize),
    /// The encoded message exceeds this limit, [`crate::serf::Config::user_event_size_limit`].
    #[error("encoded user event exceeds configured limit of {0} bytes after encoding")]
    EncodedConfigured(usize),
}
