//! The order of an agent's start, and its service manager.
