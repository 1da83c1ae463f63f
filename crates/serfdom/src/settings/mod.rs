//! Settings from files in the agent's format and from the environment. `docs/configuration.md` describes the keys.

mod environment;
mod error;
mod file;
mod join;
mod node;
mod removed;
mod table;
#[cfg(test)]
mod tests;
mod values;

pub use self::error::{InvalidValue, SettingsError};
pub use self::table::Setting;
pub use self::values::Settings;
