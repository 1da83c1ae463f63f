//! The tokens of the setting `tokens`, and their rights.

use std::sync::Arc;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serfdom::proto::serf::INTERNAL_PREFIX;
use serfdom::proto::serf::trust::{PLAN_PREFIX, TrustError, covers_name, covers_prefix, is_pattern};
use serfdom_discovery::local::error::RegistryError;
use serfdom_support::text::logged_name;
use subtle::ConstantTimeEq;

use crate::grants::{self, Scope, with_grant};

/// Maximum length of a name, in bytes. Log lines and entries of the history repeat it.
const NAME_MAX: usize = 64;
/// The length of a SHA-256 in hexadecimal digits.
const HASH_DIGITS: usize = 64;

/// An entry of the setting `tokens`. Each right is a list of patterns: a name, or a prefix followed by `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "a token as `serf token` prints it")]
pub struct Token {
    pub name: String,
    /// The hash of the secret, in hexadecimal digits.
    pub(crate) sha256: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    service: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    event: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    query: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    value: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    read_value: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    deploy: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    drain: Vec<String>,
}

/// A kind of request that a token can be allowed. It is displayed as its key in the entry.
///
/// This type is released, so the rights `deploy` and `drain` have methods of [`Token`] instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Right {
    #[display("service")]
    Service,
    #[display("event")]
    Event,
    #[display("query")]
    Query,
    /// It includes [`Self::ReadValue`].
    #[display("value")]
    Value,
    #[display("read_value")]
    ReadValue,
}

/// What a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// Every token has this.
    AnyToken,
    /// The right, with any pattern.
    AnyPattern(Right),
    /// The right for one name or key.
    Name(Right, &'a str),
    /// The right for all keys with this prefix, in one pattern.
    Prefix(Right, &'a str),
    /// No token has this, but without `rpc_auth` every client does: HashiCorp's commands, except those for keys.
    Guest,
    /// The same, for the clients on this machine: reading what may be private.
    LocalGuest,
    /// No token has this. Without `rpc_auth`, only root and the agent's user do.
    RpcAuth,
}

impl Need<'_> {
    /// Whether it concerns the keys with the versions of services. They need all rights, because one write installs a version.
    pub fn is_for_plans(self) -> bool {
        match self {
            Self::Name(Right::Value | Right::ReadValue, key)
            | Self::Prefix(Right::Value | Right::ReadValue, key) => key.starts_with(PLAN_PREFIX),
            _ => false,
        }
    }
}

/// A client, or the role of this node, lacks a right. The text is the message for the client. Its first words are Consul's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("Permission denied: the token '{token}' lacks {missing}")]
    Token { token: String, missing: String },
    /// The agent has no `rpc_auth`. The text names who may do this, and the way on.
    #[error("Permission denied: {0}")]
    Guest(&'static str),
    #[error("{}", with_grant(.0))]
    Role(TrustError),
}

impl From<TrustError> for Refusal {
    fn from(error: TrustError) -> Self {
        Self::Role(error)
    }
}

/// What is wrong with an entry, and the remedy.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidToken {
    #[error("the name is '{}'; use 1 to {NAME_MAX} letters, digits, '-', '_' and '.'", logged_name(.0.as_bytes()))]
    Name(String),
    /// It omits the value, which may be the secret.
    #[error("'sha256' is not {HASH_DIGITS} hexadecimal digits; copy the entry that `serf token` prints")]
    Hash,
    #[error(
        "'{}' is not a pattern for the right '{right}'; write one name, or one prefix that ends with '*'",
        logged_name(.pattern.as_bytes())
    )]
    Pattern { right: String, pattern: String },
}

