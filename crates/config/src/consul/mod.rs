//! Services as Consul's clients and files define them.
//!
//! | module | job |
//! |---|---|
//! | `definition` | a service as written |
//! | `check` | a check as written, its validation, and its rules |
//! | `status` | the words for the status of a check |
//! | `json` | reads a definition from JSON |
//! | `hcl` | reads HCL as JSON values |
//! | `document` | the definitions in one file, with their places |
//! | `settings` | the other keys of those files |
//! | `unused` | what is missing because a file is not read |
//! | `directory` | reads the files of `consul_config_dir` |

pub mod check;
pub mod definition;
pub(crate) mod directory;
pub(crate) mod document;
mod hcl;
#[cfg(test)]
mod hcl_tests;
pub mod json;
pub(crate) mod settings;
pub mod status;
pub(crate) mod unused;
