//! A type that other crates cannot name.

/// The type of a hidden field in settings. Other crates must start from a profile, so a new setting breaks no program.
/// Unlike `#[non_exhaustive]`, it allows `Config { x, ..profile }`.
#[derive(Debug, Clone, Copy, Default)]
pub struct NonExhaustive;
