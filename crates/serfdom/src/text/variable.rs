//! Booleans, lists and tags in environment variables. The functions take the result of [`clean`].

use super::{QUOTES, clean, is_blank, trim};

const SEPARATORS: [char; 2] = [',', '\n'];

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
    split(text).into_iter().map(clean).filter(|item| !item.is_empty())
}

/// Splits at commas and line breaks, except in a value in quotes, as in `ports="80,443"`. Empty items stay.
pub fn split(mut text: &str) -> Vec<&str> {
    let mut items = Vec::new();
    loop {
        let start = end_of_quoted_value(text).unwrap_or(0);
        let Some(length) = text[start..].find(SEPARATORS) else { break };
        items.push(&text[..start + length]);
        text = &text[start + length + 1..];
    }
    items.push(text);
    items
}

/// The offset after the closing quote, if the first item is `KEY="VALUE"`.
fn end_of_quoted_value(text: &str) -> Option<usize> {
    let (key, _) = text.split(SEPARATORS).next()?.split_once('=')?;
    if starts_with_quote(clean(key)) {
        return None;
    }

    let value = text[key.len() + 1..].trim_start_matches(' ');
    let (_, rest) = QUOTES.iter().find_map(|&(open, close)| value.strip_prefix(open)?.split_once(close))?;
    let ends_item = trim(rest.split(SEPARATORS).next()?).is_empty();
    ends_item.then_some(text.len() - rest.len())
}

/// Some programs escape a quote with a backslash.
fn starts_with_quote(text: &str) -> bool {
    QUOTES.iter().any(|&(open, _)| text.trim_start_matches('\\').starts_with(open))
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

/// Parses `KEY=VALUE`, without the spaces and quotes around it and its parts.
pub fn tag(item: &str) -> Option<(&str, &str)> {
    let (key, value) = clean(item).split_once('=')?;
    let key = clean(key);

    // Such a quote was meant for a shell, and encloses more than the key.
    if key.is_empty() || starts_with_quote(key) { None } else { Some((key, clean(value))) }
}

/// Parses tags such as `role=web,rack=7`. They may be in quotes that [`clean`] has left, as in `"role="web""`.
///
/// # Errors
/// An item is not a tag. The error is that item.
pub fn tags(text: &str) -> Result<Vec<(&str, &str)>, &str> {
    let parse = |text| -> Result<Vec<_>, _> { items(text).map(|item| tag(item).ok_or(item)).collect() };

    parse(text).or_else(|item| {
        let inner = QUOTES.iter().find_map(|&(open, close)| text.strip_prefix(open)?.strip_suffix(close));
        parse(clean(inner.ok_or(item)?)).map_err(|_| item)
    })
}

/// The warning for tags such as `role=web rack=7`. That is one tag, because a value may contain spaces.
pub fn tags_warning(text: &str) -> Option<String> {
    if is_json(text) {
        return None;
    }
    let has_tag = |value: &str| value.split([' ', '\t', ';']).skip(1).any(|word| word.contains('='));
    tags(text).ok()?.into_iter().find_map(|(key, value)| {
        let remedy = if has_tag(value) {
            "separate tags with commas"
        } else if starts_with_quote(value)
            || value.ends_with(['"', '\'']) && value.matches(['"', '\'']).count() == 1
        {
            "remove its quotes, unless they are part of it"
        } else if value.contains(" #") {
            "a comment needs a line of its own"
        } else {
            return None;
        };
        Some(format!("the tag {key:?} has the value {value:?}; {remedy}"))
    })
}
