//! The parts of member states: the keys of their entries, and their lists for readers.
//!
//! Part 0 is in [`Set::MemberStates`], with the member's name as its key. The key of a further part has the length of
//! that name in two bytes, the name, and the number. So the parts of one member are adjacent, and sorted by number.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::serf::replication::set::Set;
use crate::serf::state::member_state::{MemberState, Parts};
use crate::swim::Name;

/// The further parts of each member that has some. Readers share a list until it changes.
#[derive(Debug, Default)]
pub(super) struct PartLists(BTreeMap<Name, Parts>);

impl PartLists {
    pub(super) fn get(&self, owner: &[u8]) -> Option<Parts> {
        self.0.get(owner).cloned()
    }

    pub(super) fn set(&mut self, owner: &Name, number: u8, part: MemberState) {
        let parts = Arc::make_mut(self.0.entry(owner.clone()).or_default());
        let position = parts.partition_point(|(other, _)| *other < number);
        let replaced = usize::from(parts.get(position).is_some_and(|(other, _)| *other == number));
        parts.splice(position..position + replaced, (!part.is_empty()).then_some((number, part)));

        if parts.is_empty() {
            self.remove(owner);
        }
    }

    pub(super) fn remove(&mut self, owner: &Name) {
        self.0.remove(owner);
    }
}

/// The set and the key of a part.
pub(super) fn place_of(owner: &Name, number: u8) -> (Set, Name) {
    if number == 0 {
        return (Set::MemberStates, owner.clone());
    }

    let mut key = prefix_of(owner.as_bytes());
    key.push(number);
    (Set::Parts, key[..].into())
}

/// What the keys of all further parts of a member begin with.
pub(super) fn prefix_of(owner: &[u8]) -> Vec<u8> {
    let length = u16::try_from(owner.len()).unwrap_or(u16::MAX);
    [&length.to_be_bytes(), owner].concat()
}

/// The name of the member and the number of the part. `None` for a shared value, and for an invalid key.
pub(super) fn owner_of(set: Set, key: &[u8]) -> Option<(&[u8], u8)> {
    match (set, key) {
        (Set::MemberStates, owner) => Some((owner, 0)),
        (Set::Parts, [high, low, owner @ .., number @ 1..=u8::MAX])
            if usize::from(u16::from_be_bytes([*high, *low])) == owner.len() =>
        {
            Some((owner, *number))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_has_its_owner_and_its_number() {
        for number in [0, 1, 255] {
            let (set, key) = place_of(&"ab".into(), number);
            assert_eq!(owner_of(set, key.as_bytes()), Some((&b"ab"[..], number)));
        }
        for key in [&b""[..], b"\0\0", b"\0\x02ab\0", b"\0\x01ab\x01"] {
            assert_eq!(owner_of(Set::Parts, key), None, "{key:?}");
        }
    }
}
