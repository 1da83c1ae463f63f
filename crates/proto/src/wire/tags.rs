//! Encodes tags as node metadata, the `meta` field of alive messages. The caller enforces the limit of 512
//! bytes.
//!
//! ```
//! use serfdom_proto::wire::tags;
//!
//! let meta = tags::encode_pairs(5, [("rack", "r7"), ("role", "web")].into_iter());
//! assert_eq!(tags::find(&meta, b"role"), Some(b"web".as_slice()));
//!
//! let (decoded, error) = tags::decode(&meta);
//! assert_eq!(decoded.len(), 2);
//! assert_eq!(error, None);
//! ```

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use crate::wire::error::Malformed;
use crate::wire::msgpack::{Dialect, Reader, Writer};

/// Tags by name. Names and values are byte strings, because Go does not require UTF-8.
pub type Tags = BTreeMap<Vec<u8>, Vec<u8>>;

/// First byte of metadata that contains a map of tags. Other metadata is the value of the `role` tag.
const MAGIC: u8 = 0xff;

/// The first Serf protocol version that supports more than one tag.
const PROTOCOL_WITH_TAGS: u8 = 3;

/// The only tag of older protocol versions.
const ROLE: &[u8] = b"role";

/// Encodes tags for a Serf protocol version from 2 to 5, in the given order. Version 2 has only the `role` tag.
///
/// Peers compare the encoded bytes, so nodes must pass their tags in a fixed order.
pub fn encode_pairs<T: AsRef<[u8]>>(version: u8, mut tags: impl ExactSizeIterator<Item = (T, T)>) -> Vec<u8> {
    if version < PROTOCOL_WITH_TAGS {
        let role = tags.find(|(name, _)| name.as_ref() == ROLE);
        return role.map_or_else(Vec::new, |(_, role)| role.as_ref().to_vec());
    }
    let mut out = vec![MAGIC];
    let mut w = Writer::new(&mut out, Dialect::Gossip);
    w.map(tags.len());
    for (name, value) in tags {
        w.str(name.as_ref());
        w.str(value.as_ref());
    }
    out
}

/// Decodes metadata of any Serf protocol version. After an error, returns it with the tags decoded before it.
///
/// The last value of a repeated name wins. Metadata without the magic byte is the `role` tag, even if it is empty.
pub fn decode(meta: &[u8]) -> (Tags, Option<Malformed>) {
    let mut tags = Tags::new();
    let error = for_each(meta, |name, value| drop(tags.insert(name.to_vec(), value.to_vec()))).err();
    (tags, error)
}

/// Returns the value that [`decode`] has for a name, without an allocation.
pub fn find<'a>(meta: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let mut found = None;
    // The tags before an error are valid.
    let _ = for_each(meta, |key, value| found = (key == name).then_some(value).or(found));
    found
}

/// Passes each name and value to `f`, up to the first error.
///
/// # Errors
/// Those of the [`Reader`] if the metadata begins with the magic byte `0xff`, but no complete map of strings
/// follows. The tags that `f` has received remain valid.
pub fn for_each<'a>(meta: &'a [u8], mut f: impl FnMut(&'a [u8], &'a [u8])) -> Result<(), Malformed> {
    let Some((&MAGIC, map)) = meta.split_first() else {
        f(ROLE, meta);
        return Ok(());
    };
    let mut r = Reader::new(map);
    let pairs = match r.map() {
        // Go reads an array of n values as n pairs, and fails when the input ends.
        Err(Malformed::WrongType(_)) => {
            r = Reader::new(map);
            r.array()?
        }
        pairs => pairs?,
    };
    for _ in 0..pairs.unwrap_or(0) {
        f(r.str()?, r.str()?);
    }
    Ok(())
}
