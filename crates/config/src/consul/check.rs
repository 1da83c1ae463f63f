//! A check as Consul's clients and files define it, and Consul's rules for it.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Not;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use hyper::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;
use serfdom_checks::dialect::Dialect;
use serfdom_checks::endpoint::{Endpoint, InvalidAddress};
use serfdom_checks::grpc::GrpcCheck;
use serfdom_checks::http::{HttpCheck, Redirects};
use serfdom_checks::request::Request;
use serfdom_checks::tls::{Tls, Trust};
use serfdom_checks::url::Url;
use serfdom_checks::{EVERY_MIN, REQUEST_MAX, TARGET_MAX, Test};
use serfdom_discovery::check::Check;
use serfdom_discovery::check::service::{Kind, OnRegistration, Origin, ServiceCheck};
use serfdom_discovery::service::ID_MAX;
use serfdom_discovery::service::details::CheckDetails;
use serfdom_support::duration_text;
use serfdom_support::duration_text::is_unset;
use serfdom_support::text::logged_name;

use super::status::ConsulStatus;

/// Maximum length of the ID and of the name in bytes. Their defaults contain the ID or the name of the service.
const NAME_MAX: usize = 2 * ID_MAX;
/// Consul's default time limit of a connection or a request.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Consul's default time limit of a program.
const PROGRAM_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Consul raises shorter times to this. Applications that register before they listen rely on it.
const REMOVE_AFTER_MIN: Duration = Duration::from_secs(60);
/// Clients take a check whose ID has one of these prefixes for the state of the node, or for a maintenance.
const RESERVED_IDS: [&str; 3] = ["serfHealth", "_node_maintenance", "_service_maintenance:"];
/// Of these headers, Consul sends only the first value, and its default in place of an empty one.
const SINGLE_HEADERS: [&str; 2] = ["Host", "User-Agent"];

