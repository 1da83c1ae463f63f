//! A check as Consul's clients and files define it, and Consul's rules for it.

use std::collections::BTreeMap;
use std::ops::Not;
use std::time::Duration;

use hyper::Method;
use hyper::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;

use super::status::ConsulStatus;
use crate::checks::http::{HttpCheck, InvalidRequest, Redirects, StatusRules};
use crate::checks::service::{Kind, OnRegistration, Origin, ServiceCheck, TARGET_MAX};
use crate::checks::tls::Trust;
use crate::checks::url::Request;
use crate::checks::{Check, EVERY_MIN, InvalidAddress, Test, validate_address};
use crate::model::service::details::CheckDetails;
use crate::model::service::{CheckStatus, ID_MAX};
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
/// A status from 200 to 299 is a success, and 429 is a warning.
const STATUS_RULES: StatusRules =
    StatusRules { redirects: Redirects::Fail, too_many_requests: CheckStatus::Warning, shows_success: true };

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
    pub(crate) status: ConsulStatus,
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
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) alias_node: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) alias_service: String,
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

/// What is wrong with the checks of a service, and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidConsulChecks {
    #[error("two checks have the ID '{}'; change one of them", logged_name(.0.as_bytes()))]
    IdTaken(String),
    #[error("check '{}': {source}", logged_name(.id.as_bytes()))]
    Check { id: String, source: InvalidConsulCheck },
}

/// What is wrong with one check, and what to do. No text quotes the value of a header, which may be secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidConsulCheck {
    /// The text of this key is invalid.
    #[error("set '{0}' to 1 to {NAME_MAX} bytes, without control characters")]
    Name(&'static str),
    #[error("the agent uses this ID for its own checks; set another one")]
    ReservedId,
    #[error(
        "a client cannot register a check that runs a command; use 'HTTP', 'TCP' or 'TTL', or put the service into a \
         file in 'consul_config_dir'"
    )]
    CommandOfClient,
    #[error("its URL or address has more than {TARGET_MAX} bytes; shorten it")]
    LongTarget,
    #[error("set exactly one of 'HTTP', 'TCP', 'Args' and 'TTL'")]
    Kind,
    #[error("a check with 'TTL' makes no attempts; remove 'Interval'")]
    TtlWithInterval,
    #[error("'TTL' is {0}; set at least {EVERY_MIN:?}")]
    ShortTtl(GoDuration),
    #[error("set 'Interval' to a time above 0, such as \"10s\"")]
    NoInterval,
    #[error("'TCP' is {address:?}: {source}; write HOST:PORT")]
    Address { address: String, source: InvalidAddress },
    #[error("'Method' is '{}'; set one such as GET", logged_name(.0.as_bytes()))]
    Method(String),
    #[error("the header '{}' has a character that HTTP does not allow; remove it", logged_name(.0.as_bytes()))]
    Header(String),
    #[error("'Header' and 'Body' have more than {REQUEST_MAX} bytes; shorten them")]
    LongRequest,
    #[error(transparent)]
    Request(#[from] InvalidRequest),
}

/// The ID that Consul's clients compute for the check at `index` of the `count` checks of a service.
pub(crate) fn default_check_id(service: &str, index: usize, count: usize) -> String {
    if count == 1 { format!("service:{service}") } else { format!("service:{service}:{}", index + 1) }
}

/// Validates the checks of one service.
pub(crate) fn validate(
    written: &[ConsulCheck],
    origin: Origin,
) -> Result<Vec<ServiceCheck>, InvalidConsulChecks> {
    let mut checks: Vec<ServiceCheck> = Vec::new();
    for check in written {
        let id = check.id.clone();
        if checks.iter().any(|other| other.name == id) {
            return Err(InvalidConsulChecks::IdTaken(id));
        }
        checks.push(check.validate(origin).map_err(|source| InvalidConsulChecks::Check { id, source })?);
    }
    Ok(checks)
}

