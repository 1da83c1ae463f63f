//! What has been written, and what the cluster may show for it.
//!
//! A key is only changed by a node that shows its latest version, and never after its deletion. So its versions have one
//! right order, whatever the clocks say.

use std::collections::{BTreeMap, BTreeSet};

use serfdom_proto::serf::state::Entry;
use serfdom_proto::swim::CommandId;

use crate::check::{Verdict, ensure};
use crate::network::NodeIndex;
use crate::sim::Sim;

/// The versions of all keys. Version `n` has the value `n`.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    keys: BTreeMap<String, Key>,
    pending: BTreeMap<CommandId, (String, usize)>,
    /// The versions that nodes have saved for the operator.
    dropped: BTreeSet<(String, usize)>,
    /// The nodes whose disks have been replaced.
    replaced: BTreeSet<NodeIndex>,
}

#[derive(Debug, Default)]
struct Key {
    /// The number of the last write that has begun, from 1.
    latest: usize,
    /// Whether that write is a deletion.
    is_deleted: bool,
    /// The last version that is confirmed, and whose only disk has not been thrown away. 0 if there is none.
    promised: usize,
    /// The last version that was on two disks when it was confirmed. No lost disk excuses its loss.
    protected: usize,
}

impl Key {
    fn version_of(&self, entry: &Entry) -> usize {
        entry.value.as_deref().map_or(self.latest, |value| usize::from(value[0]))
    }
}

impl Ledger {
    /// The keys that a node may change.
    pub(super) fn changeable(&self, sim: &Sim, at: NodeIndex) -> Vec<String> {
        let shows_latest = |name: &str, key: &Key| {
            let shown = sim.node(at).and_then(|node| node.value(name).ok()?);
            !key.is_deleted && shown.is_some_and(|entry| key.version_of(entry) == key.latest)
        };
        self.keys.iter().filter(|(name, key)| shows_latest(name, key)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns the number of the next version of a key.
    pub(super) fn begin_write(&mut self, name: &str, is_deletion: bool) -> usize {
        let key = self.keys.entry(name.to_owned()).or_default();
        key.latest += 1;
        key.is_deleted = is_deletion;
        key.latest
    }

    pub(super) fn await_outcome(&mut self, id: CommandId, name: String, version: usize) {
        self.pending.insert(id, (name, version));
    }

    pub(super) fn end_write(&mut self, id: CommandId, is_confirmed: bool) {
        if let Some((name, version)) = self.pending.remove(&id).filter(|_| is_confirmed)
            && let Some(key) = self.keys.get_mut(&name)
        {
            key.promised = key.promised.max(version);
        }
    }

    /// The nodes whose disks have a pending write, or a later version. `None` for any other command.
    pub(super) fn holders(&self, sim: &Sim, id: CommandId) -> Option<Vec<NodeIndex>> {
        let (name, version) = self.pending.get(&id)?;
        let key = self.keys.get(name)?;
        Some((0..sim.node_count()).filter(|at| version_on(sim, *at, name, key) >= *version).collect())
    }

    /// Records that a pending write must survive the loss of any one disk.
    pub(super) fn protect(&mut self, id: CommandId) {
        if let Some((name, version)) = self.pending.get(&id)
            && let Some(key) = self.keys.get_mut(name)
        {
            key.protected = key.protected.max(*version);
        }
    }

    /// Forgets a write that was refused at once.
    pub(super) fn take_back(&mut self, id: CommandId) {
        if let Some((name, version)) = self.pending.remove(&id)
            && let Some(key) = self.keys.get_mut(&name)
        {
            key.latest = version - 1;
            key.is_deleted = false;
        }
    }

    /// Records what a node has saved for the operator.
    pub(super) fn collect_dropped(&mut self, sim: &Sim, at: NodeIndex) {
        for entry in sim.state_disk(at).dropped() {
            let name = entry.key.to_string();
            let version = self.keys.get(&name).map_or(0, |key| key.version_of(entry));
            self.dropped.insert((name, version));
        }
    }

    /// Withdraws the promises that rest on the disk of this node alone, because an operator throws it away.
    pub(super) fn lose_disk(&mut self, sim: &Sim, lost: NodeIndex, nodes: usize) {
        for (name, key) in &mut self.keys {
            if version_on(sim, lost, name, key) >= key.promised {
                let others = (0..nodes).filter(|at| *at != lost).map(|at| version_on(sim, at, name, key));
                key.promised = key.promised.min(others.max().unwrap_or_default()).max(key.protected);
            }
        }
    }

    /// Withdraws the promise of each forgotten deletion that fewer than half of the nodes know of without this disk.
    /// The others are a majority that has never heard of it. The disk of a single node excuses nothing.
    pub(super) fn lose_vote(&mut self, sim: &Sim, lost: NodeIndex, nodes: usize) {
        self.replaced.insert(lost);
        if self.replaced.len() == 1 {
            return;
        }

        for (name, key) in self.keys.iter_mut().filter(|(_, key)| key.is_deleted) {
            let is_forgotten = (0..nodes).any(|at| sim.state_disk(at).has_forgotten(name));
            let holders =
                (0..nodes).filter(|at| *at != lost && version_on(sim, *at, name, key) == key.latest).count();
            if is_forgotten && 2 * holders < nodes {
                key.promised = 0;
            }
        }
    }

    /// Withdraws the promise of each deletion so far. Expired members may forget deletions of their own meanwhile, and
    /// neither side can then tell the other's deleted keys from its new ones.
    pub(super) fn record_forgetting_without_expired(&mut self) {
        for key in self.keys.values_mut().filter(|key| key.is_deleted) {
            key.promised = 0;
        }
    }

    /// Checks what a node shows after all nodes have agreed.
    pub(super) fn check(&self, sim: &Sim, at: NodeIndex) -> Verdict {
        for (name, key) in &self.keys {
            let shown =
                sim.node(at).and_then(|node| node.value(name).ok()?).map(|entry| key.version_of(entry));
            ensure!(shown <= Some(key.latest), [at], "{at} shows a refused write of '{name}'");
            if key.is_deleted && key.promised == key.latest {
                ensure!(shown.is_none(), [at], "{at} shows the deleted key '{name}' again");
                continue;
            }

            let is_kept =
                shown.map_or(key.is_deleted || key.promised == 0, |version| version >= key.promised);
            let is_saved =
                (key.promised..=key.latest).any(|version| self.dropped.contains(&(name.clone(), version)));
            let version = key.promised;
            ensure!(is_kept || is_saved, [at], "{at} has silently lost version {version} of '{name}'");
        }
        Ok(())
    }
}

/// The version of a key on the disk of a node, or 0. A disk that has forgotten a deletion still counts for it.
fn version_on(sim: &Sim, at: NodeIndex, name: &str, key: &Key) -> usize {
    match sim.state_disk(at).entry(name) {
        Some(entry) => key.version_of(entry),
        None if key.is_deleted && sim.state_disk(at).has_forgotten(name) => key.latest,
        None => 0,
    }
}