/// A check as written, with the defaults of its ID and name. An empty text means that a key is not set.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[debug("ConsulCheck({id})")] // The URL, the headers and the arguments may be secret.
#[serde(default, deny_unknown_fields)]
pub struct ConsulCheck {
    /// Unique on the node.
    pub id: String,
    /// The other default ID that release 0.1.0 gave this `ttl` check of a file. Applications may still report to it.
    #[serde(skip)]
    pub(crate) former_id: Option<String>,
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
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) disable_redirects: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) tls_server_name: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) tls_skip_verify: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) tcp: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) tcp_use_tls: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) udp: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) grpc: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) grpc_use_tls: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) h2ping: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) h2ping_use_tls: bool,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failures_before_warning: Option<NonZeroU32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) output_max_size: Option<NonZeroU32>,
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
    #[error("set '{0}' to 1 to {NAME_MAX} bytes")]
    Name(&'static str),
    #[error("the agent uses this ID for its own checks; set another one")]
    ReservedId,
    #[error(
        "a client cannot register a check that runs a command; use 'HTTP', 'TCP' or 'TTL', or put the service into a \
         file in 'consul_config_dir'"
    )]
    CommandOfClient,
    #[error("'{0}' has more than {TARGET_MAX} bytes; shorten it")]
    LongTarget(&'static str),
    #[error("'{0}' has a control character; remove it")]
    ControlCharacter(&'static str),
    #[error(
        "set one of 'HTTP', 'TCP', 'UDP', 'GRPC', 'H2PING', 'Args', 'TTL', 'AliasService' and 'AliasNode'"
    )]
    NoKind,
    #[error("a check with 'TTL' or an alias can be of no other kind; write two checks")]
    TwoKinds,
    #[error("a check with 'TTL' makes no attempts; remove 'Interval'")]
    TtlWithInterval,
    #[error("set 'Interval' to a time above 0, such as \"10s\"")]
    NoInterval,
    #[error("'Method' is '{}'; set one such as GET", logged_name(.0.as_bytes()))]
    Method(String),
    #[error("the header '{}' has a character that HTTP does not allow; remove it", logged_name(.0.as_bytes()))]
    Header(String),
    #[error("'Header' and 'Body' have more than {REQUEST_MAX} bytes; shorten them")]
    LongRequest,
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
    pub(super) fn has_ttl(&self) -> bool {
        !self.ttl.to_std().is_zero()
    }

    fn validate(&self, origin: Origin) -> Result<ServiceCheck, InvalidConsulCheck> {
        self.validate_names()?;
        if origin == Origin::Client && !self.args.is_empty() {
            return Err(InvalidConsulCheck::CommandOfClient);
        }
        self.validate_targets()?;

        let (name, kind) = match (self.test()?, self.has_ttl(), self.is_alias()) {
            (Some((name, test)), false, false) => (name, self.attempts(test)?),
            (None, true, false) => ("ttl", self.reports()?),
            (None, false, true) => ("alias", self.alias()),
            (None, false, false) => return Err(InvalidConsulCheck::NoKind),
            _ => return Err(InvalidConsulCheck::TwoKinds),
        };

        let time = self.deregister_critical_service_after.to_std();
        let remove_after = if time.is_zero() { None } else { Some(time.max(REMOVE_AFTER_MIN)) };
        let text = |time: &GoDuration| if is_unset(time) { "".into() } else { time.to_string().into() };
        let details = CheckDetails {
            title: self.name.clone(),
            notes: self.notes.clone(),
            kind: name.into(),
            interval: text(&self.interval),
            timeout: text(&self.timeout),
        };
        let output_max = self.output_max_size.map(|size| size.get() as usize);
        Ok(ServiceCheck {
            name: self.id.clone(),
            kind,
            remove_after,
            output_max,
            details: Some(Box::new(details)),
        })
    }

    fn validate_names(&self) -> Result<(), InvalidConsulCheck> {
        for (key, text) in [("ID", &self.id), ("Name", &self.name)] {
            if text.is_empty() || text.len() > NAME_MAX {
                return Err(InvalidConsulCheck::Name(key));
            }
        }
        if RESERVED_IDS.iter().any(|reserved| self.id.starts_with(reserved)) {
            return Err(InvalidConsulCheck::ReservedId);
        }
        Ok(())
    }

    fn validate_targets(&self) -> Result<(), InvalidConsulCheck> {
        for (key, text) in [
            ("HTTP", &self.http),
            ("TCP", &self.tcp),
            ("UDP", &self.udp),
            ("GRPC", &self.grpc),
            ("H2PING", &self.h2ping),
            ("TLSServerName", &self.tls_server_name),
            ("AliasNode", &self.alias_node),
            ("AliasService", &self.alias_service),
        ] {
            if text.len() > TARGET_MAX {
                return Err(InvalidConsulCheck::LongTarget(key));
            }
            if text.contains(|character: char| character.is_ascii_control()) {
                return Err(InvalidConsulCheck::ControlCharacter(key));
            }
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

        Ok(Kind::Reports {
            ttl: self.ttl.to_std().max(EVERY_MIN),
            first_status: self.status.into(),
            on_registration: OnRegistration::KeepsReport,
        })
    }

    fn attempts(&self, test: Test) -> Result<Kind, InvalidConsulCheck> {
        let (interval, timeout) = (self.interval.to_std(), self.timeout.to_std());
        if interval.is_zero() {
            return Err(InvalidConsulCheck::NoInterval);
        }

        let default_timeout =
            if matches!(test, Test::Program(_)) { PROGRAM_TIMEOUT_DEFAULT } else { TIMEOUT_DEFAULT };
        let check = Check {
            name: self.id.clone(),
            every: interval.max(EVERY_MIN),
            falls: self.failures_before_critical.max(1),
            has_own_falls: self.failures_before_critical > 0,
            warns: self
                .failures_before_warning
                .map(NonZeroU32::get)
                .filter(|count| *count <= self.failures_before_critical),
            rises: self.success_before_passing.max(1),
            has_own_rises: self.success_before_passing > 1,
            timeout: if timeout.is_zero() { default_timeout } else { timeout },
            test: Arc::new(test),
        };
        Ok(Kind::Attempts { check: Box::new(check), first_status: Some(self.status.into()) })
    }

    /// The `Type` of a check that makes attempts, and its test. Of several keys, Consul uses the first in this order.
    fn test(&self) -> Result<Option<(&'static str, Test)>, InvalidConsulCheck> {
        let tls = |is_used: bool| is_used.then(|| self.tls());

        Ok(Some(if !self.http.is_empty() {
            ("http", self.request()?)
        } else if !self.tcp.is_empty() {
            let server = Endpoint::parse(&self.tcp, tls(self.tcp_use_tls));
            ("tcp", or_invalid("TCP", server.map(Test::Connection)))
        } else if !self.udp.is_empty() {
            let server = Endpoint::parse(&self.udp, None);
            ("udp", or_invalid("UDP", server.map(Test::Udp)))
        } else if !self.grpc.is_empty() {
            let call = GrpcCheck::parse(&self.grpc, tls(self.grpc_use_tls), Dialect::Consul);
            ("grpc", or_invalid("GRPC", call.map(Test::Grpc)))
        } else if !self.args.is_empty() {
            ("script", Test::Program(self.args.clone()))
        } else if !self.h2ping.is_empty() {
            let server = Endpoint::parse(&self.h2ping, tls(self.h2ping_use_tls));
            ("h2ping", or_invalid("H2PING", server.map(Test::Ping)))
        } else {
            return Ok(None);
        }))
    }

    fn tls(&self) -> Tls {
        let trust = if self.tls_skip_verify { Trust::Any } else { Trust::System };
        Tls { trust, server_name: self.tls_server_name.clone(), dialect: Dialect::Consul }
    }

    fn request(&self) -> Result<Test, InvalidConsulCheck> {
        let method = if self.method.is_empty() { "GET" } else { &self.method };
        if method.parse::<Method>().is_err() {
            return Err(InvalidConsulCheck::Method(method.to_owned()));
        }

        let mut size = method.len() + self.body.len();
        let mut headers = Vec::new();
        for (name, values) in &self.header {
            let is_single = SINGLE_HEADERS.iter().any(|single| single.eq_ignore_ascii_case(name));
            for (index, value) in values.iter().enumerate() {
                size += name.len() + value.len();
                if size > REQUEST_MAX {
                    break;
                }
                if name.parse::<HeaderName>().is_err() || HeaderValue::from_bytes(value.as_bytes()).is_err() {
                    return Err(InvalidConsulCheck::Header(name.clone()));
                }
                if !is_single || (index == 0 && !value.is_empty()) {
                    headers.push((name.clone(), value.clone()));
                }
            }
        }
        if size > REQUEST_MAX {
            return Err(InvalidConsulCheck::LongRequest);
        }

        let mut request = match Url::parse(&self.http, Dialect::Consul) {
            Ok(url) => Request::get(url),
            Err(cause) => return Ok(Test::Invalid(format!("'HTTP' is not a valid URL: {cause}"))),
        };
        request.method = method.to_owned();
        request.headers = headers;
        request.body.clone_from(&self.body);

        let redirects = if self.disable_redirects { Redirects::Fail } else { Redirects::Follow };
        Ok(Test::Http(Box::new(HttpCheck::new(request, self.tls(), redirects))))
    }
}

fn or_invalid(key: &str, test: Result<Test, InvalidAddress>) -> Test {
    test.unwrap_or_else(|error| Test::Invalid(format!("'{key}' is invalid: {error}; write HOST:PORT")))
}
