//! A check as Consul's clients and files define it, and Consul's rules for it.

use std::collections::BTreeMap;
use std::ops::Not;
use std::time::Duration;

use hyper::Method;
use hyper::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;

use crate::checks::http::HttpCheck;
use crate::checks::outcome::Status;
use crate::checks::service::{CHECKS_MAX, Kind, Origin, ServiceCheck, TARGET_MAX};
use crate::checks::tls::Trust;
use crate::checks::url::Request;
use crate::checks::{Check, EVERY_MIN, Test, validate_address};
use crate::model::service::ID_MAX;
use crate::model::service::details::CheckDetails;
use crate::model::tags::has_control_character;
use crate::support::duration_text::{self, is_unset};
use crate::support::text::logged_name;

/// Maximum length of the ID and of the name in bytes. Their defaults contain the ID or the name of the service.
const NAME_MAX: usize = 2 * ID_MAX;
/// Maximum size of the headers and the body together, in bytes. The agent stores them. Servers accept 8 KiB of headers.
const REQUEST_MAX: usize = 32 << 10;
/// Consul's default time limit of a connection or a request.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Consul's default time limit of a program.
const PROGRAM_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Consul raises shorter times to this. Applications that register before they listen rely on it.
const REMOVE_AFTER_MIN: Duration = Duration::from_secs(60);
/// Clients take a check whose ID has one of these prefixes for the state of the node, or for a maintenance.
const RESERVED_IDS: [&str; 3] = ["serfHealth", "_node_maintenance", "_service_maintenance:"];

/// A check as written, with the defaults of its ID and name. An empty text means that a key is not set.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[debug("ConsulCheck({id})")] // The URL, the headers and the arguments may be secret.
#[serde(default, deny_unknown_fields)]
pub(crate) struct ConsulCheck {
    /// Unique on the node.
    pub(crate) id: String,
    pub(crate) name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) notes: String,
    /// The status before the first result.
    pub(crate) status: Status,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) http: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) method: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) header: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) body: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) tls_server_name: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) tls_skip_verify: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) tcp: String,
    /// A program and its arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) args: Vec<String>,
    #[serde(with = "duration_text", skip_serializing_if = "is_unset")]
    pub(crate) ttl: GoDuration,
    #[serde(with = "duration_text", skip_serializing_if = "is_unset")]
    pub(crate) interval: GoDuration,
    #[serde(with = "duration_text", skip_serializing_if = "is_unset")]
    pub(crate) timeout: GoDuration,
    #[serde(with = "duration_text", skip_serializing_if = "is_unset")]
    pub(crate) deregister_critical_service_after: GoDuration,
    pub(crate) success_before_passing: u32,
    pub(crate) failures_before_critical: u32,
}

/// Validates the checks of one service. The error says what is wrong and what to do.
pub(crate) fn validate(written: &[ConsulCheck], origin: Origin) -> Result<Vec<ServiceCheck>, String> {
    if written.len() > CHECKS_MAX {
        return Err(format!("it has {} checks, and the limit is {CHECKS_MAX}; remove some", written.len()));
    }

    let mut checks: Vec<ServiceCheck> = Vec::new();
    for check in written {
        let id = logged_name(check.id.as_bytes());
        if checks.iter().any(|other| other.name == check.id) {
            return Err(format!("two checks have the ID '{id}'; change one of them"));
        }
        checks.push(check.validate(origin).map_err(|problem| format!("check '{id}': {problem}"))?);
    }
    Ok(checks)
}

impl ConsulCheck {
    fn validate(&self, origin: Origin) -> Result<ServiceCheck, String> {
        self.validate_names()?;
        if origin == Origin::Client && !self.args.is_empty() {
            return Err(
                "a client cannot register a check that runs a command; use 'HTTP', 'TCP' or 'TTL', or \
                        put the service into a file in 'consul_config_dir'"
                    .into(),
            );
        }
        if self.http.len().max(self.tcp.len()) > TARGET_MAX {
            return Err(format!("its URL or address has more than {TARGET_MAX} bytes; shorten it"));
        }

        let is_set =
            [!self.http.is_empty(), !self.tcp.is_empty(), !self.args.is_empty(), !is_unset(&self.ttl)];
        let (name, kind) = match is_set {
            [true, false, false, false] => ("http", self.attempts(self.request()?, TIMEOUT_DEFAULT)?),
            [false, true, false, false] => ("tcp", self.attempts(self.connection()?, TIMEOUT_DEFAULT)?),
            [false, false, true, false] => {
                ("script", self.attempts(Test::Program(self.args.clone()), PROGRAM_TIMEOUT_DEFAULT)?)
            }
            [false, false, false, true] => ("ttl", self.reports()?),
            _ => return Err("set exactly one of 'HTTP', 'TCP', 'Args' and 'TTL'".into()),
        };

        let time = self.deregister_critical_service_after.to_std();
        let remove_after = if time.is_zero() { None } else { Some(time.max(REMOVE_AFTER_MIN)) };
        let details = CheckDetails { title: self.name.clone(), notes: self.notes.clone(), kind: name.into() };
        Ok(ServiceCheck {
            name: self.id.clone(),
            kind,
            remove_after,
            initial: Some(self.status),
            details: Some(Box::new(details)),
        })
    }