impl Token {
    pub(crate) fn validate(&self) -> Result<(), InvalidToken> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if !(1..=NAME_MAX).contains(&self.name.len()) || !self.name.bytes().all(is_allowed) {
            return Err(InvalidToken::Name(self.name.clone()));
        }
        if self.sha256.len() != HASH_DIGITS || !self.sha256.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(InvalidToken::Hash);
        }

        match self.all_patterns().find(|(_, pattern)| !is_pattern(pattern)) {
            Some((right, pattern)) => Err(InvalidToken::Pattern { right, pattern: pattern.to_owned() }),
            None => Ok(()),
        }
    }

    /// Each pattern, with the key of its right.
    #[doc(hidden)]
    pub fn all_patterns(&self) -> impl Iterator<Item = (String, &str)> {
        let rights = [Right::Service, Right::Event, Right::Query, Right::Value, Right::ReadValue];
        let lists = rights.map(|right| (right.to_string(), self.patterns(right)));
        let others = [("deploy".to_owned(), &self.deploy[..]), ("drain".to_owned(), &self.drain[..])];

        let all = lists.into_iter().chain(others);
        all.flat_map(|(right, patterns)| patterns.iter().map(move |it| (right.clone(), it.as_str())))
    }

    /// The SHA-256 of its secret, in hexadecimal digits.
    #[doc(hidden)]
    pub fn hash(&self) -> &str {
        &self.sha256
    }

    /// The warning for `"deploy,restart"`. Keys are left out, because commas are common in them.
    pub(crate) fn warning(&self) -> Option<String> {
        let mut names =
            [&self.service, &self.event, &self.query, &self.deploy, &self.drain].into_iter().flatten();
        let name = logged_name(names.find(|name| name.contains(','))?.as_bytes());
        Some(format!(
            "'{name}' is one name that contains a comma; to allow several, list each in its own quotes"
        ))
    }

    /// Whether this is the result of [`hash`] for its secret. The comparison takes constant time.
    pub fn has_hash(&self, hash: &str) -> bool {
        self.sha256.to_ascii_lowercase().as_bytes().ct_eq(hash.as_bytes()).into()
    }

    pub fn check(&self, need: Need<'_>) -> Result<(), Refusal> {
        if self.allows(need) {
            return Ok(());
        }

        let grant = |right: Right, scope| grants::for_token(&self.name, &right.to_string(), scope);
        let missing = match need {
            _ if need.is_for_plans() => {
                format!("the right for the keys under '{PLAN_PREFIX}'; use `serf deploy` or `serf services minimum`")
            }
            Need::Name(Right::Query, name) if is_internal(name) => {
                format!("the right 'query' for '{}', which no token can get", logged_name(name.as_bytes()))
            }
            Need::AnyPattern(right) => format!("the right '{right}'; {}", grant(right, Scope::Unknown)),
            Need::Name(right, name) => return Err(self.lacks(&right.to_string(), name)),
            Need::Prefix(right, prefix) => {
                let (prefix, scope) = (logged_name(prefix.as_bytes()), Scope::Prefix(prefix.as_bytes()));
                format!("the right '{right}' for '{prefix}*'; {}", grant(right, scope))
            }
            Need::AnyToken | Need::Guest | Need::LocalGuest | Need::RpcAuth => {
                "a right that only rpc_auth has; no token can get it, so do this as root on the agent's machine".to_owned()
            }
        };
        Err(Refusal::Token { token: self.name.clone(), missing })
    }

    /// Checks the right `deploy` for the service with this name.
    pub fn check_deploy(&self, service: &str) -> Result<(), Refusal> {
        let is_allowed = self.deploy.iter().any(|pattern| covers_service(pattern, service));
        if is_allowed { Ok(()) } else { Err(self.lacks("deploy", service)) }
    }

    /// Whether it may deploy any service.
    pub fn may_deploy(&self) -> bool {
        !self.deploy.is_empty()
    }

    /// Checks the right `drain`, for the drains and the weights of the member with this name.
    #[doc(hidden)]
    pub fn check_drain(&self, member: &str) -> Result<(), Refusal> {
        let is_allowed = self.drain.iter().any(|pattern| covers_name(pattern, member.as_bytes()));
        if is_allowed { Ok(()) } else { Err(self.lacks("drain", member)) }
    }

    fn lacks(&self, right: &str, name: &str) -> Refusal {
        let grant = grants::for_token(&self.name, right, Scope::Name(name.as_bytes()));
        let missing = format!("the right '{right}' for '{}'; {grant}", logged_name(name.as_bytes()));
        Refusal::Token { token: self.name.clone(), missing }
    }

    /// Refuses the default ID of a check of another service, which would block the registration of that service.
    pub fn check_id_of_check(&self, service: &str, id: &str) -> Result<(), Refusal> {
        let Some(rest) = id.strip_prefix("service:") else { return Ok(()) };
        let is_numbered = rest
            .rsplit_once(':')
            .is_some_and(|(owner, number)| owner == service && number.parse::<usize>().is_ok());
        if rest == service || is_numbered {
            return Ok(());
        }

        let id = logged_name(id.as_bytes());
        let missing =
            format!("the right for the check ID '{id}' of another service; omit the prefix 'service:'");
        Err(Refusal::Token { token: self.name.clone(), missing })
    }

    fn allows(&self, need: Need<'_>) -> bool {
        match need {
            Need::AnyToken => true,
            Need::Guest | Need::LocalGuest | Need::RpcAuth => false,
            Need::AnyPattern(right) => self.has_pattern(right, |_| true),
            Need::Name(Right::Query, name) if is_internal(name) => false,
            _ if need.is_for_plans() => false,
            Need::Name(Right::Service, name) => {
                self.has_pattern(Right::Service, |pattern| covers_service(pattern, name))
            }
            Need::Name(right, name) => {
                self.has_pattern(right, |pattern| covers_name(pattern, name.as_bytes()))
            }
            Need::Prefix(right, prefix) => {
                self.has_pattern(right, |pattern| covers_prefix(pattern, prefix.as_bytes()))
            }
        }
    }

    fn has_pattern(&self, right: Right, covers: impl Fn(&str) -> bool) -> bool {
        let included: &[String] = if right == Right::ReadValue { &self.value } else { &[] };
        self.patterns(right).iter().chain(included).any(|pattern| covers(pattern))
    }

    fn patterns(&self, right: Right) -> &[String] {
        match right {
            Right::Service => &self.service,
            Right::Event => &self.event,
            Right::Query => &self.query,
            Right::Value => &self.value,
            Right::ReadValue => &self.read_value,
        }
    }
}

