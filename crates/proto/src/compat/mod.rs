//! Hidden items of 0.4.0 and earlier that we no longer use, except in released signatures. They stay because
//! they were released.

pub mod trees;
pub mod vec_map;
