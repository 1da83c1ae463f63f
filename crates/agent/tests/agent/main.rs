//! Tests of the agent as a library.

mod in_process;
mod recordings;
