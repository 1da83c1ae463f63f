//! The description of one setting.

use std::collections::BTreeMap;

use serde_json::Value;

use super::error::{ValueError, VariableError};
use super::field::{Field, Rules};
use super::value_type::ValueType;
use crate::address::variable_items;
use crate::config::Config;
use crate::text::{clean, json, variable};

/// The usual reason of an [`Effect::Warning`].
pub(super) const AGENT_ONLY: &str = "only the agent uses it";

/// All facts about one key of a configuration.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Row {
    /// The key with its parent, such as `gossip.probe_interval`.
    pub key: &'static str,
    /// The effect, in one line of Markdown. Links refer to the folder `docs` of the repository.
    pub help: &'static str,
    /// The type of the value.
    pub value_type: ValueType,
    /// The code that evaluates the value in an agent.
    pub owner: Owner,
    /// The agent's default, as a text. `None`: the profile's value, or the empty value of the type.
    pub default: Option<&'static str>,
    /// The flag of `serf agent` that sets the key.
    pub flag: Option<Flag>,
    /// The default as the flag has it.
    pub flag_default: Option<&'static str>,
    /// Whether a running agent applies a change.
    pub reloads: bool,
    /// Whether spaces and quotes are part of a text. In a variable, spaces then do not separate the items of a list.
    pub is_verbatim: bool,
    /// Whether the value must not be shown. A variable that ends in `_FILE` can name a file with such a value.
    pub is_secret: bool,
    /// Whether commands such as `serf members` read the variable of this key, too.
    pub is_for_commands: bool,
    /// Whether the agent takes zero as a value, instead of leaving the default.
    pub zero_is_value: bool,
    pub(super) effect: Effect,
    /// Whether the range is enforced. It always is in `gossip`.
    is_strict: bool,
}

/// The code that evaluates a value in an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Owner {
    /// The agent. It takes over a key of the node if it accepts more values, such as host names, or if its errors
    /// must be those of HashiCorp's agent.
    Agent,
    /// The library.
    Library,
    /// The agent validates and reads the value, and the library writes it into the configuration of the node.
    Both,
}

/// A flag of `serf agent`. The type of its row decides how it is parsed.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Flag {
    /// The name, without its dash.
    pub name: &'static str,
    /// The placeholder for the value in help texts. Empty for a switch.
    pub placeholder: &'static str,
    /// The help text, without the default.
    pub help: &'static str,
}

/// What a value does in a program that embeds the library.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    Field(Field),
    /// It sets what the agent does itself. An invalid value is only a warning, because earlier releases ignored the key.
    Shared(Setter),
    /// Nothing but a warning, because the program may rely on it. The text is the reason.
    Warning(&'static str),
    /// It is an error, because the node would differ from an agent's node. The text is the remedy.
    Error(&'static str),
}

type Setter = fn(&mut Config, &Value) -> Result<(), ValueError>;

/// A key of the agent. It has no default and no flag, is not secret, and needs a restart.
pub(super) const fn agent(key: &'static str, value_type: ValueType, help: &'static str) -> Row {
    Row {
        key,
        help,
        value_type,
        owner: Owner::Agent,
        default: None,
        flag: None,
        flag_default: None,
        reloads: false,
        is_verbatim: false,
        is_secret: false,
        is_for_commands: false,
        // Otherwise `false` could not replace an earlier `true`.
        zero_is_value: matches!(value_type, ValueType::Boolean),
        effect: Effect::Warning(AGENT_ONLY),
        is_strict: false,
    }
}

/// A key that sets a field of the node's configuration.
pub(super) const fn node(key: &'static str, field: Field, help: &'static str) -> Row {
    Row { owner: Owner::Library, effect: Effect::Field(field), ..agent(key, field.value_type(), help) }
}

/// A key for a job that the agent does itself, with its own messages and reloads, such as joins.
pub(super) const fn shared(key: &'static str, value_type: ValueType, set: Setter, help: &'static str) -> Row {
    Row { effect: Effect::Shared(set), ..agent(key, value_type, help) }
}

/// The properties of a row in the table.
impl Row {
    pub(super) const fn owner(self, owner: Owner) -> Self {
        Self { owner, ..self }
    }

    pub(super) const fn default(self, text: &'static str) -> Self {
        Self { default: Some(text), flag_default: Some(text), ..self }
    }

    pub(super) const fn flag(
        self,
        name: &'static str,
        placeholder: &'static str,
        help: &'static str,
    ) -> Self {
        Self { flag: Some(Flag { name, placeholder, help }), ..self }
    }

    /// The flag of a boolean.
    pub(super) const fn switch(self, name: &'static str, help: &'static str) -> Self {
        self.flag(name, "", help)
    }

    /// Another spelling of the default, for the flag.
    pub(super) const fn flag_default(self, text: &'static str) -> Self {
        Self { flag_default: Some(text), ..self }
    }

    pub(super) const fn reloads(self) -> Self {
        Self { reloads: true, ..self }
    }

    pub(super) const fn verbatim(self) -> Self {
        Self { is_verbatim: true, ..self }
    }

    pub(super) const fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }

    pub(super) const fn for_commands(self) -> Self {
        Self { is_for_commands: true, ..self }
    }

    pub(super) const fn strict(self) -> Self {
        Self { is_strict: true, ..self }
    }

    pub(super) const fn zero_is_value(self) -> Self {
        Self { zero_is_value: true, ..self }
    }

    pub(super) const fn library_warns(self, reason: &'static str) -> Self {
        Self { effect: Effect::Warning(reason), ..self }
    }

    pub(super) const fn library_rejects(self, remedy: &'static str) -> Self {
        Self { effect: Effect::Error(remedy), ..self }
    }
}

