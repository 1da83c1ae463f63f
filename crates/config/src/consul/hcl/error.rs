//! The errors and limits of HCL.

/// Maximum size of a text in bytes. A node's services have a fraction of it.
pub(super) const SIZE_MAX: usize = 4 << 20;
/// Maximum nesting of blocks, labels and lists. Consul's deepest settings have about 10 levels.
pub(super) const DEPTH_MAX: usize = 64;

/// A problem, and its offset in the text in bytes.
#[derive(Debug)]
pub(crate) struct SyntaxError {
    pub(crate) offset: usize,
    pub(crate) problem: Problem,
}

/// What is wrong, and what to do. No text quotes a value, which may be secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error("the file has more than {SIZE_MAX} bytes; split it")]
    Size,
    #[error("blocks and lists have more than {DEPTH_MAX} levels; remove some")]
    Depth,
    #[error("HCL has no {0:?} outside a text; write KEY = VALUE, and put texts in straight double quotes")]
    Character(char),
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("this {what} does not end; add {end}")]
    Unclosed { what: &'static str, end: &'static str },
    #[error("invalid number; put a time, an address or a version in double quotes")]
    Number,
    #[error("invalid escape; write a backslash as \\\\")]
    Escape,
}

impl Problem {
    pub(super) fn at(self, offset: usize) -> SyntaxError {
        SyntaxError { offset, problem: self }
    }
}
