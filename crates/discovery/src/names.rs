//! Names that are safe in DNS and in configuration files.

use std::collections::HashSet;

use serfdom_proto::swim::Name;
use serfdom_proto::text::{list, logged_name};

/// Maximum length of a DNS label in bytes (RFC 1035, section 2.3.4).
pub const LABEL_MAX: usize = 63;
/// Maximum length of an encoded DNS name in bytes.
const NAME_MAX: usize = 255;
/// Maximum length of a host name in bytes. Two of them fit into one DNS name: a member's and the domain.
const HOSTNAME_MAX: usize = 120;
/// Number of characters that a derived host name takes from the node name.
const READABLE_MAX: usize = 40;

/// Whether the text is at most 120 bytes of DNS labels, each of letters, digits, `_` and inner `-`.
pub fn is_hostname(text: &str) -> bool {
    text.len() <= HOSTNAME_MAX && text.split('.').all(is_label)
}

pub fn is_label(label: &str) -> bool {
    let has_valid_length = (1..=LABEL_MAX).contains(&label.len());
    let has_outer_dash = label.starts_with('-') || label.ends_with('-');
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    has_valid_length && !has_outer_dash && label.bytes().all(is_allowed)
}

/// The name of a check or a template is not a host name.
#[derive(Debug, thiserror::Error)]
#[error("'name' is {0:?}; set a short name of letters, digits, '-' and '_'")]
pub struct InvalidName(String);

/// Validates the name of a check or a template.
pub fn validate_name(name: &str) -> Result<(), InvalidName> {
    if is_hostname(name) { Ok(()) } else { Err(InvalidName(name.to_owned())) }
}

/// The host name of a node: its name if that is valid, or else one that is derived from it.
pub fn hostname_of(name: &[u8]) -> String {
    match str::from_utf8(name) {
        Ok(name) if is_hostname(name) => name.to_owned(),
        _ => derive_hostname(name),
    }
}

/// Makes a host name from any node name.
pub fn derive_hostname(name: &[u8]) -> String {
    derive_name(name, "node")
}

/// Makes a label from any name: its first letters and digits, or else `kind`, and a hash of all of it.
pub fn derive_name(name: &[u8], kind: &str) -> String {
    let letters = name.iter().copied().filter(u8::is_ascii_alphanumeric);
    let readable: String = letters.take(READABLE_MAX).map(char::from).collect();
    let readable = if readable.is_empty() { kind } else { &readable };
    format!("{readable}-{:08x}", stable_hash(&[name]) as u32)
}

/// Whether a name ends like a result of [`derive_name`].
pub fn may_be_derived(name: &str) -> bool {
    name.rsplit_once('-').is_some_and(|(_, hash)| hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok())
}

/// The host name of a member, which another member may have too.
#[derive(Debug)]
pub struct Candidate<'a> {
    pub is_alive: bool,
    pub hostname: &'a mut String,
}

/// Replaces the host names that conflict. Node names may differ only in case, but host names may not.
pub fn make_unique(mut candidates: Vec<Candidate<'_>>) {
    // Live members keep their names first, then those in lower case.
    candidates.sort_by(|a, b| b.is_alive.cmp(&a.is_alive).then_with(|| b.hostname.cmp(&a.hostname)));

    let mut taken = HashSet::new();
    let mut conflicts = 0_u64;
    for Candidate { hostname, .. } in candidates {
        if taken.insert(hostname.to_ascii_lowercase()) {
            continue;
        }

        let derived = derive_hostname(hostname.as_bytes());
        hostname.clone_from(&derived);
        // A member can choose a name that derives to itself, so only a counter is sure to end this loop.
        while !taken.insert(hostname.to_ascii_lowercase()) {
            conflicts += 1;
            *hostname = format!("{derived}-{conflicts}");
        }
    }
}

/// The name under which the members of a cluster find each other by multicast DNS. `None` if it is not a DNS name.
pub fn mdns_service_name(cluster: &str) -> Option<String> {
    let name = format!("_serf_{cluster}._tcp.local");
    let labels_fit = name.split('.').all(|label| (1..=LABEL_MAX).contains(&label.len()));
    // The encoding adds the length of the first label, and the root.
    let encoded_length = name.len() + 2;
    if labels_fit && encoded_length <= NAME_MAX { Some(name) } else { None }
}

/// Replaces all characters but ASCII letters and digits with `_`, for labels of Prometheus and groups of Ansible.
pub fn identifier(text: &str) -> String {
    text.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

/// A hash that is the same on all agents and in all versions: XXH64 of each part, seeded with the previous hash.
pub fn stable_hash(parts: &[&[u8]]) -> u64 {
    parts.iter().fold(0, |seed, part| xxhash_rust::xxh64::xxh64(part, seed))
}
/// Lists the first ten names for a message, and says how many more there are.
pub fn first_names(names: &[Name]) -> String {
    const NAMED_MAX: usize = 10;

    let shown = list(names.iter().take(NAMED_MAX).map(|name| logged_name(name.as_bytes())));
    match names.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// The number of members or services that a message names.
pub const NAMES_SHOWN: usize = 5;

/// Joins up to `limit` names for a message, and counts the others.
pub fn first_of(names: &[String], limit: usize) -> String {
    match names.split_at(names.len().min(limit)) {
        (named, []) => named.join(", "),
        (named, others) => format!("{} and {} more", named.join(", "), others.len()),
    }
}
