//! Files that a released agent wrote open whole.