impl ConsulCheck {
    fn validate(&self, origin: Origin) -> Result<ServiceCheck, InvalidConsulCheck> {
        self.validate_names()?;
        if origin == Origin::Client && !self.args.is_empty() {
            return Err(InvalidConsulCheck::CommandOfClient);
        }
        if self.http.len().max(self.tcp.len()) > TARGET_MAX {
            return Err(InvalidConsulCheck::LongTarget);
        }

        let is_set =
            [!self.http.is_empty(), !self.tcp.is_empty(), !self.args.is_empty(), !is_unset(&self.ttl)];
        let (name, kind) = match is_set {
            [false, false, false, false] if self.is_alias() => ("alias", self.alias()),
            _ if self.is_alias() => return Err(InvalidConsulCheck::Kind),
            [true, false, false, false] => ("http", self.attempts(self.request()?, TIMEOUT_DEFAULT)?),
            [false, true, false, false] => ("tcp", self.attempts(self.connection()?, TIMEOUT_DEFAULT)?),
            [false, false, true, false] => {
                ("script", self.attempts(Test::Program(self.args.clone()), PROGRAM_TIMEOUT_DEFAULT)?)
            }
            [false, false, false, true] => ("ttl", self.reports()?),
            _ => return Err(InvalidConsulCheck::Kind),
        };

        let time = self.deregister_critical_service_after.to_std();
        let remove_after = if time.is_zero() { None } else { Some(time.max(REMOVE_AFTER_MIN)) };
        let details = CheckDetails { title: self.name.clone(), notes: self.notes.clone(), kind: name.into() };
        Ok(ServiceCheck { name: self.id.clone(), kind, remove_after, details: Some(Box::new(details)) })
    }

    fn validate_names(&self) -> Result<(), InvalidConsulCheck> {
        for (key, text) in [("ID", &self.id), ("Name", &self.name)] {
            if text.is_empty() || text.len() > NAME_MAX || has_control_character(text) {
                return Err(InvalidConsulCheck::Name(key));
            }
        }
        if RESERVED_IDS.iter().any(|reserved| self.id.starts_with(reserved)) {
            return Err(InvalidConsulCheck::ReservedId);
        }
        Ok(())
    }

    fn is_alias(&self) -> bool {
        !self.alias_node.is_empty() || !self.alias_service.is_empty()
    }

    fn alias(&self) -> Kind {
        Kind::Alias { node: self.alias_node.clone(), service: self.alias_service.clone() }
    }

    fn reports(&self) -> Result<Kind, InvalidConsulCheck> {
        if !is_unset(&self.interval) {
            return Err(InvalidConsulCheck::TtlWithInterval);
        }
        if self.ttl.to_std() < EVERY_MIN {
            return Err(InvalidConsulCheck::ShortTtl(self.ttl));
        }

        Ok(Kind::Reports {
            ttl: self.ttl.to_std(),
            first_status: self.status.into(),
            on_registration: OnRegistration::KeepsReport,
        })
    }

    fn attempts(&self, test: Test, default_timeout: Duration) -> Result<Kind, InvalidConsulCheck> {
        let (interval, timeout) = (self.interval.to_std(), self.timeout.to_std());
        if interval.is_zero() {
            return Err(InvalidConsulCheck::NoInterval);
        }

        let check = Check {
            name: self.id.clone(),
            every: interval.max(EVERY_MIN),
            falls: self.failures_before_critical.max(1),
            rises: self.success_before_passing.max(1),
            timeout: if timeout.is_zero() { default_timeout } else { timeout },
            test,
        };
        Ok(Kind::Attempts { check: Box::new(check), first_status: Some(self.status.into()) })
    }

    fn connection(&self) -> Result<Test, InvalidConsulCheck> {
        // Consul's checks read `:PORT` as a port of this machine.
        let is_local = self.tcp.starts_with(':');
        let address = if is_local { format!("localhost{}", self.tcp) } else { self.tcp.clone() };

        validate_address(&address)
            .map_err(|source| InvalidConsulCheck::Address { address: self.tcp.clone(), source })?;
        Ok(Test::Tcp(address))
    }

    fn request(&self) -> Result<Test, InvalidConsulCheck> {
        let method = if self.method.is_empty() { "GET" } else { &self.method };
        if method.parse::<Method>().is_err() {
            return Err(InvalidConsulCheck::Method(method.to_owned()));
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
                    return Err(InvalidConsulCheck::Header(name.clone()));
                }
                headers.push((name.clone(), value.clone()));
            }
        }
        if size > REQUEST_MAX {
            return Err(InvalidConsulCheck::LongRequest);
        }

        // Clients set `TLSSkipVerify` for plain HTTP too.
        let is_https = self.http.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
        let trust = if self.tls_skip_verify && is_https { Trust::Any } else { Trust::System };

        let request = Request { method: method.to_owned(), headers, body: self.body.clone() };
        Ok(Test::Http(HttpCheck::new(&self.http, &self.tls_server_name, trust, request, STATUS_RULES)?))
    }
}
