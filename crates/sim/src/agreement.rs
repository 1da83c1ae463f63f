//! The rules for replicated state. Each written value must be unique, and each node must have a disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serfdom_proto::serf::state::{Entry, Write};
use serfdom_proto::serf::{Event, Node, Outcome};
use serfdom_proto::swim::CommandId;

use crate::check::{Verdict, ensure};
use crate::network::NodeIndex;
use crate::sim::Sim;

/// The keys that scenarios write. They are few, so that writes conflict.
pub(crate) const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// A put or a delete.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) key: &'static str,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) copies: usize,
}

impl Change {
    pub(crate) fn to_write(&self) -> Write {
        let write = match &self.value {
            Some(value) => Write::put(self.key, value.clone()),
            None => Write::delete(self.key),
        };
        write.with_copies(self.copies)
    }
}

/// A write that has begun.
#[derive(Debug)]
pub(crate) struct Begun {
    change: Change,
    writer: NodeIndex,
    /// The value that the writer showed before.
    replaced: Option<Arc<[u8]>>,
    /// Whether the write of that value was still waiting for its copies on another node. The two writes then overlap, and
    /// either may take effect last.
    overlaps_replaced: bool,
    /// The number of disks that were lost before.
    earlier_losses: usize,
}

impl Begun {
    /// Whether a disk may have this entry once the write is confirmed.
    fn allows(&self, entry: &Entry) -> bool {
        self.overlaps_replaced || entry.value.is_none() || entry.value != self.replaced
    }
}

/// A write that has ended without an error.
#[derive(Debug)]
struct Confirmed {
    write: Begun,
    /// The stamp of its entry, or 0 if that is not known.
    stamp: u64,
}

/// Checks the rules for one simulation.
#[derive(Debug, Default)]
pub(crate) struct Agreement {
    begun: BTreeMap<CommandId, Begun>,
    confirmed: Vec<Confirmed>,
    /// The nodes whose disks were lost, in that order.
    losses: Vec<NodeIndex>,
    /// The values that the current process of a node has shown for a key. The last one is the current one.
    shown: BTreeMap<(NodeIndex, &'static str), Vec<Shown>>,
    /// The stamps of the values that were written with copies. Such a write is repeated if it meets a wrong clock,
    /// with the last value that its node has written meanwhile.
    repeatable: BTreeMap<Arc<[u8]>, BTreeSet<(NodeIndex, u64)>>,
}

/// A value, or `None` for a key without one.
type Shown = Option<Arc<[u8]>>;

impl Agreement {
    pub(crate) fn add_process(&mut self, at: NodeIndex) {
        self.shown.retain(|(node, _), _| *node != at);
    }

    pub(crate) fn record_lost_disk(&mut self, at: NodeIndex) {
        self.losses.push(at);
    }

    pub(crate) fn lost_disks(&self) -> usize {
        self.losses.len()
    }

    /// Records what a writer shows before its write.
    pub(crate) fn begin_write(&self, sim: &Sim, writer: NodeIndex, change: Change) -> Begun {
        let replaced = sim.node(writer).and_then(|node| value(node, change.key));
        let is_waiting = |other: &Begun| {
            other.writer != writer && other.change.key == change.key && other.change.copies > 1
        };
        let overlaps_replaced = replaced.as_ref().is_some_and(|value| self.repeatable.contains_key(value))
            && self.begun.values().any(is_waiting);
        Begun { change, writer, replaced, overlaps_replaced, earlier_losses: self.losses.len() }
    }

    pub(crate) fn add_write(&mut self, id: CommandId, write: Begun) {
        let waits = |other: &Begun| {
            (other.writer, other.change.key) == (write.writer, write.change.key) && other.change.copies > 1
        };
        if let Some(value) = write.change.value.as_deref()
            && self.begun.values().chain([&write]).any(waits)
        {
            self.repeatable.insert(value.into(), BTreeSet::new());
        }
        self.begun.insert(id, write);
    }

