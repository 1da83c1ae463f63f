//! The field of the node's configuration that a setting sets, and the values that it takes.

use std::fmt::Display;
use std::time::Duration;

use serde_json::{Number, Value};

use super::error::ValueError;
use super::value_type::ValueType;
use crate::config::Config;
use crate::duration::GoDuration;

/// The type of the values, their least and greatest one or their description, and the field that they set.
#[derive(Debug, Clone, Copy)]
pub(super) enum Field {
    Time(Duration, Duration, Access<Duration>),
    /// Zero is also allowed. It means never or at once, depending on the key.
    ZeroOrTime(Duration, Duration, Access<Duration>),
    Size(u64, u64, Access<usize>),
    Factor(u64, u64, Access<u32>),
    /// The Serf protocol version.
    Version,
    Switch(Access<bool>),
    /// Sets the field to the opposite.
    Off(Access<bool>),
    /// A boolean without a field. [`crate::Settings::config`] reads it.
    Fieldless,
    Text(&'static str, fn(&mut Config, &str) -> Result<(), ValueError>),
    List(&'static str, fn(&mut Config, &[&str]) -> Result<(), ValueError>),
    Tags,
}

type Access<T> = fn(&mut Config) -> &mut T;

/// How numbers, durations and empty values are treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rules {
    /// The range is enforced, and zero is a value.
    Strict,
    /// As in HashiCorp's agent: zero leaves the default, negative means zero, fractions are dropped, and the node
    /// checks the range at its start.
    Lenient,
}

impl Field {
    pub(super) const fn value_type(self) -> ValueType {
        match self {
            Self::Time(..) | Self::ZeroOrTime(..) => ValueType::Duration,
            Self::Size(..) | Self::Factor(..) | Self::Version => ValueType::Number,
            Self::Switch(_) | Self::Off(_) | Self::Fieldless => ValueType::Boolean,
            Self::Text(..) => ValueType::Text,
            Self::List(..) => ValueType::List,
            Self::Tags => ValueType::Tags,
        }
    }

    /// The allowed values, such as `10ms to 1h`.
    pub(super) fn values(self) -> String {
        match self {
            Self::Time(_, Duration::MAX, _) => "duration".to_owned(),
            Self::Time(min, max, _) => format!("{} to {}", brief(min), brief(max)),
            Self::ZeroOrTime(min, max, _) => format!("0s, or {} to {}", brief(min), brief(max)),
            Self::Size(_, u64::MAX, _) => "number".to_owned(),
            Self::Size(min, max, _) | Self::Factor(min, max, _) => format!("{min} to {max}"),
            Self::Version => "2 to 5".to_owned(),
            Self::Switch(_) | Self::Off(_) | Self::Fieldless => "true or false".to_owned(),
            Self::Text(values, _) | Self::List(values, _) => values.to_owned(),
            Self::Tags => "object".to_owned(),
        }
    }

    /// The value in a configuration, as it is written in a file. `None` for texts and lists.
    pub(super) fn get(self, config: &mut Config) -> Option<Value> {
        Some(match self {
            Self::Time(.., field) | Self::ZeroOrTime(.., field) => brief(*field(config)).into(),
            Self::Size(.., field) => (*field(config)).into(),
            Self::Factor(.., field) => (*field(config)).into(),
            Self::Version => config.protocol_version.into(),
            Self::Switch(field) => (*field(config)).into(),
            Self::Off(field) => (!*field(config)).into(),
            Self::Fieldless | Self::Text(..) | Self::List(..) | Self::Tags => return None,
        })
    }