fn is_internal(query: &str) -> bool {
    query.as_bytes().starts_with(INTERNAL_PREFIX.as_ref())
}

fn covers_service(pattern: &str, name: &str) -> bool {
    covers_name(&pattern.to_ascii_lowercase(), name.to_ascii_lowercase().as_bytes())
}

/// The SHA-256 of a secret, in hexadecimal digits in lower case.
pub fn hash(secret: &[u8]) -> String {
    let mut text = String::new();
    for byte in digest(&SHA256, secret).as_ref() {
        text += &format!("{byte:02x}");
    }
    text
}

/// Returns the entry of the setting `tokens` for a secret, as one line of JSON. `rights` has lists of patterns by key.
///
/// # Errors
///
/// The name, a key or a pattern is invalid. The text has the remedy.
pub fn token_entry(name: &str, secret: &str, rights: &[(&str, Vec<String>)]) -> Result<String, String> {
    entry_with_hash(name, &hash(secret.as_bytes()), rights)
}

/// Like [`token_entry`], for the result of [`hash`].
pub fn entry_with_hash(name: &str, hash: &str, rights: &[(&str, Vec<String>)]) -> Result<String, String> {
    let mut entry = serde_json::json!({"name": name, "sha256": hash});
    for (key, patterns) in rights {
        entry[*key] = patterns.clone().into();
    }

    let token: Token = serde_json::from_value(entry).map_err(|error| error.to_string())?;
    token.validate().map_err(|error| error.to_string())?;
    serde_json::to_string(&token).map_err(|error| error.to_string())
}

