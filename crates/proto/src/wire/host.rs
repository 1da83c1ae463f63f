//! Parses the host part of addresses that operators enter.

use alloc::string::String;
use core::net::IpAddr;

/// The host looks like an IPv4 address but is not a valid one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid address {address:?}: {reason}")]
pub struct InvalidIpv4 {
    /// The host as entered.
    pub address: String,
    /// The violated rule.
    pub reason: &'static str,
}

/// Parses a host. Returns `None` if it is a name to be resolved.
///
/// C libraries accept `10.0.5`, `010.0.0.1` and `0x7f.1` as IPv4 addresses, usually not the intended ones.
/// This function rejects them. Call it before passing a host to a resolver.
///
/// # Errors
/// [`InvalidIpv4`] if the host consists of numbers and dots, but not of four decimal numbers up to 255
/// without leading zeros.
pub fn parse(host: &str) -> Result<Option<IpAddr>, InvalidIpv4> {
    if let Ok(ip) = host.parse() {
        return Ok(Some(ip));
    }
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit()) || is_hexadecimal(part);
    if host.is_empty() || !host.split('.').all(is_number) {
        return Ok(None);
    }
    let reason = if host.split('.').any(is_hexadecimal) {
        "the numbers of an IPv4 address are decimal"
    } else if host.split('.').count() != 4 || host.split('.').any(str::is_empty) {
        "an IPv4 address has four numbers"
    } else if host.split('.').any(|part| part.len() > 1 && part.starts_with('0')) {
        "the numbers of an IPv4 address have no leading zeros"
    } else {
        "the numbers of an IPv4 address are at most 255"
    };
    Err(InvalidIpv4 { address: host.into(), reason })
}

fn is_hexadecimal(part: &str) -> bool {
    let digits = part.strip_prefix("0x").or_else(|| part.strip_prefix("0X"));
    digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip_addresses_are_parsed_and_names_return_none() {
        for ip in ["10.0.0.5", "0.0.0.0", "255.255.255.255", "::1", "::ffff:1.2.3.4"] {
            assert_eq!(parse(ip), Ok(ip.parse().ok()), "{ip}");
        }
        for name in
            ["", "web-1", "web.1", "1.example", "10.0.0.5x", "0xcafe.example", "0xbox", "10.0.0.5 ", "1e3"]
        {
            assert_eq!(parse(name), Ok(None), "{name}");
        }
    }

    #[test]
    fn invalid_ipv4_address_is_rejected_with_reason() {
        for (text, reason) in [
            ("10.0.5", "has four numbers"),
            ("7946", "has four numbers"),
            ("1.2.3.4.5", "has four numbers"),
            ("1.2.3.4.", "has four numbers"),
            ("1..3.4", "has four numbers"),
            (".", "has four numbers"),
            ("127.0.0.010", "no leading zeros"),
            ("010.020.030.040", "no leading zeros"),
            ("1.2.3.00", "no leading zeros"),
            ("1.2.3.256", "at most 255"),
            ("99999999999999999999.0.0.1", "at most 255"),
            ("0x7f000001", "are decimal"),
            ("0X7F.1", "are decimal"),
            ("127.0.0.0x1", "are decimal"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.reason.ends_with(reason), "{error}");
        }
    }
}
