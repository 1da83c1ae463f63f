//! The state that one member owns: a small map of keys to bytes.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::{fmt, iter};

use crate::serf::state::error::StateError;
use crate::serf::state::limits::{KEY_MAX, MEMBER_STATE_BYTES_MAX, MEMBER_STATE_KEYS_MAX};
use crate::wire::{Dialect, Reader, Writer};

/// The keys and values that a member has set, sorted by key. Cloning does not copy them.
///
/// A member that needs more room has further [parts](MemberState::part). The methods for keys and bytes read only
/// the first map.
#[derive(Clone, Default, Eq)]
pub struct MemberState {
    encoded: Arc<[u8]>,
    parts: Option<Parts>,
}

/// The further parts that are not empty, sorted by number. There is at least one.
pub(crate) type Parts = Arc<Vec<(u8, MemberState)>>;

/// See [`crate::serf::member_reader::RUN_KEY`]. It is hidden when programs list the keys of a state.
pub(crate) const RUN_KEY: &str = "serfdom:run";

/// A key with its new value, or with `None` if it is removed.
pub(crate) type Change<'a> = (&'a str, Option<&'a [u8]>);

impl MemberState {
    /// Returns the value of a key. This takes time in proportion to the number of keys.
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        let (found, value) = pairs(&self.encoded).find(|(other, _)| *other >= key.as_bytes())?;
        (found == key.as_bytes()).then_some(value)
    }

    /// Returns the value of a key, if it is UTF-8.
    pub fn text(&self, key: &str) -> Option<&str> {
        str::from_utf8(self.get(key)?).ok()
    }

    /// Iterates over the keys and values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let pairs = pairs(&self.encoded).map_while(|(key, value)| Some((str::from_utf8(key).ok()?, value)));
        pairs.filter(|(key, _)| *key != RUN_KEY)
    }

    /// Whether the member has set no key, in any part.
    pub fn is_empty(&self) -> bool {
        self.encoded.is_empty() && self.parts.is_none()
    }

    /// A further map of the member, with a number from 1 to 255. `None` if it is empty. Part 0 is the state itself.
    ///
    /// Each part has the limits of a state. It travels alone, so a change costs time and traffic only for its own part.
    /// Members of version 0.1 receive only part 0, and no disk stores the others.
    pub fn part(&self, number: u8) -> Option<&Self> {
        if number == 0 {
            return if self.encoded.is_empty() { None } else { Some(self) };
        }
        let parts = self.parts.as_ref()?;
        let position = parts.binary_search_by_key(&number, |(number, _)| *number).ok()?;
        Some(&parts[position].1)
    }

    /// Iterates over the [parts](MemberState::part) from 1 on that are not empty, each with its number.
    pub fn further_parts(&self) -> impl ExactSizeIterator<Item = (u8, &Self)> {
        self.parts.as_deref().map_or(&[][..], Vec::as_slice).iter().map(|(number, part)| (*number, part))
    }

    /// The encoded state, for a driver that stores it: each key and value as a MessagePack string.
    pub fn as_bytes(&self) -> &[u8] {
        &self.encoded
    }

    /// Reads the result of [`MemberState::as_bytes`]. Returns `None` if it is invalid, or exceeds a limit.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        if is_valid(bytes) { Some(Self::of(Some(&bytes.into()))) } else { None }
    }

    /// Wraps bytes that are known to be valid.
    pub(crate) fn of(bytes: Option<&Arc<[u8]>>) -> Self {
        Self { encoded: bytes.cloned().unwrap_or_default(), parts: None }
    }

    pub(crate) fn with_parts(self, parts: Option<Parts>) -> Self {
        Self { parts, ..self }
    }

    /// Leaves out the parts that another run of the member has written.
    pub(crate) fn of_run(mut self, run: Option<u64>) -> Self {
        let Some(run) = run else { return self };
        let is_former = |part: &Self| part.get(RUN_KEY).is_some_and(|id| id != run.to_be_bytes());

        if is_former(&self) {
            self.encoded = Arc::default();
        }
        if self.further_parts().any(|(_, part)| is_former(part)) {
            let kept = self.further_parts().filter(|(_, part)| !is_former(part));
            let kept = Vec::from_iter(kept.map(|(number, part)| (number, part.clone())));
            self.parts = (!kept.is_empty()).then(|| Arc::new(kept));
        }
        self
    }

    pub(crate) fn to_shared(&self) -> Arc<[u8]> {
        self.encoded.clone()
    }

    /// Returns the state after the changes. The last change of a key counts.
    pub(crate) fn changed<'a>(
        &'a self,
        changes: impl IntoIterator<Item = Change<'a>>,
    ) -> Result<Self, StateError> {
        let changes: BTreeMap<&str, Option<&[u8]>> = changes.into_iter().collect();
        changes.keys().try_for_each(|key| check_key(key))?;

        let kept = pairs(&self.encoded).map(|(key, value)| (key, Some(value)));
        let merged = merge_by_key(kept, changes.into_iter().map(|(key, value)| (key.as_bytes(), value)));
        let mut pairs: Vec<_> = merged.filter_map(|(key, old, new)| Some((key, new.or(old)??))).collect();

        // Drop the run ID if the part is otherwise empty, or if the member's own keys need the room.
        if pairs.len() == 1 || check_size(&pairs).is_err() {
            pairs.retain(|(key, _)| *key != RUN_KEY.as_bytes());
        }
        check_size(&pairs)?;

        let mut encoded = Vec::with_capacity(self.encoded.len());
        let mut writer = Writer::new(&mut encoded, Dialect::Gossip);
        for (key, value) in pairs {
            writer.str(key);
            writer.str(value);
        }
        Ok(Self::of(Some(&encoded.into())))
    }

    /// The keys whose value differs from that in `previous`, sorted. Each has its new value, or `None` if it is removed.
    pub fn changes_since<'a>(&'a self, previous: &'a Self) -> Vec<(&'a str, Option<&'a [u8]>)> {
        let mut changes = self.all_changes_since(previous);
        changes.retain(|(key, _)| *key != RUN_KEY);
        changes
    }

    /// Like [`Self::changes_since`], with the run ID.
    pub(crate) fn all_changes_since<'a>(&'a self, previous: &'a Self) -> Vec<Change<'a>> {
        if Arc::ptr_eq(&self.encoded, &previous.encoded) {
            return Vec::new();
        }

        let [old, new] = without_common_start(&previous.encoded, &self.encoded);
        let changed = merge_by_key(pairs(old), pairs(new)).filter(|(_, old, new)| old != new);
        changed.filter_map(|(key, _, new)| Some((str::from_utf8(key).ok()?, new))).collect()
    }
}

