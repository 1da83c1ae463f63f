//! Keys that have no effect. Files may still contain them, so they cause a warning instead of an error.

/// Each key with the rule that holds instead.
#[rustfmt::skip]
const REMOVED: [(&str, &str); 10] = [
    ("gossip.accept_encryption_v0",
        "messages with encryption version 0 are always rejected"),
    ("gossip.max_streams_per_host",
        "at 'gossip.max_streams', the host with most connections loses its oldest one"),
    ("gossip.piggyback_to_strangers",
        "gossip is added only to answers to members and to encrypted pings"),
    ("gossip.plaintext_for",
        "unencrypted messages are accepted for as long as 'gossip.gossip_verify_incoming' is false"),
    ("gossip.replay_window",
        "repeated datagrams are not dropped, but incarnations and Lamport times reject outdated messages"),
    ("gossip.stream_error_replies",
        "a peer whose connection is rejected receives the reason"),
    ("gossip.strict_members",
        "members with unusual names, tags or addresses are accepted, unless 'validate_node_names' rejects the name"),
    ("gossip.strict_networks",
        "'gossip.cidrs_allowed' limits the addresses of members, and only a firewall rejects all packets of others"),
    ("gossip.strict_ping_source",
        "answers to addresses without a member are sent, within a small quota of bytes per second"),
    ("gossip.strict_relay_target",
        "relayed messages to addresses without a member are sent, within a small quota of bytes per second"),
];

/// The warning for a key in any case, if it has no effect.
pub(super) fn warning(key: &str) -> Option<String> {
    let (key, rule) = REMOVED.iter().find(|(removed, _)| removed.eq_ignore_ascii_case(key))?;
    Some(format!("'{key}' has no effect: {rule}; remove it"))
}
