//! The state that one member owns: a small map of keys to bytes.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{fmt, iter};

use crate::serf::state::error::StateError;
use crate::serf::state::limits::{KEY_MAX, MEMBER_STATE_BYTES_MAX, MEMBER_STATE_KEYS_MAX};
use crate::wire::{Dialect, Reader, Writer};

/// The keys and values that a member has set, sorted by key. Cloning does not copy them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct MemberState(Arc<[u8]>);

/// A key with its new value, or with `None` if it is removed.
pub(crate) type Change<'a> = (&'a str, Option<&'a [u8]>);

impl MemberState {
    /// Returns the value of a key. This takes time in proportion to the number of keys.
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        self.iter().find(|(other, _)| *other == key).map(|(_, value)| value)
    }

    /// Returns the value of a key, if it is UTF-8.
    pub fn text(&self, key: &str) -> Option<&str> {
        str::from_utf8(self.get(key)?).ok()
    }

    /// Iterates over the keys and values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let mut reader = Reader::new(&self.0);
        iter::from_fn(move || read_pair(&mut reader))
    }

    /// Whether the member has set no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The encoded state, for a driver that stores it: each key and value as a MessagePack string.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Reads the result of [`MemberState::as_bytes`]. Returns `None` if it is invalid, or exceeds a limit.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        if is_valid(bytes) { Some(Self(bytes.into())) } else { None }
    }

    /// Wraps bytes that are known to be valid.
    pub(crate) fn of(bytes: Option<&Arc<[u8]>>) -> Self {
        Self(bytes.cloned().unwrap_or_default())
    }

    pub(crate) fn to_shared(&self) -> Arc<[u8]> {
        self.0.clone()
    }

    /// Returns the state after the changes. The last change of a key counts.
    pub(crate) fn changed<'a>(
        &'a self,
        changes: impl IntoIterator<Item = Change<'a>>,
    ) -> Result<Self, StateError> {
        let mut map: BTreeMap<&str, &[u8]> = self.iter().collect();
        for (key, value) in changes {
            check_key(key)?;
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(key),
            };
        }

        let keys = map.len();
        let bytes = map.iter().map(|(key, value)| key.len() + value.len()).sum();
        if keys > MEMBER_STATE_KEYS_MAX || bytes > MEMBER_STATE_BYTES_MAX {
            return Err(StateError::MemberStateTooLarge { keys, bytes });
        }

        let mut encoded = Vec::new();
        let mut writer = Writer::new(&mut encoded, Dialect::Gossip);
        for (key, value) in map {
            writer.str(key.as_bytes());
            writer.str(value);
        }
        Ok(Self(encoded.into()))
    }

    /// The changes that lead from `previous` to this state.
    pub(crate) fn changes_since<'a>(&'a self, previous: &'a Self) -> Vec<Change<'a>> {
        let mut before: BTreeMap<&str, &[u8]> = previous.iter().collect();

        let mut changes = Vec::new();
        for (key, value) in self.iter() {
            if before.remove(key) != Some(value) {
                changes.push((key, Some(value)));
            }
        }
        changes.extend(before.into_keys().map(|key| (key, None)));
        changes
    }
}

impl fmt::Debug for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (key, value) in self.iter() {
            map.entry(&key, &format_args!("b\"{}\"", value.escape_ascii()));
        }
        map.finish()
    }
}

pub(crate) fn check_key(key: &str) -> Result<(), StateError> {
    if (1..=KEY_MAX).contains(&key.len()) { Ok(()) } else { Err(StateError::KeyLength(key.len())) }
}

/// Whether the bytes are valid keys in ascending order with their values, within the limits.
pub(crate) fn is_valid(encoded: &[u8]) -> bool {
    let mut reader = Reader::new(encoded);
    let mut previous = "";
    let mut keys = 0;
    let mut bytes = 0;

    while !reader.rest().is_empty() {
        let Some((key, value)) = read_pair(&mut reader) else { return false };
        keys += 1;
        bytes += key.len() + value.len();
        if key <= previous
            || key.len() > KEY_MAX
            || keys > MEMBER_STATE_KEYS_MAX
            || bytes > MEMBER_STATE_BYTES_MAX
        {
            return false;
        }
        previous = key;
    }
    true
}

fn read_pair<'a>(reader: &mut Reader<'a>) -> Option<(&'a str, &'a [u8])> {
    let key = str::from_utf8(reader.str().ok()?).ok()?;
    Some((key, reader.str().ok()?))
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec};

    use super::*;

    fn state(pairs: &[(&str, &str)]) -> MemberState {
        MemberState::default()
            .changed(pairs.iter().map(|(key, value)| (*key, Some(value.as_bytes()))))
            .unwrap()
    }

    #[test]
    fn changes_lead_from_one_state_to_another() {
        let before = state(&[("b", "1"), ("a", "2"), ("c", "3")]);
        let after = state(&[("a", "2"), ("b", ""), ("d", "4")]);

        let changes = after.changes_since(&before);

        assert_eq!(changes, [("b", Some(&b""[..])), ("d", Some(b"4")), ("c", None)]);
        assert_eq!(before.changed(changes), Ok(after.clone()));
        assert_eq!(format!("{after:?}"), r#"{"a": b"2", "b": b"", "d": b"4"}"#);
    }

    #[test]
    fn state_is_limited_to_64_kib() {
        let empty = MemberState::default();
        let value = vec![0; MEMBER_STATE_BYTES_MAX - 1];

        let full = empty.changed([("k", Some(&value[..]))]).unwrap();

        assert_eq!(MemberState::from_bytes(full.as_bytes()).as_ref(), Some(&full));
        assert_eq!(
            full.changed([("l", Some(&[][..]))]),
            Err(StateError::MemberStateTooLarge { keys: 2, bytes: 65_537 })
        );
        assert_eq!(empty.changed([("", None)]), Err(StateError::KeyLength(0)));
    }

    #[test]
    fn unsorted_repeated_and_truncated_keys_are_invalid() {
        for bytes in
            [&b"\xa1b\xa0\xa1a\xa0"[..], b"\xa1a\xa0\xa1a\xa0", b"\xa1a", b"\xa0\xa0", b"\xa1\xff\xa0"]
        {
            assert_eq!(MemberState::from_bytes(bytes), None, "{bytes:02x?}");
        }
    }
}
