//! Services as Consul's clients and files define them.
//!
//! | module | job |
//! |---|---|
//! | `definition` | a service as written |
//! | `check` | a check as written, its validation, and its rules |
//! | `status` | the words for the status of a check |
//! | `json` | reads a definition from JSON |
//! | `directory` | reads the files of `consul_config_dir` |

pub(crate) mod check;
pub(crate) mod definition;
pub(super) mod directory;
pub(crate) mod json;
pub(crate) mod status;
