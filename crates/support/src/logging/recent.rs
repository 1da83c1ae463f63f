//! The latest lines of the log, with which a watcher begins.

use std::collections::VecDeque;

/// Number of lines that are kept, of all levels, without the routine lines about clients.
pub(super) const RECENT_MAX: usize = 512;
/// Number of routine lines about clients that are kept. A client that polls causes them without end.
pub(super) const ROUTINE_MAX: usize = 64;

/// Routine lines replace only each other.
#[derive(Debug)]
pub(super) struct Recent<T> {
    routine: VecDeque<Numbered<T>>,
    others: VecDeque<Numbered<T>>,
    next_number: u64,
}

#[derive(Debug)]
struct Numbered<T> {
    number: u64,
    line: T,
}

impl<T> Recent<T> {
    pub(super) fn new() -> Self {
        Self { routine: VecDeque::new(), others: VecDeque::new(), next_number: 0 }
    }

    pub(super) fn push(&mut self, line: T, is_routine: bool) {
        let (lines, max) =
            if is_routine { (&mut self.routine, ROUTINE_MAX) } else { (&mut self.others, RECENT_MAX) };
        if lines.len() == max {
            lines.pop_front();
        }

        lines.push_back(Numbered { number: self.next_number, line });
        self.next_number += 1;
    }

    /// All lines, the oldest first.
    pub(super) fn lines(&self) -> impl Iterator<Item = &T> {
        let mut all: Vec<_> = self.routine.iter().chain(&self.others).collect();
        all.sort_by_key(|numbered| numbered.number);
        all.into_iter().map(|numbered| &numbered.line)
    }
}
