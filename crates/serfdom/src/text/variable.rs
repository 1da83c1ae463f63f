//! Booleans, lists and tags in environment variables. The functions take the result of [`clean`].

use super::{clean, is_blank};

/// The text of the variable for a secret, without spaces and quotes around it.
///
/// A secret of only spaces and quotes stays as it is, so that a mistake does not remove the protection.
pub fn secret(text: &str) -> &str {
    let cleaned = clean(text);
    if cleaned.is_empty() { text } else { cleaned }
}

/// The text of the variable for a key of version 0.1. An empty result means "not set".
#[deprecated(since = "0.2.0", note = "use `secret` or `text::clean`")]
pub fn value<'a>(key: &str, text: &'a str) -> &'a str {
    if matches!(key, "encrypt_key" | "rpc_auth") { secret(text) } else { clean(text) }
}

/// Parses a boolean in any case.
pub fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Whether a list or an object is written in JSON. A list of addresses may begin with the bracket of an IPv6 address.
pub fn is_json(text: &str) -> bool {
    let is_list = text.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['"', '{', ']']));
    is_list || text.starts_with('{')
}

/// The items of a list, which commas or line breaks separate. The list may be in brackets, and each item in quotes.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let text = match inner {
        Some(inner) if !inner.contains(['[', ']']) => inner,
        _ => text,
    };
    text.split([',', '\n']).map(clean).filter(|item| !item.is_empty())
}

/// Like [`items`], but spaces and semicolons also separate items.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = items(text).flat_map(|item| item.split(|it| is_blank(it) || it == ';'));
    words.map(clean).filter(|word| !word.is_empty())
}

/// The items of the list for a key of version 0.1.
#[deprecated(since = "0.2.0", note = "use `items` or `words`")]
pub fn list<'a>(key: &str, text: &'a str) -> Vec<&'a str> {
    // These items have names of nodes, which may contain spaces.
    match key {
        "start_join" | "retry_join" | "gossip.disable_tcp_pings_for_node" => items(text).collect(),
        _ => words(text).collect(),
    }
}

/// Parses tags such as `role=web,rack=7`.
///
/// # Errors
/// An item is not a tag. The error is that item.
pub fn tags(text: &str) -> Result<Vec<(&str, &str)>, &str> {
    let tag = |item| match str::split_once(item, '=') {
        Some((key, value)) if !clean(key).is_empty() => Ok((clean(key), clean(value))),
        _ => Err(item),
    };
    items(text).map(tag).collect()
}

/// The warning for tags such as `role=web rack=7`. That is one tag, because a value may contain spaces.
pub fn tags_warning(text: &str) -> Option<String> {
    if is_json(text) {
        return None;
    }
    let has_tag = |value: &str| value.split([' ', '\t', ';']).skip(1).any(|word| word.contains('='));
    let (key, value) = tags(text).ok()?.into_iter().find(|(_, value)| has_tag(value))?;
    Some(format!("the tag {key:?} has the value {value:?}; separate tags with commas"))
}