fn check_size(pairs: &[(&[u8], &[u8])]) -> Result<(), StateError> {
    let keys = pairs.len();
    let bytes = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
    if keys > MEMBER_STATE_KEYS_MAX || bytes > MEMBER_STATE_BYTES_MAX {
        return Err(StateError::MemberStateTooLarge { keys, bytes });
    }
    Ok(())
}

/// The keys and values of a valid state.
fn pairs(encoded: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut reader = Reader::new(encoded);
    iter::from_fn(move || Some((reader.str().ok()?, reader.str().ok()?)))
}

/// Two states without the pairs that both begin with. Most changes concern one key, and this halves the reading.
fn without_common_start<'a>(old: &'a [u8], new: &'a [u8]) -> [&'a [u8]; 2] {
    const CHUNK: usize = 256;
    let chunks = iter::zip(old.as_chunks::<CHUNK>().0, new.as_chunks::<CHUNK>().0);
    let common = CHUNK * chunks.take_while(|(old, new)| old == new).count();

    let mut reader = Reader::new(&old[..common]);
    let mut start = 0;
    while reader.str().is_ok() && reader.str().is_ok() {
        start = common - reader.rest().len();
    }
    [&old[start..], &new[start..]]
}

/// Pairs the values of two lists that are sorted by key.
fn merge_by_key<'a, T>(
    left: impl Iterator<Item = (&'a [u8], T)>,
    right: impl Iterator<Item = (&'a [u8], T)>,
) -> impl Iterator<Item = (&'a [u8], Option<T>, Option<T>)> {
    let (mut left, mut right) = (left.peekable(), right.peekable());
    iter::from_fn(move || {
        let order = match (left.peek(), right.peek()) {
            (Some((left, _)), Some((right, _))) => left.cmp(right),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let left = left.next_if(|_| order.is_le());
        let right = right.next_if(|_| order.is_ge());

        let key = left.as_ref().or(right.as_ref())?.0;
        Some((key, left.map(|(_, value)| value), right.map(|(_, value)| value)))
    })
}

/// The run that has written a state makes no difference.
impl PartialEq for MemberState {
    fn eq(&self, other: &Self) -> bool {
        (self.encoded == other.encoded || self.iter().eq(other.iter())) && self.parts == other.parts
    }
}

impl fmt::Debug for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (key, value) in self.iter() {
            map.entry(&key, &format_args!("b\"{}\"", value.escape_ascii()));
        }
        map.entries(self.further_parts()).finish()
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

        assert_eq!(changes, [("b", Some(&b""[..])), ("c", None), ("d", Some(b"4"))]);
        assert_eq!(before.changed(changes), Ok(after.clone()));
        assert_eq!(format!("{after:?}"), r#"{"a": b"2", "b": b"", "d": b"4"}"#);
    }

    #[test]
    fn change_of_any_key_of_a_long_state_is_found() {
        let keys: Vec<_> = (0..100).map(|number| format!("key {number:03}")).collect();
        let before = state(&keys.iter().map(|key| (key.as_str(), "a value")).collect::<Vec<_>>());

        for change in
            keys.iter().flat_map(|key| [(key.as_str(), None), (key.as_str(), Some(&b"another"[..]))])
        {
            let after = before.changed([change]).unwrap();
            assert_eq!((after.changes_since(&before), after.get(change.0)), (vec![change], change.1));
        }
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
    fn run_id_is_hidden_and_takes_no_room() {
        let run = (RUN_KEY, Some(&7_u64.to_be_bytes()[..]));
        let marked = state(&[("k", "v")]).changed([run]).unwrap();
        assert_eq!(marked.iter().collect::<Vec<_>>(), [("k", &b"v"[..])]);
        assert_eq!(marked.changes_since(&state(&[("k", "v")])), []);
        assert_eq!(marked, state(&[("k", "v")]));
        assert_eq!([7, 8].map(|run| marked.clone().of_run(Some(run)).is_empty()), [false, true]);

        assert!(marked.changed([("k", None), run]).unwrap().is_empty());
        let value = vec![0; MEMBER_STATE_BYTES_MAX - 1];
        assert_eq!(marked.changed([("k", Some(&value[..])), run]).unwrap().get("k"), Some(&value[..]));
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
