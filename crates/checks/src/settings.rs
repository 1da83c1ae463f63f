//! The checks of the agent's own format: their validation, and their rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{HeaderName, HeaderValue};
use serfdom::duration::GoDuration;
use serfdom_discovery::check::Check;
use serfdom_discovery::check::service::{Kind, OnRegistration, Origin, ServiceCheck};
use serfdom_discovery::names::{InvalidName, validate_name};
use serfdom_discovery::service::CheckStatus;
use serfdom_support::duration_text::is_unset;

use crate::dialect::Dialect;
use crate::endpoint::{Endpoint, InvalidAddress};
use crate::grpc::GrpcCheck;
use crate::http::{HttpCheck, Redirects};
use crate::request::Request;
use crate::tls::{Tls, TlsError, Trust};
use crate::url::{Url, without_zone};
use crate::{CheckSettings, EVERY_MIN, REQUEST_MAX, TARGET_MAX, Test};

/// What is wrong with a check, and what to do. No text quotes a header, which may be secret.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCheck {
    #[error(transparent)]
    Name(#[from] InvalidName),
    #[error("another check has the name '{0}'; rename one of them")]
    NameTaken(String),
    #[error("set exactly one of 'http', 'tcp', 'grpc' and 'run'")]
    KindOfNode,
    #[error("set exactly one of 'http', 'tcp', 'grpc', 'run' and 'ttl'")]
    KindOfService,
    #[error("only a service's check can have 'ttl' or 'remove_after'; move it into 'services'")]
    KeyOfService,
    #[error(
        "health checks report their results in tags, which protocol 2 does not support; remove 'protocol'"
    )]
    OldProtocol,
    #[error("'tcp' is {address:?}: {source}; write HOST:PORT")]
    Address { address: String, source: InvalidAddress },
    #[error("'grpc' is {target:?}: {source}; write HOST:PORT or HOST:PORT/SERVICE")]
    GrpcTarget { target: String, source: InvalidAddress },
    #[error("'grpc_tls' needs a server; set 'grpc'")]
    NoGrpc,
    #[error("'{key}' is {time}; set at least {EVERY_MIN:?}")]
    TooShort { key: &'static str, time: GoDuration },
    #[error("'timeout', 'falls' and 'rises' must be greater than 0")]
    Zero,
    #[error("set only one of 'tls_ca_file' and 'tls_skip_verify'")]
    TwoTrusts,
    #[error(
        "'server_name', 'tls_ca_file' and 'tls_skip_verify' need a URL or TLS; set 'http', or 'grpc' with 'grpc_tls'"
    )]
    NoUrl,
    #[error("'http' is not a valid URL: {0}")]
    Url(&'static str),
    #[error("'tls_ca_file' and 'tls_skip_verify' need HTTPS; start 'http' with https://")]
    NoHttps,
    #[error("'headers' needs a URL; set 'http'")]
    HeadersWithoutUrl,
    #[error(
        r#"'headers' has a character that HTTP does not allow; write it as {{"X-Forwarded-Proto": "https"}}"#
    )]
    Header,
    #[error("'headers' has more than {REQUEST_MAX} bytes; shorten it")]
    LongHeaders,
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("a check with 'ttl' makes no attempts; remove all keys but 'name', 'ttl' and 'remove_after'")]
    TtlWithAttempts,
    #[error("only a registered service can have 'remove_after'; remove the key")]
    ConfiguredRemoval,
    #[error(
        "a client cannot register a check that runs a command; use 'http', 'tcp' or 'ttl', or put the service into a \
         configuration file"
    )]
    CommandOfClient,
    #[error(
        "a client cannot make the agent read a file; remove 'tls_ca_file', or put the service into a configuration file"
    )]
    FileOfClient,
    #[error("'{key}' has {length} bytes, and the limit is {TARGET_MAX}; shorten it")]
    TooLong { key: &'static str, length: usize },
}

