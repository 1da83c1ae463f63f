//! The checks of a service. They need no name, and may wait for reports of the application instead of making attempts.

use std::time::Duration;

use serfdom::duration::GoDuration;

use super::outcome::Status;
use super::{Check, CheckSettings, EVERY_MIN, Test, attempts, is_unset, without_password};
use crate::model::names::validate_name;
use crate::model::service::announcement::ERROR_MAX;
use crate::model::service::details::CheckDetails;
use crate::support::text::printable;

/// Maximum number of checks of a service. Each one takes a task, and room in the member state.
pub(crate) const CHECKS_MAX: usize = 64;
/// Maximum length of the URL or address in a check that a client registers, in bytes. The agent stores it.
pub(crate) const TARGET_MAX: usize = 2048;

/// Where a service comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Configuration,
    /// A client has registered it. A client must not make the agent run commands or read files.
    Client,
}

/// A check of a service with valid settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceCheck {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// The agent removes the service when the check has failed for this long.
    pub(crate) remove_after: Option<Duration>,
    /// The status before the first result, if Consul's definition sets it.
    pub(crate) initial: Option<Status>,
    /// Present if it has Consul's definition.
    pub(crate) details: Option<Box<CheckDetails>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The agent tests the service.
    Attempts(Box<Check>),
    /// The application reports within this time.
    Ttl(Duration),
}

/// Validates the checks of one service, and names those without a name. The error says what is wrong and what to do.
pub(crate) fn validate(written: &[CheckSettings], origin: Origin) -> Result<Vec<ServiceCheck>, String> {
    if written.len() > CHECKS_MAX {
        return Err(format!("it has {} checks, and the limit is {CHECKS_MAX}; remove some", written.len()));
    }

    let mut checks: Vec<ServiceCheck> = Vec::new();
    for (index, settings) in written.iter().enumerate() {
        let is_earlier = |name: &str| checks.iter().any(|other| other.name == name);
        let is_taken = |name: &str| is_earlier(name) || written.iter().any(|other| other.name == name);

        let name = if settings.name.is_empty() {
            free_name(kind_name(settings), is_taken)
        } else {
            settings.name.clone()
        };
        if is_earlier(&name) {
            return Err(format!("checks[{index}]: another check has the name '{name}'; rename one of them"));
        }

        let check =
            for_service(settings, name, origin).map_err(|problem| format!("checks[{index}]: {problem}"))?;
        checks.push(check);
    }
    Ok(checks)
}

/// `http`, or else `http-2`, and so on.
fn free_name(kind: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut name = kind.to_owned();
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = format!("{kind}-{number}");
    }
    name
}

/// The keys that select the kind of a check, each with whether it is set.
fn kinds(settings: &CheckSettings) -> [(&'static str, bool); 4] {
    [
        ("http", !settings.http.is_empty()),
        ("tcp", !settings.tcp.is_empty()),
        ("run", !settings.run.is_empty()),
        ("ttl", !is_unset(&settings.ttl)),
    ]
}

fn kind_name(settings: &CheckSettings) -> &'static str {
    kinds(settings).into_iter().find(|(_, is_set)| *is_set).map_or("check", |(key, _)| key)
}

fn for_service(settings: &CheckSettings, name: String, origin: Origin) -> Result<ServiceCheck, String> {
    validate_origin(settings, origin)?;
    validate_name(&name).map_err(|error| error.to_string())?;
    if kinds(settings).iter().filter(|(_, is_set)| *is_set).count() != 1 {
        return Err("set exactly one of 'http', 'tcp', 'run' and 'ttl'".into());
    }

    let kind = match optional_time("ttl", settings.ttl)? {
        Some(ttl) => {
            let mut bare = CheckSettings::default();
            bare.name = settings.name.clone();
            bare.ttl = settings.ttl;
            bare.remove_after = settings.remove_after;
            if *settings != bare {
                return Err("a check with 'ttl' makes no attempts; remove all keys but 'name', 'ttl' and \
                            'remove_after'"
                    .into());
            }
            Kind::Ttl(ttl)
        }
        None => Kind::Attempts(Box::new(attempts(settings, &name)?)),
    };
    let remove_after = optional_time("remove_after", settings.remove_after)?;
    Ok(ServiceCheck { name, kind, remove_after, initial: None, details: None })
}

fn validate_origin(settings: &CheckSettings, origin: Origin) -> Result<(), String> {
    let length = settings.http.len().max(settings.tcp.len());
    let problem = match origin {
        Origin::Configuration if !is_unset(&settings.remove_after) => {
            "only a registered service can have 'remove_after'; remove the key".to_owned()
        }
        Origin::Client if !settings.run.is_empty() => {
            "a client cannot register a check that runs a command; use 'http', 'tcp' or 'ttl', or put the \
             service into a configuration file"
                .to_owned()
        }
        Origin::Client if !settings.tls_ca_file.is_empty() => {
            "a client cannot make the agent read a file; remove 'tls_ca_file', or put the service into a \
             configuration file"
                .to_owned()
        }
        Origin::Client if length > TARGET_MAX => {
            format!("'{}' has {length} bytes, and the limit is {TARGET_MAX}; shorten it", kind_name(settings))
        }
        Origin::Configuration | Origin::Client => return Ok(()),
    };
    Err(problem)
}

fn optional_time(key: &str, time: GoDuration) -> Result<Option<Duration>, String> {
    if is_unset(&time) {
        return Ok(None);
    }
    if time.to_std() < EVERY_MIN {
        return Err(format!("'{key}' is {time}; set at least {EVERY_MIN:?}"));
    }
    Ok(Some(time.to_std()))
}

impl ServiceCheck {
    /// An error as all members see it: one short line, without passwords in URLs and without the text of a server.
    pub(crate) fn public_error(&self, error: &str) -> String {
        let error = match &self.kind {
            // The output of the operator's own command is the reason of its failure.
            Kind::Attempts(check) if !matches!(check.test, Test::Run(_) | Test::Program(_)) => {
                check.without_output(error)
            }
            Kind::Attempts(_) | Kind::Ttl(_) => error,
        };

        public_line(error)
    }
}

/// A text as all members see it: one short line, without passwords in URLs.
pub(crate) fn public_line(text: &str) -> String {
    let mut line = String::new();
    for word in text.split_whitespace() {
        if line.len() >= ERROR_MAX {
            break;
        }
        let word = if word.contains(':') { without_password(word) } else { word.to_owned() };
        line += &printable(&word[..word.floor_char_boundary(ERROR_MAX)]);
        line.push(' ');
    }
    line[..line.floor_char_boundary(ERROR_MAX)].trim_end().to_owned()
}