    fn validate_names(&self) -> Result<(), String> {
        for (key, text) in [("ID", &self.id), ("Name", &self.name)] {
            if text.is_empty() || text.len() > NAME_MAX || has_control_character(text) {
                return Err(format!("set '{key}' to 1 to {NAME_MAX} bytes, without control characters"));
            }
        }
        if RESERVED_IDS.iter().any(|reserved| self.id.starts_with(reserved)) {
            return Err("the agent uses this ID for its own checks; set another one".into());
        }
        Ok(())
    }

    fn reports(&self) -> Result<Kind, String> {
        if !is_unset(&self.interval) {
            return Err("a check with 'TTL' makes no attempts; remove 'Interval'".into());
        }
        if self.ttl.to_std() < EVERY_MIN {
            return Err(format!("'TTL' is {}; set at least {EVERY_MIN:?}", self.ttl));
        }
        Ok(Kind::Ttl(self.ttl.to_std()))
    }

    fn attempts(&self, test: Test, default_timeout: Duration) -> Result<Kind, String> {
        let (interval, timeout) = (self.interval.to_std(), self.timeout.to_std());
        if interval.is_zero() {
            return Err("set 'Interval' to a time above 0, such as \"10s\"".into());
        }

        Ok(Kind::Attempts(Box::new(Check {
            name: self.id.clone(),
            every: interval.max(EVERY_MIN),
            falls: self.failures_before_critical.max(1),
            rises: self.success_before_passing.max(1),
            timeout: if timeout.is_zero() { default_timeout } else { timeout },
            test,
        })))
    }

    fn connection(&self) -> Result<Test, String> {
        // Consul's checks read `:PORT` as a port of this machine.
        let is_local = self.tcp.starts_with(':');
        let address = if is_local { format!("localhost{}", self.tcp) } else { self.tcp.clone() };

        validate_address(&address)
            .map_err(|reason| format!("'TCP' is {:?}: {reason}; write HOST:PORT", self.tcp))?;
        Ok(Test::Tcp(address))
    }

    /// An error never quotes the value of a header, which may be secret.
    fn request(&self) -> Result<Test, String> {
        let method = if self.method.is_empty() { "GET" } else { &self.method };
        if method.parse::<Method>().is_err() {
            return Err(format!("'Method' is '{}'; set one such as GET", logged_name(method.as_bytes())));
        }

        let mut size = method.len() + self.body.len();
        let mut headers = Vec::new();
        for (name, values) in &self.header {
            for value in values {
                size += name.len() + value.len();
                if size > REQUEST_MAX {
                    break;
                }
                if name.parse::<HeaderName>().is_err() || HeaderValue::from_bytes(value.as_bytes()).is_err() {
                    let name = logged_name(name.as_bytes());
                    return Err(format!(
                        "the header '{name}' has a character that HTTP does not allow; remove it"
                    ));
                }
                headers.push((name.clone(), value.clone()));
            }
        }
        if size > REQUEST_MAX {
            return Err(format!("'Header' and 'Body' have more than {REQUEST_MAX} bytes; shorten them"));
        }

        // Clients set `TLSSkipVerify` for plain HTTP too.
        let is_https = self.http.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
        let trust = if self.tls_skip_verify && is_https { Trust::Any } else { Trust::System };

        let request = Request { method: method.to_owned(), headers, body: self.body.clone() };
        Ok(Test::Http(HttpCheck::new(&self.http, &self.tls_server_name, trust)?.with_consul_rules(request)))
    }
}
