//! The types that a setting can have, and their form in JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Number;
use serfdom::duration::GoDuration;

use super::service::ServiceSettings;
use crate::checks::CheckSettings;
use crate::model::handlers::HandlerSettings;
use crate::support::duration_text;
use crate::templates::TemplateSettings;

/// The type of a setting, as an operator writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueType {
    Text,
    Boolean,
    Number,
    Duration,
    /// An object of texts. A variable has the form `role=web,rack=7`.
    Tags,
    List,
    /// A list of event handlers. A variable that is not JSON has one handler.
    Handlers,
}

/// A Rust type that the field of a setting can have.
pub(super) trait Field: Sized {
    const TYPE: ValueType;

    fn decode<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error>;

    fn encode<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error>;

    /// Whether this is the value of a setting that is not set, and has no default.
    fn is_empty(&self) -> bool;
}

/// For `#[serde(with)]`.
pub(super) fn deserialize<'de, T: Field, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
    T::decode(input)
}

/// For `#[serde(with)]`.
pub(super) fn serialize<T: Field, S: Serializer>(value: &T, output: S) -> Result<S::Ok, S::Error> {
    value.encode(output)
}

/// Implements [`Field`] for a type that keeps its own form in serde.
macro_rules! field {
    ($type:ty, $value_type:expr, $is_empty:expr) => {
        impl Field for $type {
            const TYPE: ValueType = $value_type;

            fn decode<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                Self::deserialize(input)
            }

            fn encode<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
                self.serialize(output)
            }

            fn is_empty(&self) -> bool {
                $is_empty(self)
            }
        }
    };
}

field!(String, ValueType::Text, str::is_empty);
field!(bool, ValueType::Boolean, std::ops::Not::not);
field!(BTreeMap<String, String>, ValueType::Tags, BTreeMap::is_empty);
field!(Vec<String>, ValueType::List, Vec::is_empty);
field!(Vec<CheckSettings>, ValueType::List, Vec::is_empty);
field!(Vec<ServiceSettings>, ValueType::List, Vec::is_empty);
field!(Vec<TemplateSettings>, ValueType::List, Vec::is_empty);
field!(Vec<HandlerSettings>, ValueType::Handlers, Vec::is_empty);

impl Field for i64 {
    const TYPE: ValueType = ValueType::Number;

    /// Drops the fraction, as HashiCorp's Serf does.
    fn decode<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let number = Number::deserialize(input)?;
        Ok(number.as_f64().unwrap_or_default() as Self)
    }

    fn encode<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        self.serialize(output)
    }

    fn is_empty(&self) -> bool {
        *self == 0
    }
}

impl Field for GoDuration {
    const TYPE: ValueType = ValueType::Duration;

    fn decode<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        duration_text::deserialize(input)
    }

    fn encode<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        duration_text::serialize(self, output)
    }

    fn is_empty(&self) -> bool {
        self.as_nanos() == 0
    }
}
