//! Services as Consul's clients and files define them.
//!
//! | module | job |
//! |---|---|
//! | `definition` | a service as written, and its validation |
//! | `json` | reads a definition from JSON |
//! | `directory` | reads the files of `consul_config_dir` |

pub(crate) mod check;
pub(crate) mod definition;
pub(super) mod directory;
pub(crate) mod json;
