//! Settings from environment variables, such as `SERF_NODE_NAME` for `node_name`.

use std::ffi::OsStr;
use std::path::Path;

use serde_json::{Value, json};

use super::settings::{SECRETS, all_keys, check};
use super::{Kind, Loader, Location, tags};
use crate::files;
use crate::text::nearest;

impl Loader {
    /// Reads one variable. An empty one is not set. Most unknown ones are ignored, because commands, event
    /// handlers and Kubernetes use the same prefix.
    pub(super) fn variable(&mut self, variable: &OsStr, text: &OsStr) {
        let Some(name) = variable.to_str().and_then(|name| name.strip_prefix("SERF_")) else { return };
        let location = [Location::Variable(format!("SERF_{name}"))];
        let secret = SECRETS.into_iter().find(|key| variable_name(key) + "_FILE" == name);
        let (kind, key, text) = match secret.or_else(|| all_keys().find(|key| variable_name(key) == name)) {
            _ if text.is_empty() => return,
            // The order of variables is arbitrary, so neither form of a secret may override the other.
            Some(key) if matches!(self.values.location(key), Some(Location::Variable(_))) => {
                (Kind::Value, key, "Two environment variables set this key; remove one".into())
            }
            Some(key) => {
                let value = if secret.is_some() { read_secret(text.as_ref()) } else { decode(key, text) };
                let Err(error) = value.and_then(|it| self.values.insert(key, &it, &location)) else { return };
                (Kind::Value, key, format!("Invalid environment variable: {error}"))
            }
            // Such a mistake would leave the cluster open.
            None if name.starts_with("ENCRYPT") => {
                let text = "Unknown environment variable; use SERF_ENCRYPT_KEY or SERF_ENCRYPT_KEY_FILE";
                (Kind::Value, "", text.into())
            }
            None => {
                let Some(meant) = suggestion(name) else { return };
                (Kind::Warning, "", format!("unknown environment variable; did you mean SERF_{meant}?"))
            }
        };
        self.report_at(kind, &location[0], key, text);
    }
}

/// The name of the variable for a key, without the prefix.
fn variable_name(key: &str) -> String {
    key.to_uppercase().replace('.', "_")
}

/// Finds the name that an operator may have meant: a similar one, or the full form of a flag such as `NODE`.
fn suggestion(name: &str) -> Option<String> {
    let longer = all_keys().filter(|key| variable_name(key).split('_').any(|word| word == name));
    let names: Vec<_> = all_keys().map(variable_name).collect();
    let similar = || nearest(name, names.iter().map(String::as_str)).map(str::to_owned);
    longer.min_by_key(|key| key.len()).map(variable_name).or_else(similar)
}

/// Reads a secret from a file, as Docker and Kubernetes provide it.
fn read_secret(path: &Path) -> Result<Value, String> {
    let content = files::read(path).map_err(|error| error.to_string())?;
    let text = String::from_utf8(content).map_err(|_| format!("{} is not UTF-8", path.display()))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(format!("{} is empty", path.display())),
        secret => Ok(json!(secret)),
    }
}

/// Converts a text to the type of its key.
fn decode(key: &str, text: &OsStr) -> Result<Value, String> {
    let text = text.to_str().ok_or("the value is not UTF-8")?;
    let accepts = |value: Value| check(key, &value).is_ok();
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    // A list of addresses may begin with the bracket of an IPv6 address.
    let is_json = text.starts_with('{')
        || text.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['"', '{', ']']));
    Ok(if accepts(json!(text)) {
        json!(text)
    } else if key == "event_handlers" && !text.starts_with("[\"") && !text.starts_with("[{") {
        // A command may contain commas, and begin with a bracket.
        serde_json::from_str(text).map_or_else(|_| json!([text]), Value::Array)
    } else if is_json {
        serde_json::from_str(text).map_err(|error| error.to_string())?
    } else if key == "tags" {
        json!(tags::parse_all(items)?)
    } else if accepts(json!([])) {
        items.collect()
    } else {
        serde_json::from_str(text).unwrap_or_else(|_| json!(text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{HostNames, Sources, load};
    use crate::files::testing::Directory;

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
            ("gossip.probe_interval", "2s", json!("2s")),
            ("gossip.gossip_nodes", "4", json!(4)),
            ("gossip.cidrs_allowed", "10.0.0.0/8", json!(["10.0.0.0/8"])),
        ] {
            assert_eq!(check(key, &value), Ok(true), "{key}");
            assert_eq!(decode(key, text.as_ref()), Ok(value), "{key}");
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
        std::fs::write(&path, b"\xff\xfe").expect("it is ours");
        assert!(is_error(&[file]));
    }

    #[test]
    fn invalid_and_misspelt_variables_are_named() {
        let variables = [("SERF_NODE", "a"), ("SERF_SERVICE_HOST", "a"), ("SERF_REPLAY_ON_JOIN", "yes")];
        assert_eq!(
            load(&sources(&variables), HostNames::Skip).to_string(),
            "SERF_NODE: warning: unknown environment variable; did you mean SERF_NODE_NAME?\n\
             SERF_REPLAY_ON_JOIN: 'replay_on_join': Invalid environment variable: invalid type: string \"yes\", \
             expected a boolean\nConfiguration is not valid: 1 problem\n"
        );
    }
}
