//! How DNS and scripts interpret tags. Roles must judge a tag by the same rules.

use crate::serf::sites::{SITE_TAG, ZONE_TAG};

/// DNS ignores the case of a key.
pub(super) fn is_service_tag(key: &[u8]) -> bool {
    key.eq_ignore_ascii_case(b"service")
}

/// Whether a tag needs no right. Omitting such a tag would put its member back in service, or into another site.
pub(super) fn is_free_tag(key: &[u8], value: &[u8]) -> bool {
    let (Ok(key), Ok(value)) = (str::from_utf8(key), str::from_utf8(value)) else { return false };

    match key {
        "drained" | SITE_TAG | ZONE_TAG => is_word(value),
        // Operators also write a reason here, and omitting the tag would put their member back into service.
        "failing" => !value.contains(|character: char| character == '=' || character.is_control()),
        "port" => is_port(value),
        _ => key.strip_prefix("port_").is_some_and(is_word) && is_port(value),
    }
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// A port number, or a name such as `http`.
fn is_port(text: &str) -> bool {
    let is_name = text.starts_with(|first: char| first.is_ascii_alphabetic());
    is_word(text) && (is_name || text.parse::<u16>().is_ok_and(|port| port != 0))
}

/// The tags that a script finds in the text `KEY=VALUE`. Handlers and `serf members` separate tags with commas, and
/// columns and members with control characters.
pub(super) fn embedded_tags(text: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    text.split(|byte| *byte == b',' || byte.is_ascii_control()).filter_map(|item| {
        let equals = item.iter().position(|byte| *byte == b'=')?;
        Some((item[..equals].trim_ascii(), &item[equals + 1..]))
    })
}
