//! Reads version 1 of HCL, the language of Consul's files, as JSON values.
//!
//! A block is a list of one object, and each label is a block around it. Lists with the same key are joined.
//! Crates for version 2 reject such files: it has expressions, and stricter rules for commas, keys and lines.
//!
//! The fuzz target includes this folder, so it imports nothing from the agent.

mod error;
mod parser;
mod scanner;
mod strings;

pub(crate) use self::parser::parse;
