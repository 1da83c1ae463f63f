//! Settings from environment variables, such as `SERF_NODE_NAME` for `node_name`.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use serde_json::{Value, json};
use serfdom::text::{self, json::describe, variable};

use crate::config::normalize::normalize;
use crate::config::settings::{SECRETS, Settings, all_keys, check};
use crate::config::{Kind, Loader, Location};
use crate::support::files;
use crate::support::text::{list, logged_name, nearest};

impl Loader {
    /// Reads one variable. An empty one is not set. Most unknown ones are ignored, because commands, event
    /// handlers and Kubernetes use the same prefix.
    pub(in crate::config) fn variable(&mut self, variable: &OsStr, value: &OsStr) {
        let Some(name) = variable.to_str().map(text::trim) else { return };
        if value.is_empty() {
            return;
        }
        let location = Location::Variable(logged_name(name.as_bytes()));
        let Some(key) = key_of(name) else { return self.unknown_variable(name, &location) };

        // The order of variables is arbitrary, so neither form of a secret may override the other.
        if matches!(self.values.location(key), Some(Location::Variable(_))) {
            return self.report_at(
                Kind::Value,
                &location,
                key,
                "Two environment variables set this key; remove one",
            );
        }
        let is_file = SECRETS.contains(&key) && name.ends_with("_FILE");
        if let Err(error) = self.known_variable(key, value, is_file, &location) {
            self.report_at(Kind::Value, &location, key, format!("Invalid environment variable: {error}"));
        }
    }

    fn known_variable(
        &mut self,
        key: &str,
        value: &OsStr,
        is_file: bool,
        location: &Location,
    ) -> Result<(), String> {
        let value = match value.to_str() {
            Some(path) if is_file => read_secret(variable::value(key, path).as_ref())?,
            None if is_file => read_secret(value.as_ref())?,
            None => return Err("the value is not UTF-8".into()),
            Some(written) if variable::value(key, written).is_empty() => return Ok(()),
            Some(written) => {
                if let Some(text) = warning(key, written) {
                    self.report_at(Kind::Warning, location, key, text);
                }
                decode(key, written)?
            }
        };
        self.insert(key, &normalize(key, value)?, std::slice::from_ref(location))
    }

    fn unknown_variable(&mut self, written: &str, location: &Location) {
        let capitals = written.to_ascii_uppercase();
        let Some(name) = capitals.strip_prefix("SERF_") else { return };
        let removed = name.strip_prefix("GOSSIP_").map(|key| format!("gossip.{key}"));

        if let Some(text) = removed.and_then(|key| serfdom::Settings::removed_key_warning(&key)) {
            self.report_at(Kind::Warning, location, "", text);
        } else if written.starts_with("SERF_ENCRYPT") {
            // Such a mistake would leave the cluster open.
            let text = "Unknown environment variable; use SERF_ENCRYPT_KEY or SERF_ENCRYPT_KEY_FILE";
            self.report_at(Kind::Value, location, "", text);
        } else if let Some(meant) = suggestion(name) {
            let text = format!("unknown environment variable; did you mean SERF_{meant}?");
            self.report_at(Kind::Warning, location, "", text);
        }
    }

    /// Records the variables that would be settings with `-config-env`.
    pub(in crate::config) fn ignore_variables(&mut self, environment: &[(OsString, OsString)]) {
        for (name, _) in environment.iter().filter(|(_, value)| !value.is_empty()) {
            let Some(name) = name.to_str().map(text::trim) else { continue };
            let key = if name.starts_with("SERF_ENCRYPT") { Some("encrypt_key") } else { key_of(name) };
            self.ignored_variables.extend(key.map(|key| (logged_name(name.as_bytes()), key)));
        }
    }

    /// Warns of those variables, first of the ones whose loss leaves the agent unprotected.
    pub(in crate::config) fn warn_of_ignored_variables(&mut self, settings: &Settings) {
        let mut ignored = std::mem::take(&mut self.ignored_variables);
        if settings.encrypt_key.is_empty() && settings.keyring_file.is_empty() {
            let keys = ignored.extract_if(.., |_, key| matches!(*key, "encrypt_key" | "keyring_file"));
            self.warn_of_ignored("gossip is NOT ENCRYPTED: ", keys.map(|(name, _)| name).collect());
        }
        if settings.rpc_auth.is_empty() {
            let tokens = ignored.extract_if(.., |_, key| *key == "rpc_auth");
            self.warn_of_ignored("clients need NO TOKEN: ", tokens.map(|(name, _)| name).collect());
        }

        // Commands read these variables, too.
        ignored.retain(|_, key| !matches!(*key, "rpc_addr" | "rpc_auth"));
        self.warn_of_ignored("", ignored.into_keys().collect());
    }

