//! The reader of the objects in lists: checks, services, templates, event handlers and tokens.
//!
//! It runs before serde, whose errors name neither the key nor the wanted form. serde reports unknown and missing keys.

use std::{mem, ptr};

use serde_json::{Map, Value};
use serfdom::address::ip_without_port;
use serfdom::proto::wire::host::InvalidIpv4;
use serfdom::settings_table::ValueType;
use serfdom_checks::dialect::Dialect;
use serfdom_checks::target;
use serfdom_support::text::logged_name;

use crate::doubts::{handler_warning, hidden_warning, selector_warning};
use crate::form::Form;

/// The keys of one kind of object, with their forms.
#[derive(Clone, Copy)]
pub(crate) struct Shape(pub(crate) &'static [(&'static str, Form)]);

const CHECK: Shape = Shape(&[
    ("name", Form::Text),
    ("http", Form::Target),
    ("headers", Form::Headers),
    ("server_name", Form::Host),
    ("tls_ca_file", Form::Path),
    ("tls_skip_verify", Form::Switch),
    ("tcp", Form::Target),
    ("grpc", Form::Target),
    ("grpc_tls", Form::Switch),
    ("run", Form::Text),
    ("ttl", Form::Duration),
    ("remove_after", Form::Duration),
    ("every", Form::Duration),
    ("timeout", Form::Duration),
    ("falls", Form::Count),
    ("rises", Form::Count),
]);

pub(crate) const SERVICE: Shape = Shape(&[
    ("name", Form::Text),
    ("port", Form::Ranged),
    ("id", Form::Text),
    ("address", Form::Ip),
    ("weight", Form::Ranged),
    ("tags", Form::Texts),
    ("meta", Form::Tags),
    ("checks", Form::Checks),
    ("deploy", Form::Deploy),
]);

const DEPLOY: Shape = Shape(&[
    ("run", Form::Text),
    ("root_script", Form::Text),
    ("drain_time", Form::Duration),
    ("timeout", Form::Duration),
    ("health_timeout", Form::Duration),
]);

const TEMPLATE: Shape = Shape(&[
    ("name", Form::Text),
    ("from", Form::Path),
    ("to", Form::Path),
    ("mode", Form::Text),
    ("needs", Form::Needs),
    ("check", Form::Text),
    ("then", Form::Text),
    ("wait", Form::Duration),
    ("wait_max", Form::Duration),
    ("timeout", Form::Duration),
]);

const HANDLER: Shape = Shape(&[
    ("on", Form::Text),
    ("run", Form::Text),
    ("where", Form::Tags),
    ("one_of", Form::Tags),
    ("majority", Form::Ranged),
]);

const TOKEN: Shape = Shape(&[
    ("name", Form::Text),
    ("sha256", Form::Text),
    ("service", Form::Texts),
    ("event", Form::Texts),
    ("query", Form::Texts),
    ("value", Form::Texts),
    ("read_value", Form::Texts),
    ("deploy", Form::Texts),
    ("drain", Form::Texts),
]);

