//! Node metadata captured from Go.

use serde_json::Value;
use serfdom_proto::wire::tags::{Tags, decode, encode_pairs};

use crate::wire::json;

/// Decodes metadata and compares it with `expected`.
pub(crate) fn check(name: &str, meta: &[u8], expected: &Value) {
    let (tags, error) = decode(meta);
    if expected.get("$undecodable").is_some() {
        return assert!(error.is_some(), "{name}");
    }
    assert_eq!(error, None, "{name}");
    assert_eq!(tags, of(expected), "{name}");
}

/// Converts a JSON object of strings to tags.
pub(crate) fn of(object: &Value) -> Tags {
    let pairs = object.as_object().into_iter().flatten();
    pairs.map(|(name, value)| (name.clone().into_bytes(), json::text(value).to_vec())).collect()
}

#[test]
fn captured_metadata_survives_round_trip() {
    let (mut ordered, mut absent) = (0, 0);
    for entry in json::entries("tags.json", 74) {
        check(entry.name, entry.bytes, entry.decoded);
        // Entries captured from agents lack the protocol version. It is the last byte of `Vsn`.
        let protocol = match entry.context.get("serf_protocol") {
            Some(protocol) => protocol.as_u64().unwrap() as u8,
            None => entry.context["Vsn"][5].as_u64().unwrap() as u8,
        };
        if entry.bytes == [0xff, 0xc0] {
            // Written by the current Go library for a nil map, which this crate cannot represent.
            absent += 1;
            continue;
        }
        let given = entry.context.get("input_tags").map_or_else(|| of(entry.decoded), of);
        let sorted = encode_pairs(protocol, given.iter());
        if sorted != entry.bytes {
            // Go writes the pairs in random order. Written in the order of the entry, the bytes must be the
            // same.
            let pairs = entry
                .decoded
                .as_object()
                .unwrap()
                .iter()
                .map(|(name, value)| (name.as_bytes(), json::text(value)));
            assert_eq!(encode_pairs(protocol, pairs), entry.bytes, "{}", entry.name);
            assert_eq!(decode(&sorted), (given, None), "{}", entry.name);
            ordered += 1;
        }
    }
    assert_eq!((ordered, absent), (10, 1));
}