    fn warn_of_ignored(&mut self, effect: &str, names: Vec<String>) {
        if !names.is_empty() {
            let verb = if names.len() == 1 { "is" } else { "are" };
            let remedy = "the agent reads variables only with -config-env or SERF_CONFIG_ENV=true";
            self.warning("", format!("{effect}{} {verb} ignored; {remedy}", list(names)));
        }
    }
}

/// The key that a variable sets, directly or through a file.
fn key_of(variable: &str) -> Option<&'static str> {
    let name = variable.strip_prefix("SERF_")?;
    let secret = SECRETS.into_iter().find(|key| variable_name(key) + "_FILE" == name);
    secret.or_else(|| all_keys().find(|key| variable_name(key) == name))
}

/// The name of the variable for a key, without the prefix.
fn variable_name(key: &str) -> String {
    key.to_uppercase().replace('.', "_")
}

/// Finds the name that an operator may have meant: a similar one, or the full form of a flag such as `NODE`.
fn suggestion(name: &str) -> Option<String> {
    let name =
        name.strip_suffix("_FILE").filter(|name| key_of(&format!("SERF_{name}")).is_some()).unwrap_or(name);
    let longer = all_keys().filter(|key| variable_name(key).split('_').any(|word| word == name));
    let names: Vec<_> = all_keys().map(variable_name).collect();
    let similar = || nearest(name, names.iter().map(String::as_str)).map(str::to_owned);
    longer.min_by_key(|key| key.len()).map(variable_name).or_else(similar)
}

/// Reads a secret from a file, as Docker and Kubernetes provide it.
fn read_secret(path: &Path) -> Result<Value, String> {
    let content = files::read(path).map_err(|error| error.to_string())?;
    text::secret(&content).map(Value::from).map_err(|error| format!("{} {error}", path.display()))
}

/// Converts a text to the type of its key.
fn decode(key: &str, written: &str) -> Result<Value, String> {
    let text = variable::value(key, written);
    let accepts = |value: Value| check(key, &value).is_ok();
    Ok(if accepts(json!(text)) {
        json!(text)
    } else if key == "event_handlers" && !text.starts_with("[\"") && !text.starts_with("[{") {
        // A command may contain commas, and begin with a bracket.
        serde_json::from_str(text).map_or_else(|_| json!([handler(written)]), Value::Array)
    } else if variable::is_json(text) {
        serde_json::from_str(text).map_err(|error| describe(text, &error))?
    } else if key == "tags" {
        let tags = variable::tags(text).map_err(|item| format!("Invalid tag: '{item}'"))?;
        json!(BTreeMap::from_iter(tags))
    } else if accepts(json!([])) {
        variable::list(key, text).into()
    } else if let Some(boolean) = variable::boolean(text).filter(|_| accepts(json!(true))) {
        boolean.into()
    } else {
        serde_json::from_str(text).unwrap_or_else(|_| json!(text))
    })
}

/// An event handler. Quotes around a command without a filter stay, because they may be meant for the shell.
fn handler(written: &str) -> &str {
    let unquoted = text::clean(written);
    let has_filter = unquoted.split_once('=').is_some_and(|(filter, _)| !filter.contains([' ', '/', '\\']));
    if has_filter { unquoted } else { text::trim(written) }
}

/// The warning for a text with two plausible meanings.
fn warning(key: &str, written: &str) -> Option<String> {
    let text = variable::value(key, written);
    let has_quotes = text.len() < text::trim(written).len();
    match key {
        "tags" => variable::tags_warning(text),
        "rpc_auth" if has_quotes => Some("the quotes around the token are not part of it".into()),
        "event_handlers" if handler(written) != text && text.contains(' ') && !variable::is_json(text) => {
            Some("the shell takes the text in quotes as the name of one program; remove them if it has arguments".into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{HostNames, Sources, load};
    use crate::support::files::testing::Directory;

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
            assert_eq!(check(key, &value), Ok(true), "{key}");
            assert_eq!(decode(key, text), Ok(value), "{key}");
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
    fn invalid_and_misspelt_variables_are_named() {
        let variables = [("SERF_NODE", "a"), ("SERF_SERVICE_HOST", "a"), ("SERF_REPLAY_ON_JOIN", "ja")];
        assert_eq!(
            load(&sources(&variables), HostNames::Skip).to_string(),
            "SERF_NODE: warning: unknown environment variable; did you mean SERF_NODE_NAME?\n\
             SERF_REPLAY_ON_JOIN: 'replay_on_join': Invalid environment variable: invalid type: string \"ja\", \
             expected a boolean\nConfiguration is not valid: 1 problem\n"
        );
    }
}