/// What is wrong with a key of an object, and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidItem {
    #[error("{0:?} in another case is the same key; remove one of them")]
    SameKey(String),
    #[error("'{key}' {found}; {}", .form.remedy())]
    Form { key: &'static str, found: String, form: Form },
    #[error("'{key}': {source}")]
    Address { key: &'static str, source: InvalidIpv4 },
    #[error("checks[{index}]: {source}")]
    Check { index: usize, source: Box<Self> },
    #[error("'deploy': {0}")]
    Deploy(Box<Self>),
}

impl Shape {
    /// The shape of the items of a setting, if they can be objects.
    pub(crate) fn of(value_type: ValueType) -> Option<Self> {
        match value_type {
            ValueType::Checks => Some(CHECK),
            ValueType::Services => Some(SERVICE),
            ValueType::Templates => Some(TEMPLATE),
            ValueType::Handlers => Some(HANDLER),
            ValueType::Tokens => Some(TOKEN),
            _ => None,
        }
    }

    /// Puts the keys into lower case, removes `null`, and normalizes the values. The keys of tags keep their case.
    pub(crate) fn normalize(self, item: &mut Value) -> Result<(), InvalidItem> {
        let Value::Object(members) = item else { return Ok(()) };
        for (written, value) in mem::take(members) {
            let key = written.to_ascii_lowercase();
            if members.insert(key.clone(), value).is_some() {
                return Err(InvalidItem::SameKey(key));
            }
        }
        remove_nulls(members);

        for &(key, form) in self.0 {
            match (form, members.get_mut(key)) {
                (Form::Checks, Some(Value::Array(checks))) => {
                    checks.iter_mut().try_for_each(|check| CHECK.normalize(check))?;
                }
                (Form::Deploy, Some(deploy)) => DEPLOY.normalize(deploy)?,
                (_, Some(value)) => form.normalize(value),
                (_, None) => {}
            }
        }
        Ok(())
    }

    /// Checks that each value of a normalized item has its form.
    pub(crate) fn validate(self, item: &Value) -> Result<(), InvalidItem> {
        for &(key, form) in self.0 {
            let Some(value) = item.get(key) else { continue };

            let invalid_address = |source| InvalidItem::Address { key, source };
            match (form, value) {
                (Form::Ip, Value::String(text)) => {
                    ip_without_port(text).map_err(invalid_address)?;
                }
                (Form::Target, Value::String(text)) => {
                    target::validate(key, text).map_err(invalid_address)?
                }
                (Form::Checks, Value::Array(checks)) => {
                    for (index, check) in checks.iter().enumerate() {
                        CHECK
                            .validate(check)
                            .map_err(|error| InvalidItem::Check { index, source: error.into() })?;
                    }
                }
                (Form::Deploy, deploy) => {
                    DEPLOY.validate(deploy).map_err(|error| InvalidItem::Deploy(error.into()))?
                }
                _ => {}
            }

            if let Some(part) = form.misfit(value) {
                let verb = if ptr::eq(part, value) { "is" } else { "contains" };
                let found = match form {
                    Form::Headers => "is not valid".to_owned(),
                    _ => format!("{verb} {}", shown(part)),
                };
                return Err(InvalidItem::Form { key, found, form });
            }
        }
        Ok(())
    }

    /// The first value of a valid item that probably differs from what was meant.
    pub(crate) fn warning(self, item: &Value) -> Option<String> {
        if let Some(warning) = handler_warning(item) {
            return Some(warning);
        }

        self.0.iter().find_map(|&(key, form)| {
            let warning = match (form, item.get(key)?) {
                (Form::Checks, Value::Array(checks)) => checks.iter().find_map(|check| CHECK.warning(check)),
                (Form::Target, Value::String(text)) => target::warning(key, text, Dialect::Native),
                (Form::Needs, Value::Object(needs)) => {
                    needs.keys().find_map(|selector| selector_warning(selector))
                }
                (Form::Path, Value::String(path)) => hidden_warning(path),
                (Form::Texts, Value::Array(texts)) => {
                    texts.iter().find_map(|text| hidden_warning(text.as_str()?))
                }
                (Form::Tags, Value::Object(tags)) => tags
                    .iter()
                    .find_map(|(name, tag)| hidden_warning(name).or_else(|| hidden_warning(tag.as_str()?))),
                _ => None,
            };
            Some(format!("'{key}': {}", warning?))
        })
    }
}

fn remove_nulls(members: &mut Map<String, Value>) {
    members.retain(|_, value| !value.is_null());
    members.values_mut().filter_map(Value::as_object_mut).for_each(remove_nulls);
}

/// A list or an object may contain a URL with a password.
fn shown(value: &Value) -> String {
    match value {
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        _ => logged_name(value.to_string().as_bytes()),
    }
}
