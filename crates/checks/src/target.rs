//! Mistakes in the host of a check.
//!
//! Like curl, a check accepts short forms of IPv4 such as `0` and `127.1`, unless they have two meanings.

use serfdom::address::{ip, mistake_in_host};
use serfdom::proto::wire::host::InvalidIpv4;
use serfdom_client::split_host_port;

use crate::dialect::Dialect;
use crate::url::Url;

/// Whether the C library would read another number than an operator does, as 8 for `010`.
pub(crate) fn is_ambiguous(error: &InvalidIpv4) -> bool {
    let is_octal = |part: &str| part.starts_with('0') && part.parse::<u64>().is_ok_and(|number| number > 7);
    error.address.split('.').any(is_octal)
}

/// Rejects an ambiguous host in the value of a key such as `tcp`.
pub fn validate(key: &str, text: &str) -> Result<(), InvalidIpv4> {
    match ip(&host(key, text, Dialect::Native).unwrap_or_default()) {
        Err(error) if is_ambiguous(&error) => Err(error),
        _ => Ok(()),
    }
}

/// The warning for a host that no other setting accepts.
pub fn warning(key: &str, text: &str, dialect: Dialect) -> Option<String> {
    let host = host(key, text, dialect)?;
    match ip(&host) {
        Err(error) if is_ambiguous(&error) => Some(format!("the check will fail: {error}")),
        Err(error) => Some(format!("the check may reach another host, or none: {error}")),
        Ok(_) => Some(format!("the check of {host:?} will fail: {}", mistake_in_host(&host)?)),
    }
}

fn host(key: &str, text: &str, dialect: Dialect) -> Option<String> {
    let address = match key {
        "http" => return Some(Url::parse(text, dialect).ok()?.host),
        "grpc" => text.split('/').next()?,
        _ => text,
    };
    Some(split_host_port(address).ok()?.0.to_owned())
}
