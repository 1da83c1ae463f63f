//! Counts user events or queries by name.

use alloc::vec::Vec;

use crate::swim::Name;

/// Most counted names. Clusters use fewer names, and a linear search is still fast.
const NAMES_MAX: usize = 64;
/// Longest counted name, in bytes. Longer names are ignored.
const NAME_MAX: usize = 128;

#[derive(Debug)]
struct NameCount {
    name: Name,
    count: u64,
}

/// How often each name was received. Peers choose the names, so a new one replaces the rarest.
#[derive(Debug, Default)]
pub(crate) struct NameCounts {
    entries: Vec<NameCount>,
}

impl NameCounts {
    pub(crate) fn count(&mut self, name: &[u8]) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.name.as_bytes() == name) {
            entry.count += 1;
            return;
        }
        if name.len() > NAME_MAX {
            return;
        }

        if self.entries.len() >= NAMES_MAX
            && let Some(rarest) = (0..self.entries.len()).min_by_key(|at| self.entries[*at].count)
        {
            self.entries.remove(rarest);
        }
        self.entries.push(NameCount { name: name.into(), count: 1 });
    }

    /// Returns each name with its count, and starts again without names.
    pub(crate) fn take(&mut self) -> Vec<(Name, u64)> {
        self.entries.drain(..).map(|entry| (entry.name, entry.count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_name_replaces_the_one_with_the_lowest_count() {
        let mut name_counts = NameCounts::default();
        name_counts.count(b"deploy");
        name_counts.count(b"deploy");
        name_counts.count(&[b'x'; NAME_MAX + 1]);
        for n in 0..200_u8 {
            name_counts.count(&[n]);
        }
        name_counts.count(b"deploy");
        let taken = name_counts.take();
        assert_eq!(taken.len(), NAMES_MAX);
        assert_eq!(taken[0], ("deploy".into(), 3));
        assert_eq!(taken[NAMES_MAX - 1], (Name::from(&[199][..]), 1));
        assert_eq!(name_counts.take(), []);
    }
}