/// An invalid check of a service, with its position.
#[derive(Debug, thiserror::Error)]
#[error("checks[{index}]: {source}")]
pub struct InvalidChecks {
    index: usize,
    source: InvalidCheck,
}

/// Validates a check of the node.
pub fn node_check(settings: &CheckSettings) -> Result<Check, InvalidCheck> {
    if !is_unset(&settings.ttl) || !is_unset(&settings.remove_after) {
        return Err(InvalidCheck::KeyOfService);
    }
    validate_name(&settings.name)?;
    if kinds(settings).count() != 1 {
        return Err(InvalidCheck::KindOfNode);
    }
    attempts(settings, &settings.name)
}

/// Validates the checks of one service, and names those without a name.
pub fn service_checks(written: &[CheckSettings], origin: Origin) -> Result<Vec<ServiceCheck>, InvalidChecks> {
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
            return Err(InvalidChecks { index, source: InvalidCheck::NameTaken(name) });
        }

        checks.push(service_check(settings, name, origin).map_err(|source| InvalidChecks { index, source })?);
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

/// The keys that select the kind of a check, if they are set.
fn kinds(settings: &CheckSettings) -> impl Iterator<Item = &'static str> {
    let keys = [
        ("http", !settings.http.is_empty()),
        ("tcp", !settings.tcp.is_empty()),
        ("grpc", !settings.grpc.is_empty()),
        ("run", !settings.run.is_empty()),
        ("ttl", !is_unset(&settings.ttl)),
    ];
    keys.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| key)
}

fn kind_name(settings: &CheckSettings) -> &'static str {
    kinds(settings).next().unwrap_or("check")
}

fn service_check(
    settings: &CheckSettings,
    name: String,
    origin: Origin,
) -> Result<ServiceCheck, InvalidCheck> {
    validate_origin(settings, origin)?;
    validate_name(&name)?;
    if kinds(settings).count() != 1 {
        return Err(InvalidCheck::KindOfService);
    }

    let kind = match optional_time("ttl", settings.ttl)? {
        Some(ttl) => reports(settings, ttl)?,
        None => Kind::Attempts { check: Box::new(attempts(settings, &name)?), first_status: None },
    };
    let remove_after = optional_time("remove_after", settings.remove_after)?;
    Ok(ServiceCheck { name, kind, remove_after, output_max: None, details: None })
}

fn validate_origin(settings: &CheckSettings, origin: Origin) -> Result<(), InvalidCheck> {
    let length = settings.http.len().max(settings.tcp.len()).max(settings.grpc.len());
    match origin {
        Origin::Configuration if !is_unset(&settings.remove_after) => Err(InvalidCheck::ConfiguredRemoval),
        Origin::Client if !settings.run.is_empty() => Err(InvalidCheck::CommandOfClient),
        Origin::Client if !settings.tls_ca_file.is_empty() => Err(InvalidCheck::FileOfClient),
        Origin::Client if length > TARGET_MAX => {
            Err(InvalidCheck::TooLong { key: kind_name(settings), length })
        }
        Origin::Configuration | Origin::Client => Ok(()),
    }
}

fn reports(settings: &CheckSettings, ttl: Duration) -> Result<Kind, InvalidCheck> {
    let mut bare = CheckSettings::default();
    bare.name.clone_from(&settings.name);
    bare.ttl = settings.ttl;
    bare.remove_after = settings.remove_after;
    if *settings != bare {
        return Err(InvalidCheck::TtlWithAttempts);
    }

    Ok(Kind::Reports { ttl, first_status: CheckStatus::Passing, on_registration: OnRegistration::Passes })
}