impl From<Refusal> for RegistryError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(Arc::new(refusal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(key: &str, pattern: &str) -> Token {
        let entry = token_entry("ci", "secret", &[(key, vec![pattern.to_owned()])]).expect("valid");
        serde_json::from_str(&entry).expect("an entry")
    }

    #[test]
    fn entry_has_the_sha256_of_the_secret() {
        let expected =
            r#"{"name":"ci","sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"}"#;
        assert_eq!(token_entry("ci", "abc", &[("event", Vec::new())]).as_deref(), Ok(expected));

        let mut token = token("event", "x");
        token.sha256.make_ascii_uppercase();
        assert!(token.has_hash(&hash(b"secret")));
        assert!(!token.has_hash(&hash(b"secret2")));
    }

    #[test]
    fn pattern_is_a_name_or_a_prefix() {
        for (pattern, need, is_allowed) in [
            ("app/*", Need::Name(Right::Value, "app/x"), true),
            ("app/*", Need::Name(Right::Value, "App/x"), false),
            ("app/*", Need::Name(Right::Value, "app"), false),
            ("app/*", Need::Prefix(Right::Value, "app/"), true),
            ("app/*", Need::Prefix(Right::Value, "app/x/"), true),
            ("app/*", Need::Prefix(Right::Value, "app"), false),
            ("app/*", Need::Prefix(Right::Value, ""), false),
            ("app", Need::Name(Right::Value, "app"), true),
            ("app", Need::Name(Right::Value, "apple"), false),
            ("app", Need::Prefix(Right::Value, "app"), false),
            ("*", Need::Prefix(Right::Value, ""), true),
            ("*", Need::Name(Right::Event, "app"), false),
            ("*", Need::AnyPattern(Right::Service), false),
            ("*", Need::RpcAuth, false),
        ] {
            assert_eq!(token("value", pattern).allows(need), is_allowed, "{pattern} {need:?}");
        }
    }

    #[test]
    fn right_to_write_includes_the_right_to_read() {
        assert!(token("value", "a").allows(Need::Name(Right::ReadValue, "a")));
        assert!(!token("read_value", "a").allows(Need::Name(Right::Value, "a")));
    }

    #[test]
    fn service_matches_in_any_case() {
        assert!(token("service", "Web*").allows(Need::Name(Right::Service, "wEB-api")));
    }

    #[test]
    fn no_pattern_matches_an_internal_query() {
        for pattern in ["*", "_serf_*", "_serf_ping"] {
            assert!(!token("query", pattern).allows(Need::Name(Right::Query, "_serf_ping")), "{pattern}");
        }
    }

    #[test]
    fn refusal_names_the_missing_right_and_the_command_that_grants_it() {
        let refusal = token("event", "x").check(Need::Prefix(Right::ReadValue, "db\n")).expect_err("refused");
        assert_eq!(
            refusal.to_string(),
            "Permission denied: the token 'ci' lacks the right 'read_value' for 'db\\n*'; to grant it, run \
             `serf token add ci -extend -read-value=$'db\\n*'` as root on the agent's machine"
        );
    }

    #[test]
    fn invalid_entry_is_rejected() {
        for pattern in ["", "*a", "a*b", "**"] {
            assert!(token_entry("ci", "s", &[("event", vec![pattern.to_owned()])]).is_err(), "{pattern}");
        }
        for name in ["", "a b", "a\n"] {
            assert!(token_entry(name, "s", &[]).is_err(), "{name}");
        }

        let with_secret = Token { sha256: "secret".to_owned(), ..token("event", "x") };
        assert_eq!(with_secret.validate(), Err(InvalidToken::Hash));
    }
}
