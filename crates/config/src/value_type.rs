//! The Rust types of the values of settings.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::{Error, Number, Value};
use serfdom::duration::GoDuration;
use serfdom::settings_table::ValueType;
use serfdom_checks::CheckSettings;
use serfdom_client::remote::services::ServiceSettings;
use serfdom_support::duration_text;
use serfdom_templates::TemplateSettings;

use crate::handlers::HandlerSettings;
use crate::tokens::Token;

/// A Rust type for the value of a setting. Its default is the value of a setting that is not set.
pub(crate) trait Decode: Default {
    fn decode(value: Value) -> Result<Self, Error>;
}

impl Decode for String {
    fn decode(value: Value) -> Result<Self, Error> {
        Self::deserialize(value)
    }
}

impl Decode for bool {
    fn decode(value: Value) -> Result<Self, Error> {
        Self::deserialize(value)
    }
}

impl Decode for i64 {
    fn decode(value: Value) -> Result<Self, Error> {
        whole_number(value)
    }
}

impl Decode for GoDuration {
    fn decode(value: Value) -> Result<Self, Error> {
        duration_text::deserialize(value)
    }
}

impl<T: DeserializeOwned> Decode for Vec<T> {
    fn decode(value: Value) -> Result<Self, Error> {
        Self::deserialize(value)
    }
}

/// Drops the fraction, as HashiCorp's Serf does.
pub(crate) fn whole_number<'de, D: Deserializer<'de>>(input: D) -> Result<i64, D::Error> {
    let number = Number::deserialize(input)?;
    Ok(number.as_f64().unwrap_or_default() as i64)
}

/// Decodes a value, and returns whether it is the empty value of its type.
pub(crate) fn is_empty(value_type: ValueType, value: Value) -> Result<bool, Error> {
    Ok(match value_type {
        ValueType::Text => String::decode(value)?.is_empty(),
        ValueType::Boolean => !bool::decode(value)?,
        ValueType::Number => i64::decode(value)? == 0,
        ValueType::Duration => GoDuration::decode(value)?.as_nanos() == 0,
        ValueType::Tags => BTreeMap::<String, String>::deserialize(value)?.is_empty(),
        ValueType::Checks => Vec::<CheckSettings>::decode(value)?.is_empty(),
        ValueType::Services => Vec::<ServiceSettings>::decode(value)?.is_empty(),
        ValueType::Templates => Vec::<TemplateSettings>::decode(value)?.is_empty(),
        ValueType::Handlers => Vec::<HandlerSettings>::decode(value)?.is_empty(),
        ValueType::Tokens => Vec::<Token>::decode(value)?.is_empty(),
        // `List` and `Addresses`.
        _ => Vec::<String>::decode(value)?.is_empty(),
    })
}
