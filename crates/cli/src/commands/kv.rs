//! `serf kv`: reads and writes shared values.

use super::Command;

pub(crate) const COMMAND: Command = Command { name: "kv", ..Command::PLAIN };
