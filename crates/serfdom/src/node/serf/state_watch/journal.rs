//! The changed keys that a reader has yet to read. It holds each key once, however many readers there are.

use std::collections::BTreeMap;
use std::mem;

use serfdom_proto::swim::Name;

#[derive(Default)]
pub(super) struct Journal {
    /// The number of the latest change.
    latest: u64,
    /// Each key is listed under the number of its latest change.
    keys: BTreeMap<u64, Name>,
    numbers: BTreeMap<Name, u64>,
    /// How many readers have read up to each number.
    readers: BTreeMap<u64, usize>,
}

/// How far one reader has read. The journal keeps all later changes until that reader calls [`Journal::leave`].
pub(super) struct Position {
    number: u64,
    round: Option<Round>,
}

/// A pass over more unread keys than one read takes. It goes by key, because a busy key would never be the oldest change.
struct Round {
    next: Name,
    /// The latest change when it began. Later ones stay unread, even if this round returns their keys.
    end: u64,
}

impl Journal {
    /// Adds a reader of the changes after this call.
    pub(super) fn join(&mut self) -> Position {
        self.enter(self.latest)
    }

    pub(super) fn record(&mut self, key: &Name) {
        if self.readers.is_empty() {
            return;
        }

        self.latest += 1;
        self.keys.insert(self.latest, key.clone());
        if let Some(former) = self.numbers.insert(key.clone(), self.latest) {
            self.keys.remove(&former);
        }
    }

    /// Returns up to `limit` unread keys, sorted.
    pub(super) fn read(&mut self, position: &mut Position, limit: usize) -> Vec<Name> {
        let unread = self.keys.range(position.number + 1..).map(|(_, key)| key);
        if unread.clone().nth(limit).is_some() {
            return self.read_round(position, limit);
        }

        let mut keys: Vec<Name> = unread.cloned().collect();
        keys.sort_unstable();
        self.advance(position, self.latest);
        keys
    }

    fn read_round(&mut self, position: &mut Position, limit: usize) -> Vec<Name> {
        let Round { next, end } =
            position.round.take().unwrap_or_else(|| Round { next: Name::default(), end: self.latest });
        let later = self.numbers.range(next..);
        let mut unread = later.filter(|(_, number)| **number > position.number).map(|(key, _)| key.clone());
        let keys = unread.by_ref().take(limit).collect();

        match unread.next() {
            Some(next) => position.round = Some(Round { next, end }),
            None => self.advance(position, end),
        }
        keys
    }

    fn advance(&mut self, position: &mut Position, number: u64) {
        let former = mem::replace(position, self.enter(number));
        self.leave(&former);
    }

    /// Removes a reader, and the keys that all others have read.
    pub(super) fn leave(&mut self, Position { number, .. }: &Position) {
        match self.readers.get_mut(number) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.readers.remove(number)),
        }

        let read_by_all = self.readers.keys().next().copied().unwrap_or(self.latest);
        for (_, key) in self.keys.extract_if(..=read_by_all, |_, _| true) {
            self.numbers.remove(&key);
        }
    }

    fn enter(&mut self, number: u64) -> Position {
        *self.readers.entry(number).or_default() += 1;
        Position { number, round: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(journal: &mut Journal, keys: &[&str]) {
        keys.iter().for_each(|key| journal.record(&Name::from(*key)));
    }

    #[test]
    fn reader_gets_each_key_once_and_again_after_another_change() {
        let mut journal = Journal::default();
        let mut reader = journal.join();
        record(&mut journal, &["c", "b", "a", "c", "d"]);
        assert_eq!(journal.read(&mut reader, 2), ["a", "b"]);

        record(&mut journal, &["a"]);
        assert_eq!(journal.read(&mut reader, 2), ["c", "d"]);
        assert_eq!(journal.read(&mut reader, 2), ["a"]);
        assert!(journal.read(&mut reader, 2).is_empty());
    }

    #[test]
    fn reader_that_cannot_keep_up_gets_the_busiest_key_too() {
        let mut journal = Journal::default();
        let mut reader = journal.join();
        let mut read = Vec::new();
        for _ in 0..4 {
            record(&mut journal, &["a", "b", "c", "hot"]);
            read.extend(journal.read(&mut reader, 2));
        }
        assert_eq!(read, ["a", "b", "c", "hot", "a", "b", "c", "hot"]);
    }

    #[test]
    fn key_is_kept_only_until_the_slowest_reader_has_it_or_is_gone() {
        let mut journal = Journal::default();
        let sizes = |journal: &Journal| [journal.keys.len(), journal.numbers.len(), journal.readers.len()];
        record(&mut journal, &["nobody reads this"]);
        assert_eq!(sizes(&journal), [0, 0, 0]);

        let [mut quick, mut slow, gone] = [(); 3].map(|()| journal.join());
        record(&mut journal, &["a"]);
        assert_eq!(journal.read(&mut slow, 9), ["a"]);
        record(&mut journal, &["c", "b", "c"]);
        assert_eq!(journal.read(&mut quick, 9), ["a", "b", "c"]);
        assert_eq!(sizes(&journal), [3, 3, 3]);

        journal.leave(&gone);
        assert_eq!(sizes(&journal), [2, 2, 2]);
        assert_eq!(journal.read(&mut slow, 9), ["b", "c"]);
        assert_eq!(sizes(&journal), [0, 0, 1]);
    }
}
