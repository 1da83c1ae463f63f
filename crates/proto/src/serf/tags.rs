//! Tags of a node, and their encoding as metadata of the gossip layer.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use crate::wire::tags as wire;

/// Tags, sorted by key. Invalid UTF-8 in tags of other nodes is replaced by U+FFFD. To read the original
/// bytes, decode [`crate::serf::Member::meta`] with `crate::wire::tags`.
pub type Tags = BTreeMap<String, String>;

/// Most bytes of the encoded tags.
pub const META_MAX: usize = crate::swim::META_MAX;

/// The encoded tags are too long. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("Encoded length of tags exceeds limit of {META_MAX} bytes")]
pub struct TagsTooLong;

/// Encodes tags for a version of the Serf protocol. Versions below 3 only support the tag `role`.
///
/// The keys are sorted, because peers compare the encoded bytes and would treat another order as a change.
pub(crate) fn encode(protocol: u8, tags: &Tags) -> Result<Vec<u8>, TagsTooLong> {
    let meta = wire::encode_pairs(protocol, tags.iter().map(|(k, v)| (k.as_bytes(), v.as_bytes())));
    if meta.len() > META_MAX { Err(TagsTooLong) } else { Ok(meta) }
}

/// Decodes the tags of a member. If a tag is invalid, only the tags before it are returned.
pub(crate) fn decode(meta: &[u8]) -> Tags {
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    wire::decode(meta).0.into_iter().map(|(key, value)| (text(key), text(value))).collect()
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString;

    use super::*;

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn protocol_2_encodes_only_the_role() {
        let meta = encode(2, &tags(&[("role", "web"), ("dc", "x11")])).unwrap();
        assert_eq!(meta, b"web");
        assert_eq!(decode(&meta), tags(&[("role", "web")]));
        assert_eq!(encode(2, &Tags::new()), Ok(Vec::new()));
    }

    #[test]
    fn later_protocols_encode_tags_sorted_by_key() {
        let web = tags(&[("role", "web"), ("dc", "x11")]);
        let meta = encode(3, &web).unwrap();
        assert_eq!(meta, b"\xff\x82\xa2dc\xa3x11\xa4role\xa3web");
        assert_eq!(decode(&meta), web);
        assert_eq!(encode(5, &Tags::new()).unwrap(), b"\xff\x80");
    }

    #[test]
    fn tags_are_limited_to_512_bytes() {
        // The magic byte, the map header, the key "k" and the header of a long value take 7 bytes.
        for (len, fits) in [(505, true), (506, false)] {
            assert_eq!(encode(4, &tags(&[("k", &"v".repeat(len))])).is_ok(), fits, "{len}");
            // A role is encoded without any header.
            assert_eq!(encode(2, &tags(&[("role", &"v".repeat(len + 7))])).is_ok(), fits, "{len}");
        }
        assert_eq!(format!("{TagsTooLong}"), "Encoded length of tags exceeds limit of 512 bytes");
    }

    #[test]
    fn invalid_tags_are_decoded_up_to_the_fault() {
        for (meta, want, is_faulty) in [
            (&b""[..], tags(&[("role", "")]), false),
            (b"plain", tags(&[("role", "plain")]), false),
            (b"\xff\xc0", Tags::new(), false),
            (b"\xff", Tags::new(), true),
            (b"\xff\xc1", Tags::new(), true),
            (b"\xff\x82\xa1a\xa1b\xa1c\x01", tags(&[("a", "b")]), true),
            (b"\xff\x81\xa1k\xa1\xff", tags(&[("k", "\u{fffd}")]), false),
        ] {
            assert_eq!(
                (decode(meta), wire::for_each(meta, |_, _| {}).is_err()),
                (want, is_faulty),
                "{meta:02x?}"
            );
        }
    }
}
