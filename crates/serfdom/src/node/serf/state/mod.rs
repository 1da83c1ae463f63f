//! The program's access to replicated state: shared values, and the states of members.

pub(crate) mod member_states;
pub(crate) mod values;
