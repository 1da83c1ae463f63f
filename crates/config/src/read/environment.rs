//! Settings from environment variables, such as `SERF_NODE_NAME` for `node_name`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use serfdom::address::COMMAND_PREFIX;
use serfdom::settings_reader::{self as reader, Content};
use serfdom::settings_table::{
    Row, ValueType, Variable, VariableError, {self as table},
};
use serfdom::text;
use serfdom::text::json::describe;
use serfdom::text::members::duplicate_warning;
use serfdom::text::{SecretError, variable};
use serfdom_support::files;
use serfdom_support::files::FileError;
use serfdom_support::text::{logged_name, nearest};

use super::handlers;
use crate::collector::Collector;
use crate::diagnostic::{Diagnostic, Kind, Location};
use crate::normalize::normalize;
use crate::validate::{ValueError, accepts};

/// Why a variable is invalid.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the value is not UTF-8")]
    NotUtf8,
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{} {source}", .path.display())]
    NoSecret { path: PathBuf, source: SecretError },
    #[error(transparent)]
    Text(#[from] VariableError),
    #[error(transparent)]
    Value(#[from] ValueError),
}

/// Reads one variable. An empty one is not set. Most unknown ones are ignored, because commands, event
/// handlers and Kubernetes use the same prefix.
pub(super) fn read(collector: &mut Collector, name: &OsStr, value: &OsStr) {
    let Some(name) = name.to_str().map(text::trim) else { return };
    if value.is_empty() {
        return;
    }

    let location = Location::Variable(logged_name(name.as_bytes()));
    let Some(variable) = table::variable(name) else {
        return report_unknown(collector, name, &location);
    };

    // The order of variables is arbitrary, so neither form of a secret may override the other.
    if matches!(collector.values().location(variable.row.key), Some(Location::Variable(_))) {
        let text = "Two environment variables set this key; remove one";
        return collector.report_at(Kind::Value, &location, variable.row.key, text);
    }

    if let Err(error) = insert(collector, variable, value, &location) {
        let text = format!("Invalid environment variable: {error}");
        let remedy = match &error {
            Error::Value(error) => error.remedy(variable.row.key),
            Error::Text(VariableError::Tag(_)) => r#"write role=web,ports="80,443", with each quote closed"#,
            _ => "",
        };
        collector.push(Diagnostic::new(Kind::Value, Some(location), variable.row.key, text, remedy));
    }
}

fn insert(
    collector: &mut Collector,
    variable: Variable,
    value: &OsStr,
    location: &Location,
) -> Result<(), Error> {
    let row = variable.row;
    let written = value.to_str().unwrap_or_default();
    let value = match reader::variable(variable, value) {
        Content::Blank => return Ok(()),
        Content::Path(path) => read_secret(path)?,
        Content::Foreign(reason) => {
            collector.report_at(Kind::Warning, location, row.key, format!("is ignored, because {reason}"));
            return Ok(());
        }
        Content::Text(_) => {
            if let Some(text) = ambiguity_warning(row, written) {
                collector.report_at(Kind::Warning, location, row.key, text);
            }
            decode(row, written)?
        }
        _ => return Err(Error::NotUtf8),
    };

    let value = normalize(row.key, value)?;
    Ok(collector.insert(row.key, &value, std::slice::from_ref(location))?)
}

/// Reports a variable that is no setting, if it seems to be meant as one.
fn report_unknown(collector: &mut Collector, written: &str, location: &Location) {
    let capitals = written.to_ascii_uppercase();
    let Some(name) = capitals.strip_prefix("SERF_") else { return };
    // Kubernetes sets these for a service named `serf`. They resemble `SERF_SERVICES`.
    if name == "SERVICE_HOST" || name.starts_with("SERVICE_PORT") {
        return;
    }

    if let Some(key) = name.strip_prefix("GOSSIP_")
        && let Some(text) = serfdom::Settings::removed_key_warning(&format!("gossip.{key}"))
    {
        collector.report_source(Kind::Warning, location, text, "");
    } else if written.starts_with("SERF_ENCRYPT") {
        // Such a mistake would leave the cluster open.
        let text = "Unknown environment variable; use SERF_ENCRYPT_KEY or SERF_ENCRYPT_KEY_FILE";
        collector.report_source(Kind::Value, location, text, "");
    } else if let Some(meant) = suggestion(name) {
        let text = format!("unknown environment variable; did you mean SERF_{meant}?");
        collector.report_source(Kind::Warning, location, text, "");
    }
}

/// Finds the name that an operator may have meant: the full form of a flag such as `NODE`, or a similar name.
fn suggestion(name: &str) -> Option<String> {
    let name = match name.strip_suffix("_FILE") {
        Some(stem) if table::variable(&format!("SERF_{stem}")).is_some() => stem,
        _ => name,
    };

    let full_forms = table::rows().filter(|row| row.variable_name().split('_').any(|word| word == name));
    let is_its_flag = |row: &Row| row.flag.is_some_and(|flag| flag.name.eq_ignore_ascii_case(name));
    if let Some(shortest) = full_forms.min_by_key(|row| (row.key.len(), !is_its_flag(row))) {
        return Some(shortest.variable_name());
    }

    let names: Vec<_> = table::rows().map(Row::variable_name).collect();
    nearest(name, names.iter().map(String::as_str)).map(str::to_owned)
}

/// Reads a secret from a file, as Docker and Kubernetes provide it.
fn read_secret(path: &Path) -> Result<Value, Error> {
    let content = files::read(path)?;
    let secret =
        text::secret(&content).map_err(|source| Error::NoSecret { path: path.to_owned(), source })?;
    Ok(secret.into())
}

/// Converts a text to the type of its row. Text of another type is read as in a file, and so gets the same error.
fn decode(row: &Row, written: &str) -> Result<Value, VariableError> {
    let text = row.variable_text(written);
    match row.value_type {
        ValueType::Handlers => handlers::decode(written),
        ValueType::Number => as_in_a_file(text),
        ValueType::Duration if !accepts(row.key, &json!(text)) => as_in_a_file(text),
        _ => match row.parse_variable(text) {
            Err(VariableError::Type) => as_in_a_file(text),
            result => result,
        },
    }
}

/// Parses JSON. A text that does not begin as a list or an object may also be a string without quotes.
fn as_in_a_file(text: &str) -> Result<Value, VariableError> {
    match serde_json::from_str(text) {
        Ok(value) => Ok(value),
        Err(error) if variable::is_json(text) => Err(VariableError::Json(describe(text, &error))),
        Err(_) => Ok(text.into()),
    }
}

/// The warning for a text with two plausible meanings.
fn ambiguity_warning(row: &Row, written: &str) -> Option<String> {
    let text = row.variable_text(written);

    let has_quotes = text.len() < text::trim(written).len();
    if row.is_secret && row.is_verbatim && has_quotes {
        return Some("the quotes around the token are not part of it".into());
    }

    match row.value_type {
        // systemd and Docker keep a comment at the end of a line.
        ValueType::Text | ValueType::List | ValueType::Addresses
            if text.contains(" #") && !text.contains(COMMAND_PREFIX) =>
        {
            Some("the text after '#' is part of the value; a comment needs a line of its own".into())
        }
        ValueType::Text => None,
        // The parser limits the depth, which the search for duplicates does not.
        _ if variable::is_json(text) && serde_json::from_str::<Value>(text).is_ok() => {
            duplicate_warning(text)
        }
        ValueType::Tags => variable::tags_warning(text),
        ValueType::Handlers => handlers::quotes_warning(written),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serfdom_testing::Directory;

    use super::{decode, suggestion};
    use crate::validate::validate;
    use crate::{HostNames, Sources, keys, load};

    fn sources(variables: &[(&str, &str)]) -> Sources {
        let environment = variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
        Sources { environment, ..Sources::default() }
    }

    #[test]
    fn text_gets_the_type_of_its_key() {
        for (key, text, value) in [
            ("node_name", "17", json!("17")),
            ("rpc_auth", "{x", json!("{x")),
            ("leave_on_terminate", "true", json!(true)),
            ("retry_max_attempts", "3", json!(3)),
            ("retry_join", "[::1]:7946, b", json!(["[::1]:7946", "b"])),
            ("retry_join", "a,exec=list x,y 'z'", json!(["a", "exec=list x,y 'z'"])),
            ("retry_join", r#"["a,b"]"#, json!(["a,b"])),
            ("tags", "role=web,dc=a=b", json!({"role": "web", "dc": "a=b"})),
            ("tags", r#"{"ports": "1,2"}"#, json!({"ports": "1,2"})),
            ("event_handlers", "user,query=cat", json!(["user,query=cat"])),
            ("event_handlers", r#"[ "$A" ] && x"#, json!([r#"[ "$A" ] && x"#])),
            ("event_handlers", "'/my script'", json!(["'/my script'"])),
            ("gossip.probe_interval", "2s", json!("2s")),
            ("gossip.gossip_nodes", "4", json!(4)),
            ("gossip.cidrs_allowed", "10.0.0.0/8", json!(["10.0.0.0/8"])),
        ] {
            assert_eq!(validate(key, &value).ok(), Some(true), "{key}");
            assert_eq!(decode(keys::row(key).expect(key), text), Ok(value), "{key}");
        }
    }

    #[test]
    fn variables_override_files_and_flags_override_variables() {
        let directory = Directory::new();
        let file =
            directory.write("a.json", r#"{"node_name": "file", "profile": "wan", "log_level": "warn"}"#);
        let variables =
            sources(&[("SERF_NODE_NAME", "variable"), ("SERF_PROFILE", "fast"), ("SERF_LOG_LEVEL", "")]);
        let all =
            Sources { files: vec![file], flags: vec![("node", "node_name", json!("flag"))], ..variables };
        let settings = load(&all, HostNames::Skip).config.settings;
        assert_eq!([settings.node_name, settings.profile, settings.log_level], ["flag", "fast", "warn"]);
    }

    #[test]
    fn secret_is_read_from_its_file_or_is_an_error() {
        let directory = Directory::new();
        let with = |variable, content| {
            let path = directory.write("secret", content).display().to_string();
            load(&sources(&[(variable, &path)]), HostNames::Skip)
        };
        assert_eq!(with("SERF_RPC_AUTH_FILE", "token\n").config.settings.rpc_auth, "token");
        assert!(with("SERF_ENCRYPT_KEY_FILE", "\n").error().is_some());
        assert!(with("SERF_ENCRYPT_FILE", "MDEyMzQ1Njc4OWFiY2RlZg==").error().is_some());
    }

    #[test]
    fn repeated_or_binary_secret_is_an_error() {
        let directory = Directory::new();
        let path = directory.write("secret", "token").display().to_string();
        let (direct, file) = (("SERF_RPC_AUTH", "other"), ("SERF_RPC_AUTH_FILE", path.as_str()));
        let is_error = |variables: &[_]| load(&sources(variables), HostNames::Skip).error().is_some();
        assert!(is_error(&[direct, file]) && is_error(&[file, direct]) && !is_error(&[file]));
        std::fs::write(&path, b"\xfe\xfd").expect("it is ours");
        assert!(is_error(&[file]));
    }

    #[test]
    fn name_of_a_flag_suggests_its_key() {
        assert_eq!(suggestion("JOIN").as_deref(), Some("START_JOIN"));
    }

    #[test]
    fn invalid_and_misspelt_variables_are_named() {
        let variables = [("SERF_NODE", "a"), ("SERF_SERVICE_HOST", "a"), ("SERF_REPLAY_ON_JOIN", "ja")];
        assert_eq!(
            load(&sources(&variables), HostNames::Skip).to_string(),
            "SERF_NODE: warning: unknown environment variable; did you mean SERF_NODE_NAME?\n\
             SERF_REPLAY_ON_JOIN: 'replay_on_join': Invalid environment variable: invalid type: string \"ja\", \
             expected a boolean; set true or false, without quotes\nConfiguration is not valid: 1 problem\n"
        );
    }
}