/// Validates the keys of a check that has one of `http`, `tcp`, `grpc` and `run`.
fn attempts(settings: &CheckSettings, name: &str) -> Result<Check, InvalidCheck> {
    let CheckSettings { tcp, every, timeout, falls, rises, .. } = settings;
    if !tcp.is_empty() {
        Endpoint::parse(tcp, None)
            .map_err(|source| InvalidCheck::Address { address: tcp.clone(), source })?;
    }

    if every.to_std() < EVERY_MIN {
        return Err(InvalidCheck::TooShort { key: "every", time: *every });
    }
    if timeout.to_std().is_zero() || *falls == 0 || *rises == 0 {
        return Err(InvalidCheck::Zero);
    }

    Ok(Check {
        name: name.to_owned(),
        every: every.to_std(),
        falls: *falls,
        has_own_falls: settings.has_falls(),
        warns: None,
        rises: *rises,
        has_own_rises: *rises != CheckSettings::default().rises,
        timeout: timeout.to_std(),
        test: Arc::new(test(settings)?),
    })
}

fn test(settings: &CheckSettings) -> Result<Test, InvalidCheck> {
    let trust = match (settings.tls_ca_file.as_str(), settings.tls_skip_verify) {
        ("", false) => Trust::System,
        ("", true) => Trust::Any,
        (path, false) => Trust::File(path.into()),
        (_, true) => return Err(InvalidCheck::TwoTrusts),
    };
    let has_tls_keys = trust != Trust::System || !settings.server_name.is_empty();
    let tls = Tls { trust, server_name: settings.server_name.clone(), dialect: Dialect::Native };

    if settings.grpc_tls && settings.grpc.is_empty() {
        return Err(InvalidCheck::NoGrpc);
    }
    if has_tls_keys && settings.http.is_empty() && !settings.grpc_tls {
        return Err(InvalidCheck::NoUrl);
    }
    if !settings.headers.is_empty() && settings.http.is_empty() {
        return Err(InvalidCheck::HeadersWithoutUrl);
    }

    if !settings.http.is_empty() {
        http_test(&settings.http, &settings.headers, tls)
    } else if !settings.grpc.is_empty() {
        grpc_test(&settings.grpc, settings.grpc_tls.then_some(tls))
    } else if !settings.tcp.is_empty() {
        Ok(Test::Tcp(settings.tcp.clone()))
    } else {
        Ok(Test::Run(settings.run.clone()))
    }
}

fn http_test(url: &str, headers: &BTreeMap<String, String>, tls: Tls) -> Result<Test, InvalidCheck> {
    let mut request = Request::get(Url::parse(url, Dialect::Native).map_err(InvalidCheck::Url)?);
    if !request.url.is_https() && tls.trust != Trust::System {
        return Err(InvalidCheck::NoHttps);
    }
    validate_headers(headers)?;
    request.headers = headers.clone().into_iter().collect();

    if !tls.server_name.is_empty() {
        tls.validate(&tls.server_name)?;
        request.virtual_host = Some(tls.server_name.clone());
    } else if request.url.is_https() {
        tls.validate(without_zone(&request.url.host))?;
    }
    Ok(Test::Http(Box::new(HttpCheck::new(request, tls, Redirects::Pass))))
}

fn validate_headers(headers: &BTreeMap<String, String>) -> Result<(), InvalidCheck> {
    let size: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if size > REQUEST_MAX {
        return Err(InvalidCheck::LongHeaders);
    }

    for (name, value) in headers {
        if name.parse::<HeaderName>().is_err() || HeaderValue::from_bytes(value.as_bytes()).is_err() {
            return Err(InvalidCheck::Header);
        }
    }
    Ok(())
}

fn grpc_test(target: &str, tls: Option<Tls>) -> Result<Test, InvalidCheck> {
    let check = GrpcCheck::parse(target, tls, Dialect::Native)
        .map_err(|source| InvalidCheck::GrpcTarget { target: target.to_owned(), source })?;

    if let Some(tls) = &check.server.tls {
        tls.validate(check.server.server_name())?;
    }
    Ok(Test::Grpc(check))
}

fn optional_time(key: &'static str, time: GoDuration) -> Result<Option<Duration>, InvalidCheck> {
    if is_unset(&time) {
        return Ok(None);
    }
    if time.to_std() < EVERY_MIN {
        return Err(InvalidCheck::TooShort { key, time });
    }
    Ok(Some(time.to_std()))
}