    /// Writes a value into its field.
    pub(super) fn set(self, config: &mut Config, value: &Value, rules: Rules) -> Result<(), ValueError> {
        match (self, value) {
            (Self::Time(min, max, field) | Self::ZeroOrTime(min, max, field), Value::String(text)) => {
                let given: GoDuration = text.parse()?;
                let is_zero = given.as_nanos() == 0 && matches!(self, Self::ZeroOrTime(..));
                if rules == Rules::Strict && !is_zero && !(min.into()..=max.into()).contains(&given) {
                    return Err(ValueError::unexpected(self.values(), given));
                }
                *field(config) = given.to_std();
            }
            (Self::Size(min, max, field), Value::Number(n)) => {
                *field(config) = self.number(n, min, max, rules)? as usize
            }
            (Self::Factor(min, max, field), Value::Number(n)) => {
                *field(config) = self.number(n, min, max, rules)? as u32
            }
            (Self::Version, Value::Number(n)) => config.protocol_version = self.number(n, 2, 5, rules)? as u8,
            (Self::Switch(field), Value::Bool(on)) => *field(config) = *on,
            (Self::Off(field), Value::Bool(on)) => *field(config) = !*on,
            (Self::Fieldless, Value::Bool(_)) => {}
            (Self::Text(_, set), Value::String(text)) => set(config, text)?,
            (Self::List(_, set), Value::Array(items)) => {
                let texts = items.iter().enumerate().map(|(index, item)| string(index, item));
                set(config, &texts.collect::<Result<Vec<_>, _>>()?)?;
            }
            (Self::Tags, Value::Object(tags)) => {
                for (key, value) in tags {
                    let text = if value.is_null() { "" } else { string(key, value)? };
                    config.tags.insert(key.clone(), text.to_owned());
                }
            }
            _ => return Err(ValueError::unexpected(self.expected(), type_of(value))),
        }
        Ok(())
    }

    /// Validates a number. A cast to the type of its field saturates, and drops the fraction.
    fn number(self, given: &Number, min: u64, max: u64, rules: Rules) -> Result<f64, ValueError> {
        let given = given.as_f64().unwrap_or(f64::MAX);
        let fits = given >= 0.0 && given.fract() == 0.0 && (min..=max).contains(&(given as u64));
        if rules == Rules::Strict && !fits {
            return Err(ValueError::unexpected(format!("a whole number, {}", self.values()), given));
        }
        if given.abs() < i64::MAX as f64 { Ok(given) } else { Err(ValueError::OutOfRange) }
    }

    /// Whether a value leaves the default.
    pub(super) fn is_unset(self, value: &Value, rules: Rules) -> bool {
        match (self, value) {
            (_, Value::Null) => true,
            (Self::Time(..) | Self::ZeroOrTime(..), Value::String(text)) if text.is_empty() => true,
            _ if rules == Rules::Strict => false,
            (Self::Time(..), Value::String(text)) => text.parse() == Ok(GoDuration::default()),
            (Self::Text(..), Value::String(text)) => text.is_empty(),
            (Self::Size(..), Value::Number(number)) => number.as_f64().is_some_and(|n| n.trunc() == 0.0),
            // A negative protocol version selects the default, too.
            (Self::Version, Value::Number(number)) => number.as_f64().is_some_and(|n| n < 1.0),
            _ => false,
        }
    }

    fn expected(self) -> &'static str {
        match self {
            Self::Time(..) | Self::ZeroOrTime(..) => "a string with a duration",
            Self::Size(..) | Self::Factor(..) | Self::Version => "a number",
            Self::Switch(_) | Self::Off(_) | Self::Fieldless => "a boolean",
            Self::Text(..) => "a string",
            Self::List(..) => "a list of strings",
            Self::Tags => "an object",
        }
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// An item of a list or an object, which must be a string.
fn string(key: impl Display, value: &Value) -> Result<&str, ValueError> {
    value.as_str().ok_or_else(|| ValueError::Item { name: key.to_string(), given: type_of(value) })
}

/// Formats a duration without trailing zero units: `1h`, not `1h0m0s`.
pub(super) fn brief(time: Duration) -> String {
    let mut text = GoDuration::from(time).to_string();
    for zeros in ["m0s", "h0m"] {
        if text.ends_with(zeros) {
            text.truncate(text.len() - 2);
        }
    }
    text
}
