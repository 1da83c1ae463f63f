//! The description of one setting, and the macro that declares a table of settings.

use serde_json::Value;

use super::value_type::{Field, ValueType};

/// Declares a struct with one field for each row, and the rows as its constant `ROWS`. A row has this form:
///
/// ```text
/// /// Help text.
/// field as "key": Type = "default", property, property(argument);
/// ```
///
/// Only help, field and type are required. The type implements [`Field`]. Without `as`, the key is the name
/// of the field. A key with a dot is a member of an object in a file. A property is a method of [`Row`].
macro_rules! settings {
    (@key $field:ident) => { stringify!($field) };
    (@key $field:ident $key:literal) => { $key };
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {$(
            $(#[doc = $help:literal])+
            $(#[cfg($condition:meta)])?
            $field:ident $(as $key:literal)? : $type:ty $(= $default:literal)?
            $(, $property:ident $(($argument:expr))?)*;
        )*}
    ) => {
        #[derive(Clone, derive_more::Debug, Default, serde::Deserialize, serde::Serialize)]
        #[serde(default)]
        $(#[$attribute])*
        $visibility struct $name {$(
            $(#[doc = $help])+
            $(#[doc = concat!("\n The key is `", $key, "`.")] #[serde(rename = $key)])?
            $(#[doc = concat!("\n Default: `", $default, "`.")])?
            $(#[cfg($condition)])?
            #[serde(with = "crate::config::value_type")]
            $visibility $field: $type,
        )*}

        impl $name {
            pub(super) const ROWS: &[Row] = &[$(
                $(#[cfg($condition)])?
                Row::new::<$type>(settings!(@key $field $($key)?), concat!($($help),+))
                    $(.with_default(concat!($default)))?
                    $(.$property($($argument)?))*,
            )*];
        }
    };
}

pub(super) use settings;

/// All facts about one key of the agent's configuration.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    /// The key with its parent, such as `mdns.interface`.
    pub(super) key: &'static str,
    pub(super) value_type: ValueType,
    /// The doc comment of the field. The manual shows it for the keys of [`Owner::Agent`].
    #[cfg_attr(not(test), expect(dead_code, reason = "a test generates the tables of the manual"))]
    pub(super) help: &'static str,
    /// The default as a text. `None`: the empty value of the type.
    pub(super) default: Option<&'static str>,
    /// The default as the help of a flag shows it.
    pub(super) flag_default: Option<&'static str>,
    pub(super) owner: Owner,
    pub(super) secrecy: Secrecy,
    /// Whether a running agent applies a change.
    pub(super) reloads: bool,
    /// Whether spaces and quotes around a text are part of it.
    pub(super) is_verbatim: bool,
    /// Whether each item of the list may have several addresses, separated by commas or spaces.
    pub(super) has_addresses: bool,
    /// What is unprotected without this setting.
    pub(super) protects: Option<Protection>,
    /// Whether commands such as `serf members` read the variable of this key, too.
    pub(super) is_for_commands: bool,
    /// Whether zero sets the key, instead of leaving the default.
    zero_is_value: bool,
    /// Validates a value, and returns whether it is the empty value of its type.
    is_empty: fn(&Value) -> Result<bool, serde_json::Error>,
}

/// Which crate describes a key, and which one writes its value into the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The agent does both.
    Agent,
    /// The library does both. The agent also reads the value.
    Library,
    /// The library describes the key. The agent evaluates it, because it accepts more values, such as host
    /// names, or because its errors must be those of HashiCorp's agent.
    Shared,
}

/// Which part of a value must not be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Secrecy {
    /// No part.
    Public,
    /// The whole value, which is a key in base64.
    Key,
    /// The whole value, which may have any characters.
    Token,
    /// `USER:PASSWORD` in the URLs of a list of checks, or of services.
    UrlPasswords,
}

/// What a setting protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    /// The traffic between members.
    Gossip,
    /// The listeners for clients.
    Clients,
}

impl Row {
    /// A key of the agent alone, which has no default, is not secret and needs a restart.
    pub(super) const fn new<T: Field>(key: &'static str, help: &'static str) -> Self {
        Self {
            key,
            value_type: T::TYPE,
            help,
            default: None,
            flag_default: None,
            owner: Owner::Agent,
            secrecy: Secrecy::Public,
            reloads: false,
            is_verbatim: false,
            has_addresses: false,
            protects: None,
            is_for_commands: false,
            // Otherwise `false` could not replace an earlier `true`.
            zero_is_value: matches!(T::TYPE, ValueType::Boolean),
            is_empty: is_empty::<T>,
        }
    }

    pub(super) const fn with_default(self, text: &'static str) -> Self {
        Self { default: Some(text), flag_default: Some(text), ..self }
    }

    /// Another spelling of the default, for the help of the flag.
    pub(super) const fn flag_shows(self, text: &'static str) -> Self {
        Self { flag_default: Some(text), ..self }
    }

    /// See [`Owner::Library`].
    pub(super) const fn library(self) -> Self {
        Self { owner: Owner::Library, ..self }
    }

    /// See [`Owner::Shared`].
    pub(super) const fn shared(self) -> Self {
        Self { owner: Owner::Shared, ..self }
    }

    pub(super) const fn secret(self, secrecy: Secrecy) -> Self {
        Self { secrecy, ..self }
    }

    pub(super) const fn reloads(self) -> Self {
        Self { reloads: true, ..self }
    }

    pub(super) const fn verbatim(self) -> Self {
        Self { is_verbatim: true, ..self }
    }

    pub(super) const fn addresses(self) -> Self {
        Self { has_addresses: true, ..self }
    }

    pub(super) const fn protects(self, protection: Protection) -> Self {
        Self { protects: Some(protection), ..self }
    }

    pub(super) const fn for_commands(self) -> Self {
        Self { is_for_commands: true, ..self }
    }

    pub(super) const fn zero_is_value(self) -> Self {
        Self { zero_is_value: true, ..self }
    }

    /// Whether the whole value is secret. A variable that ends in `_FILE` can name a file with such a value.
    pub(super) fn is_secret(&self) -> bool {
        matches!(self.secrecy, Secrecy::Key | Secrecy::Token)
    }

    /// The default as it is written in a file.
    pub(super) fn default_value(&self) -> Option<Value> {
        let text = self.default?;
        match self.value_type {
            ValueType::Text | ValueType::Duration => Some(text.into()),
            _ => serde_json::from_str(text).ok(),
        }
    }

    /// Validates a value. Returns whether it sets the key: an empty text, and most zeros, leave the default.
    pub(super) fn validate(&self, value: &Value) -> Result<bool, serde_json::Error> {
        let is_empty = (self.is_empty)(value)?;
        let is_meant_as_zero = self.zero_is_value && value != "";
        Ok(!is_empty || is_meant_as_zero)
    }
}

fn is_empty<T: Field>(value: &Value) -> Result<bool, serde_json::Error> {
    let decoded = T::decode(value.clone())?;
    Ok(decoded.is_empty())
}
