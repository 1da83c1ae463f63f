//! Members that left or died and are no longer in the table. HashiCorp's Serf has no such record.

use core::time::Duration;

use crate::swim::identity::Name;
use crate::swim::limits::ACCUSER_MAX;
use crate::swim::time::Instant;
use crate::swim::time_map::TimeMap;

/// How long the incarnation of a member that left or died is stored. Serf lists such members for the same
/// time.
const DEPARTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of stored members that left or died. The oldest entry is dropped first.
const DEPARTED_MAX: usize = 1 << 16;

/// The last incarnations of forgotten members. Without them an old claim would bring such a member back: a
/// replayed message, or a claim from a virtual machine that was suspended.
#[derive(Debug, Default)]
pub(super) struct Departed(TimeMap<Name, u32>);

impl Departed {
    /// Ignores names longer than [`ACCUSER_MAX`]: they come from false claims and would only fill the memory.
    pub(super) fn insert(&mut self, now: Instant, name: Name, incarnation: u32) {
        if name.as_bytes().len() > ACCUSER_MAX {
            return;
        }

        self.0.insert(name, now, incarnation);
        if self.0.len() > DEPARTED_MAX {
            self.0.pop_if(|_| true);
        }
        while self.0.pop_if(|since| now.since(since) > DEPARTED_FOR).is_some() {}
    }

    /// Returns the last incarnation of a member that left or died within [`DEPARTED_FOR`].
    pub(super) fn get(&self, now: Instant, name: &[u8]) -> Option<u32> {
        let (since, incarnation) = self.0.get(name)?;
        if now.since(since) <= DEPARTED_FOR { Some(*incarnation) } else { None }
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        self.0.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn departed_member_is_remembered_for_a_day_unless_its_name_is_oversized() {
        let mut departed = Departed::default();
        let long = [b'n'; ACCUSER_MAX + 1];
        departed.insert(Instant::ZERO, Name::from(&b"web-1"[..]), 7);
        departed.insert(Instant::ZERO, Name::from(&long[..]), 7);
        assert_eq!(departed.get(Instant::ZERO + DEPARTED_FOR, b"web-1"), Some(7));
        assert_eq!(departed.get(Instant::ZERO + DEPARTED_FOR + Duration::from_secs(1), b"web-1"), None);
        assert_eq!(departed.get(Instant::ZERO, &long), None);
    }
}
