//! The forms that a value can have, in a setting or in a key of a check, a service, a template, a handler or a token.

use serde_json::Value;
use serfdom::address::ip_without_port;
use serfdom::duration::GoDuration;
use serfdom::settings_table::ValueType;
use serfdom::text::clean;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// A text that is used as written.
    Text,
    /// Like [`Self::Text`], but a space at an end is probably a mistake.
    Path,
    /// The address or the URL of a check.
    Target,
    Host,
    Ip,
    Duration,
    Switch,
    Count,
    /// A number whose type has an error with the key and the range.
    Ranged,
    Texts,
    Tags,
    /// Like [`Self::Tags`], but no message quotes them, because they may be secret.
    Headers,
    /// Counts by selector.
    Needs,
    Checks,
    Deploy,
}

impl Form {
    /// The form of a setting, if the error of its type does not show how to write it.
    pub(crate) fn of(value_type: ValueType) -> Option<Self> {
        match value_type {
            ValueType::Duration => Some(Self::Duration),
            ValueType::Boolean => Some(Self::Switch),
            ValueType::Number => Some(Self::Count),
            ValueType::List | ValueType::Addresses => Some(Self::Texts),
            ValueType::Tags => Some(Self::Tags),
            _ => None,
        }
    }

    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::Text | Self::Path | Self::Host => "set one text in quotes",
            Self::Target => r#"set one address in quotes, such as "localhost:8080""#,
            Self::Ip => "set an IP address, without a port",
            Self::Duration => r#"set a duration in ms, s, m or h, such as "5s" or "1m30s""#,
            Self::Switch => "set true or false, without quotes",
            Self::Count | Self::Ranged => "set a whole number such as 3, without quotes",
            Self::Texts => r#"set a list of texts, such as ["a", "b"]"#,
            Self::Tags => r#"set an object whose values are in quotes, such as {"rack": "7"}"#,
            Self::Headers => {
                r#"set an object whose values are in quotes, such as {"X-Forwarded-Proto": "https"}"#
            }
            Self::Needs => r#"set an object of whole numbers, such as {"role=web": 2}"#,
            Self::Checks => r#"set a list of checks, such as [{"tcp": "localhost:8080"}]"#,
            Self::Deploy => {
                r#"set an object with the command, such as {"root_script": "web"} or {"run": "sh deploy.sh"}"#
            }
        }
    }

    /// Removes what cannot be part of such a value. An invalid value stays invalid.
    pub(crate) fn normalize(self, value: &mut Value) {
        match (self, value) {
            // An empty text would mean "not set".
            (Self::Target | Self::Host | Self::Duration, Value::String(text)) if !clean(text).is_empty() => {
                *text = clean(text).to_owned();
            }
            (Self::Ip, Value::String(text)) => {
                if let Ok(Some(ip)) = ip_without_port(text) {
                    *text = ip.to_string();
                }
            }
            // Some programs write every number with a fraction, as in 80.0.
            (Self::Count | Self::Ranged, Value::Number(number)) => {
                if let Some(written) = number.as_f64()
                    && f64::from(written as u32) == written
                {
                    *number = (written as u32).into();
                }
            }
            (Self::Needs, Value::Object(counts)) => {
                counts.values_mut().for_each(|count| Self::Count.normalize(count));
            }
            _ => {}
        }
    }

    /// The part of a normalized value that does not have this form: the whole value, or one of its items.
    pub(crate) fn misfit(self, value: &Value) -> Option<&Value> {
        let fits = match (self, value) {
            (Self::Texts, Value::Array(items)) => return items.iter().find(|item| !item.is_string()),
            (Self::Tags | Self::Headers, Value::Object(tags)) => {
                return tags.values().find(|tag| !tag.is_string());
            }
            (Self::Needs, Value::Object(counts)) => return counts.values().find(|count| !count.is_u64()),
            (Self::Duration, Value::String(text)) => text.is_empty() || text.parse::<GoDuration>().is_ok(),
            (Self::Ip, Value::String(text)) => {
                text.is_empty() || matches!(ip_without_port(text), Ok(Some(_)))
            }
            (Self::Text | Self::Path | Self::Target | Self::Host, _) => value.is_string(),
            (Self::Count, _) => value.as_u64().is_some_and(|count| u32::try_from(count).is_ok()),
            (Self::Switch, _) => value.is_boolean(),
            (Self::Checks, _) => value.is_array(),
            (Self::Deploy, _) => value.is_object(),
            (Self::Ranged, _) => true,
            _ => false,
        };
        if fits { None } else { Some(value) }
    }
}
