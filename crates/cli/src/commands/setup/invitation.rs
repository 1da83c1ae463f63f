//! Reads the invitation, and checks that it is meant for this machine.

use serde_json::Value;
use serfdom::proto::serf::trust::covers_name;
use serfdom::text::json::without_comments;
use serfdom::trust::{Credential, read_credential};
use serfdom_config::seeds::JoinList;
use serfdom_discovery::shell::shell_argument;

use super::stdin::{self, SIZE_MAX};
use crate::command::Result;
use crate::flags::Flags;
use crate::input::read_file_or_stdin;
use crate::output::escape_control;

const COPY_AGAIN: &str = "Copy the whole output of `serf invite` again. Nothing was changed.";

pub(super) struct Invitation {
    /// The configuration file, in UTF-8.
    pub(super) text: String,
    pub(super) credential: Credential,
}

impl Invitation {
    /// `None` for empty input, because a member needs no invitation.
    pub(super) async fn from_stdin(flags: &Flags, is_member: bool) -> Result<Option<Self>> {
        let text = decode(&stdin::invitation(flags, is_member).await?);
        if text.is_empty() { Ok(None) } else { Self::parse(text).map(Some) }
    }

    pub(super) fn from_file(path: &str) -> Result<Self> {
        Self::parse(decode(&read_file_or_stdin("invitation", path, SIZE_MAX)?))
    }

    /// The addresses in its `retry_join`, without the entries that need a lookup of their own.
    pub(super) fn seeds(&self) -> Vec<String> {
        let settings: Value = serde_json::from_str(&without_comments(&self.text)).unwrap_or_default();
        let entries: Vec<String> = serde_json::from_value(settings["retry_join"].clone()).unwrap_or_default();
        JoinList::new(&entries).addresses().to_vec()
    }

    /// No message quotes the text, which is secret.
    fn parse(text: String) -> Result<Self> {
        let settings: Value =
            serde_json::from_str(&without_comments(&text)).map_err(|error| match &*text {
                "" => format!("The invitation is empty. {COPY_AGAIN}"),
                _ if error.is_eof() => {
                    format!("The invitation is cut off in line {}. {COPY_AGAIN}", error.line())
                }
                _ => format!(
                    "The invitation is damaged, because line {} is not valid JSON. {COPY_AGAIN}",
                    error.line()
                ),
            })?;

        let identity = settings["identity"].as_str();
        let identity = identity
            .ok_or_else(|| format!("This is no invitation, because it has no 'identity'. {COPY_AGAIN}"))?;
        let credential = read_credential(identity)
            .map_err(|_| format!("The 'identity' in the invitation is cut off or damaged. {COPY_AGAIN}"))?;
        Ok(Self { text: text + "\n", credential })
    }
}

fn decode(bytes: &[u8]) -> String {
    // `ssh -t` mixes the notes of `serf invite` into its output.
    let text = serfdom::text::decode(bytes).text;
    let lines = text
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("Note: ") && !line.starts_with("Warning: "));
    let text = lines.collect::<String>().trim().to_owned();
    if text.starts_with("{'") { from_python(&text) } else { text }
}

/// Ansible takes JSON in a variable for a dictionary, and prints that in Python's notation. An invitation only has texts, so
/// their quotes are all that differs.
fn from_python(text: &str) -> String {
    let (mut json, mut quote) = (String::new(), None);
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\'' | '"', None) => {
                quote = Some(character);
                json.push('"');
            }
            (_, Some(open)) if character == open => {
                quote = None;
                json.push('"');
            }
            ('"', Some(_)) => json.push_str("\\\""),
            ('\\', Some(_)) => match characters.next() {
                Some('\'') => json.push('\''),
                escaped => json.extend(['\\'].into_iter().chain(escaped)),
            },
            _ => json.push(character),
        }
    }
    json
}

/// The name with which the machine joins. `own` is its host name, unless the user `has_chosen` it.
pub(super) fn member_name(invited: &str, own: &str, has_chosen: bool) -> Result<String> {
    if covers_name(invited, own.as_bytes()) {
        return Ok(own.to_owned());
    }
    let is_group = invited.ends_with('*');
    if !is_group && !has_chosen && is_same_host(invited, own) {
        return Ok(invited.to_owned());
    }

    let remedy = if is_group {
        "give it a name that fits with -node=NAME".to_owned()
    } else {
        format!("add -node={} if this is the right machine", shell_argument(invited, "NAME"))
    };
    Err(escape_control(format!(
        "The invitation is for '{invited}', but this machine is named '{own}'. Create one with `serf invite {}`, or \
         {remedy}. Nothing was changed.",
        shell_argument(own, "NAME")
    ))
    .into())
}

/// Whether two host names differ only in case, or in a domain that one of them lacks.
fn is_same_host(one: &str, other: &str) -> bool {
    let extends =
        |long: &str, short: &str| long.split('.').next().is_some_and(|it| it.eq_ignore_ascii_case(short));
    one.eq_ignore_ascii_case(other) || extends(one, other) || extends(other, one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pythons_notation_becomes_json() {
        let python = r#"{'node_name': 'web-2', 'retry_join': ["exec=echo 'a'", 'exec=echo "b" \'c\' \\']}"#;
        let expected = serde_json::json!({"node_name": "web-2", "retry_join": ["exec=echo 'a'", r#"exec=echo "b" 'c' \"#]});
        assert_eq!(serde_json::from_str::<Value>(&decode(python.as_bytes())).unwrap(), expected);
    }

    #[test]
    fn host_name_must_fit_the_invitation() {
        for (invited, own, has_chosen, name) in [
            ("web-2", "web-2", false, Some("web-2")),
            ("web-2", "WEB-2.example.com", false, Some("web-2")),
            ("web-2.example.com", "web-2", false, Some("web-2.example.com")),
            ("web-*", "web-7.example.com", false, Some("web-7.example.com")),
            ("web-2", "web-20", false, None),
            ("web-2.ams.example.com", "web-2.nyc.example.com", false, None),
            ("web-2", "web-2.example.com", true, None),
            ("web-*", "db-1", false, None),
        ] {
            assert_eq!(member_name(invited, own, has_chosen).ok().as_deref(), name, "{invited} {own}");
        }
    }
}
