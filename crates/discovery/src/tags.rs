//! Rules for tags: their size, the ports in them, and the characters that files cannot take.

use serfdom_proto::serf::{META_MAX, Member, PROTOCOL_VERSION_MAX, Tags};
use serfdom_proto::text::{logged_name, lossy, quote};
use serfdom_proto::wire::tags::{decode, encode_pairs};

/// The tags of a member, with the same replacement of invalid UTF-8 as in RPC clients.
pub fn of(member: &Member) -> Tags {
    let (raw, _error) = decode(&member.meta);
    raw.iter().map(|(key, value)| (lossy(key), lossy(value))).collect()
}

/// Whether the tags are within the size limit of the protocol.
pub fn fit(tags: &Tags) -> bool {
    encode_pairs(PROTOCOL_VERSION_MAX, tags.iter()).len() <= META_MAX
}

/// The port in the tag `port_SERVICE` or, without that tag, in `port`. The service matches in any case.
/// `None` if both tags are missing, or if the value is not a port.
pub fn port<'a>(tags: impl Iterator<Item = (&'a str, &'a str)>, service: &str) -> Option<u16> {
    let mut unnamed = None;
    for (key, value) in tags {
        if key.strip_prefix("port_").is_some_and(|name| name.eq_ignore_ascii_case(service)) {
            return parse_port(value);
        }
        if key == "port" {
            unnamed = Some(value);
        }
    }
    parse_port(unnamed?)
}

/// Whether a tag is `port` or `port_NAME`, but its value is not a port.
pub fn is_invalid_port(key: &str, value: &str) -> bool {
    let names_port = key == "port" || key.starts_with("port_");
    names_port && parse_port(value).is_none()
}

/// Parses a number from 1 to 65535 that consists only of digits.
pub fn parse_port(text: &str) -> Option<u16> {
    if text.starts_with('+') {
        return None;
    }
    text.parse().ok().filter(|port| *port != 0)
}

/// Whether the text has a line break, or another control character than the tab.
pub fn has_control_character(text: &str) -> bool {
    text.chars().any(|character| match character {
        '\t' => false,
        '\u{2028}' | '\u{2029}' => true,
        _ => character.is_control(),
    })
}

/// Why load balancers cannot use a tag.
pub fn tag_warning(key: &str, value: &str) -> Option<String> {
    let problem = if is_invalid_port(key, value) {
        format!("is {}, which is not a port; set a number from 1 to 65535", quote(value.as_bytes()))
    } else if has_control_character(value) {
        "has a line break or control character, which templates reject".to_owned()
    } else {
        return None;
    };
    Some(format!("tag '{}' {problem}", logged_name(key.as_bytes())))
}