    /// Checks an event that a node reports.
    pub(crate) fn check_event(&mut self, sim: &Sim, at: NodeIndex, event: &Event) -> Verdict {
        match event {
            Event::ValueChanged(key) => {
                let key = KEYS.into_iter().find(|known| known.as_bytes() == key.as_bytes());
                ensure!(key.is_some(), [at], "{at} reports a key that no node has written");
                self.check_value(sim, at, key.unwrap_or_default())
            }
            Event::Done { id, outcome } => match (self.begun.remove(id), outcome) {
                (Some(write), Outcome::Ok) => self.check_confirmation(sim, write),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Checks that a deleted or replaced value does not return.
    fn check_value(&mut self, sim: &Sim, at: NodeIndex, key: &'static str) -> Verdict {
        let current = sim.node(at).and_then(|node| value(node, key));
        let stamp = sim.node(at).and_then(|node| Some(node.value(key).ok()??.stamp)).unwrap_or_default();
        let stamps = current.as_ref().and_then(|value| self.repeatable.get_mut(value));
        let is_repetition = stamps.is_some_and(|stamps| stamps.insert((at, stamp)));

        let shown = self.shown.entry((at, key)).or_default();
        if shown.last() != Some(&current) {
            let has_returned = current.is_some() && shown.contains(&current) && !is_repetition;
            ensure!(!has_returned, [at], "{at} shows a former value of '{key}' again");
            shown.push(current);
        }
        Ok(())
    }

    /// Checks that a confirmed write is on the disk of its writer.
    fn check_confirmation(&mut self, sim: &Sim, write: Begun) -> Verdict {
        let at = write.writer;
        let key = write.change.key;
        let stored = sim.state_disk(at).entry(key);
        let is_stored = stored.is_some_and(|entry| write.allows(entry));
        ensure!(is_stored, [at], "{at} confirms a write of '{key}' that is not on its disk");

        // The disk may have a newer entry by now, which has fewer copies.
        let is_own = |entry: &&Entry| {
            entry.value.as_deref() == write.change.value.as_deref()
                && (entry.value.is_some() || write.change.copies == 1)
        };
        let stamp = stored.filter(is_own).map_or(0, |entry| entry.stamp);
        self.confirmed.push(Confirmed { write, stamp });
        Ok(())
    }

    /// Checks the rules for live nodes that have listed each other for a while.
    pub(crate) fn check_at_rest(&self, sim: &Sim) -> Verdict {
        let live: Vec<(NodeIndex, &Node)> = (0..sim.node_count())
            .filter(|at| sim.is_live(*at))
            .filter_map(|at| Some((at, sim.node(at)?)))
            .collect();
        // A single node may wait for a cluster that is gone.
        let [(first, reference), _, ..] = live[..] else { return Ok(()) };

        for &(at, node) in &live {
            let is_caught_up = node.serves_values() && node.member_states().is_ok();
            ensure!(is_caught_up, [at], "{at} has not caught up");
            for key in KEYS {
                let shown = value(node, key);
                ensure!(shown == value(reference, key), [at, first], "{at} and {first} disagree on '{key}'");
                let stored = sim.state_disk(at).entry(key).and_then(|entry| entry.value.clone());
                ensure!(shown == stored, [at], "{at} has not stored '{key}'");
            }
            for &(of, owner) in &live {
                let is_current = node.member_state(sim.name(of).as_bytes()) == Ok(Some(owner.local_state()));
                ensure!(is_current, [at, of], "{at} has an outdated member state of {of}");
            }
            let has_same_digests = node.state_digests() == reference.state_digests();
            ensure!(has_same_digests, [at, first], "{at} and {first} have different digests");
        }

        let surviving = self.confirmed.iter().filter(|confirmed| self.has_copy(sim, &confirmed.write));
        for Confirmed { write, stamp } in surviving {
            let writer = write.writer;
            let key = write.change.key;
            let is_kept = |entry: &Entry| entry.stamp >= *stamp && write.allows(entry);
            let is_kept = sim.state_disk(first).entry(key).is_some_and(is_kept);
            ensure!(is_kept, [first, writer], "{first} has lost a confirmed write of '{key}' by {writer}");
        }
        Ok(())
    }

    /// Whether a live node must still have a copy of a confirmed write on its disk.
    fn has_copy(&self, sim: &Sim, write: &Begun) -> bool {
        let mut lost: BTreeSet<NodeIndex> = self.losses[write.earlier_losses..].iter().copied().collect();
        lost.extend((0..sim.node_count()).filter(|at| !sim.is_live(*at)));
        !lost.contains(&write.writer) || lost.len() < write.change.copies
    }
}

fn value(node: &Node, key: &str) -> Shown {
    node.value(key).ok()??.value.clone()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serfdom_proto::serf::state::Stored;
    use serfdom_proto::serf::{Command, Config};

    use super::*;
    use crate::Link;

    #[test]
    fn disagreement_and_unexplained_loss_break_the_rules() {
        let config = Config { stored_state: Some(Stored::default()), ..Sim::lan(0) };
        let mut sim = Sim::converged(1, 2, &config, Link::lan()).unwrap();
        let mut rules = Agreement::default();
        let change = Change { key: "a", value: Some(b"1".to_vec()), copies: 1 };
        let write = change.to_write();

        sim.network.partitions.insert(0, 1);
        let begun = rules.begin_write(&sim, 0, change);
        rules.add_write(sim.command(0, |id| Command::Write { id, write }), begun);
        let until = sim.now() + Duration::from_millis(100);
        while let Some((at, event)) = sim.advance(until) {
            rules.check_event(&sim, at, &event).unwrap();
        }
        assert_eq!(rules.check_at_rest(&sim).unwrap_err().what, "1 and 0 disagree on 'a'");

        sim.kill(0);
        sim.wipe(0);
        sim.network.heal();
        sim.start(0).unwrap();
        sim.join(0, 1);
        sim.run(Duration::from_secs(5));
        assert_eq!(rules.check_at_rest(&sim).unwrap_err().what, "0 has lost a confirmed write of 'a' by 0");

        rules.record_lost_disk(0);
        assert_eq!(rules.check_at_rest(&sim), Ok(()));
    }
}
