//! What each `SERVICE_*` label sets in a service. The fuzz targets include this file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serfdom::text::variable;
use serfdom_client::remote::services::{CheckSettings, ServiceSettings};

use super::label::{Label, Reason, Result};

/// As in registrator.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Labels by the end of their keys in lower case, such as `name`.
pub(super) type Attributes<'a> = BTreeMap<String, Label<'a>>;

/// Takes the labels that apply to each check of a service.
pub(super) fn check_options(
    attributes: &mut Attributes<'_>,
    warnings: &mut BTreeSet<String>,
) -> Result<CheckSettings> {
    let mut check = CheckSettings::default();
    // As in Consul, one attempt decides.
    (check.falls, check.rises, check.every) = (1, 1, CHECK_INTERVAL.into());

    if let Some(label) = attributes.remove("check_interval") {
        check.every = label.duration()?;
    }
    if let Some(label) = attributes.remove("check_timeout") {
        check.timeout = label.duration()?;
    }
    if let Some(label) = attributes.remove("check_headers") {
        // A header may be secret.
        let hidden = Label { value: "(not shown)", ..label };
        let headers =
            variable::tags(label.value).map_err(|_| hidden.expected("NAME=VALUE, with commas between"))?;
        check.headers =
            headers.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    }
    check.grpc_tls = attributes.remove("check_grpc_use_tls").is_some_and(|label| !label.is_off());
    check.tls_skip_verify = attributes.remove("check_tls_skip_verify").is_some_and(|label| !label.is_off());

    for (name, reason) in [
        ("check_deregister_after", "a service ends with its container"),
        ("check_initial_status", "the first attempt decides"),
        ("check_http_method", "the check sends GET"),
        ("check_https_method", "the check sends GET"),
    ] {
        if let Some(label) = attributes.remove(name) {
            warnings.insert(format!("label {} has no effect: {reason}", label.shown()));
        }
    }
    Ok(check)
}

/// Applies the label with the attribute `name`.
pub(super) fn apply(
    service: &mut ServiceSettings,
    name: &str,
    label: Label<'_>,
    endpoint: SocketAddr,
    options: &CheckSettings,
) -> Result<()> {
    match name {
        "address" | "ignore" | "port" => {}
        "name" => service.name = label.value.to_owned(),
        "id" => service.id = label.value.to_owned(),
        "tags" => service.tags = split_tags(label.value),
        "weight" => {
            service.weight = label.value.parse().map_err(|_| label.expected("a number from 1 to 65535"))?
        }
        _ => match name.strip_prefix("check_") {
            Some(kind) => service.checks.extend(check(kind, label, endpoint, options)?),
            None => service.meta.extend([(name.to_owned(), label.value.to_owned())]),
        },
    }
    Ok(())
}

fn check(
    kind: &str,
    label: Label<'_>,
    endpoint: SocketAddr,
    options: &CheckSettings,
) -> Result<Option<CheckSettings>> {
    let mut check = options.clone();
    match kind {
        // Any other beginning could change the host of the URL.
        "http" | "https" if !label.value.starts_with('/') => {
            return Err(label.expected("a path, such as /health"));
        }
        "http" | "https" => check.http = format!("{kind}://{endpoint}{}", label.value),
        "tcp" | "grpc" if label.is_off() => return Ok(None),
        "tcp" => check.tcp = endpoint.to_string(),
        "grpc" => check.grpc = endpoint.to_string(),
        _ => return Err(label.error(Reason::UnknownCheck)),
    }

    if check.http.is_empty() {
        check.headers.clear();
    }
    check.grpc_tls &= kind == "grpc";
    check.tls_skip_verify &= kind == "https" || check.grpc_tls;
    Ok(Some(check))
}

/// A list as in a variable. As in registrator, a comma after a backslash is part of its tag.
fn split_tags(text: &str) -> Vec<String> {
    // This code point is reserved for the internal use of programs.
    const KEPT_COMMA: &str = "\u{ffff}";

    let text = text.replace("\\,", KEPT_COMMA);
    variable::items(&text).map(|tag| tag.replace(KEPT_COMMA, ",")).collect()
}
