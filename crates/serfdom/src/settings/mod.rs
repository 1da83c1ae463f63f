//! Settings from files in the agent's format and from the environment. `docs/reference/configuration.md` describes the keys.

mod environment;
mod error;
mod field;
mod file;
mod invitation;
mod node;
mod parse;
pub mod reader;
mod removed;
mod row;
mod setters;
mod setting;
pub mod table;
#[cfg(test)]
mod tests;
mod value_type;
mod values;

pub use self::error::{InvalidValue, SettingsError};
pub use self::setting::Setting;
pub use self::values::Settings;
