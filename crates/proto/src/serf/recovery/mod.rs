//! Finds lost members again.

pub(crate) mod cut_off;
pub(crate) mod first_state;
pub(crate) mod recall;
pub(crate) mod reconnect;