/// How the library and the agent read a value.
impl Row {
    /// Whether the key is in the object `gossip`.
    pub fn is_gossip(&self) -> bool {
        self.key.starts_with("gossip.")
    }

    /// The text of a file or a flag, without spaces and quotes around it unless it is verbatim.
    ///
    /// A blank text stays invalid. As an empty one, it would leave the default, such as no encryption.
    pub fn text<'a>(&self, written: &'a str) -> &'a str {
        let cleaned = clean(written);
        if self.is_verbatim || cleaned.is_empty() { written } else { cleaned }
    }

    /// The entries in an item of a [`ValueType::List`], separated as in a variable. A blank item stays invalid.
    pub fn entries<'a>(&self, item: &'a str) -> Vec<&'a str> {
        let words: Vec<_> = variable::words(clean(item)).collect();
        if self.is_verbatim || words.is_empty() { vec![item] } else { words }
    }

    /// The name of the variable, without the prefix `SERF_`.
    pub fn variable_name(&self) -> String {
        self.key.to_ascii_uppercase().replace('.', "_")
    }

    /// The text of the variable, without spaces and quotes around it. An empty result means "not set".
    pub fn variable_text<'a>(&self, written: &'a str) -> &'a str {
        if self.is_secret { variable::secret(written) } else { clean(written) }
    }

    /// Converts the result of [`Row::variable_text`] to the form that the value has in a file.
    ///
    /// # Errors
    /// The text does not have the type of the row.
    pub fn parse_variable(&self, text: &str) -> Result<Value, VariableError> {
        match self.value_type {
            ValueType::Text | ValueType::Duration => Ok(text.into()),
            ValueType::Number => text.parse::<i64>().map(Value::from).map_err(|_| VariableError::Type),
            ValueType::Boolean => variable::boolean(text).map(Value::from).ok_or(VariableError::Type),
            _ if variable::is_json(text) => {
                serde_json::from_str(text).map_err(|error| VariableError::Json(json::describe(text, &error)))
            }
            ValueType::Tags => {
                let tags = variable::tags(text).map_err(|item| VariableError::Tag(item.to_owned()))?;
                Ok(BTreeMap::from_iter(tags).into_iter().collect())
            }
            ValueType::Addresses => Ok(variable_items(text).into()),
            _ if self.is_verbatim => Ok(variable::items(text).collect()),
            _ => Ok(variable::words(text).collect()),
        }
    }

    /// Writes a value into the configuration of a node. A key that only the agent has changes nothing.
    pub(super) fn apply(&self, config: &mut Config, value: &Value) -> Result<(), ValueError> {
        match self.effect {
            Effect::Field(field) => field.set(config, value, self.rules()),
            Effect::Shared(set) => set(config, value),
            Effect::Warning(_) | Effect::Error(_) => Ok(()),
        }
    }

    pub(super) fn rules(&self) -> Rules {
        if self.is_strict || self.is_gossip() { Rules::Strict } else { Rules::Lenient }
    }
}
