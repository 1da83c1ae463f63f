//! The writes of a scenario with admin commands, and the rules for them. The value of a write is its serial.

use serfdom_proto::serf::state::Entry;
use serfdom_proto::serf::{Event, Node, Outcome};
use serfdom_proto::swim::CommandId;

use crate::check::{Verdict, ensure};
use crate::{NodeIndex, Sim};

/// The longest wait of a write for its copies, in nanoseconds.
const WRITE_TIMEOUT: u64 = 5_000_000_000;

#[derive(Default)]
pub(super) struct Ledger {
    /// By serial.
    writes: Vec<Attempt>,
}

struct Attempt {
    command: CommandId,
    key: String,
    is_deletion: bool,
    began: u64,
    /// Until then it can be repeated above a later write, because the two overlap.
    ended: u64,
    signer: u64,
    /// The processes that had the revocation of the signer when the write began.
    forewarned: Vec<(NodeIndex, u32)>,
    /// The nodes whose disks had it when it was confirmed.
    holders: Vec<NodeIndex>,
}

impl Ledger {
    pub(super) fn next_serial(&self) -> usize {
        self.writes.len()
    }

    pub(super) fn begin_write(
        &mut self,
        sim: &Sim,
        command: CommandId,
        signer: u64,
        key: String,
        is_deletion: bool,
    ) {
        let is_forewarned = |node: &Node| node.is_revoked(signer) && !node.config().trust_audit;
        let nodes = (0..sim.node_count()).filter(|at| sim.node(*at).is_some_and(is_forewarned));
        let forewarned = nodes.map(|at| (at, sim.start_count(at))).collect();
        let began = sim.now().as_nanos();
        self.writes.push(Attempt {
            command,
            key,
            is_deletion,
            began,
            ended: began + WRITE_TIMEOUT,
            signer,
            forewarned,
            holders: Vec::new(),
        });
    }

    pub(super) fn record_event(&mut self, sim: &Sim, at: NodeIndex, event: &Event) -> Verdict {
        match event {
            Event::Done { id, outcome } => {
                let Some(write) = self.writes.iter_mut().find(|write| write.command == *id) else {
                    return Ok(());
                };
                write.ended = sim.now().as_nanos();
                if *outcome == Outcome::Ok {
                    let has_it = |at: &NodeIndex| {
                        sim.state_disk(*at).entry(&write.key).is_some_and(|it| it.time >= write.began)
                    };
                    write.holders = (0..sim.node_count()).filter(has_it).collect();
                }
            }
            Event::ValueChanged(key) => {
                let entry = sim.node(at).and_then(|node| node.value_versions(&key.to_string()).next());
                let Some(serial) = entry.and_then(serial_of) else { return Ok(()) };
                let write = &self.writes[serial];

                let is_adopted =
                    entry.and_then(|it| it.proof.as_ref()).is_some_and(|it| it.signer() != write.signer);
                let is_forewarned = write.forewarned.contains(&(at, sim.start_count(at)));
                ensure!(
                    is_adopted || !is_forewarned,
                    [at],
                    "{at} accepts write {serial} after the revocation"
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Some member serves each confirmed write or a later one, and each other member reports that its copy is incomplete.
    pub(super) fn check_kept(&self, sim: &Sim, members: &[NodeIndex]) -> Verdict {
        for (serial, write) in self.writes.iter().enumerate() {
            // What only revoked machines have stored has never reached the cluster.
            if !write.holders.iter().any(|at| members.contains(at)) {
                continue;
            }

            let key = &write.key;
            let may_win = |other: &Attempt| other.key == *key && other.ended > write.began;
            let is_deleted = self.writes.iter().any(|other| other.is_deletion && may_win(other));
            let serves = |at: &NodeIndex| {
                shown(sim, *at, key).map_or(is_deleted, |shown| may_win(&self.writes[shown]))
            };
            ensure!(members.iter().any(serves), members.to_vec(), "write {serial} of '{key}' is lost");

            for &at in members.iter().filter(|at| !serves(at)) {
                let is_reported =
                    sim.node(at).is_some_and(|it| !it.values_status().retained_elsewhere.is_empty());
                ensure!(is_reported, [at], "{at} lacks write {serial} of '{key}', and does not say so");
            }
        }
        Ok(())
    }

    pub(super) fn check_equal(&self, sim: &Sim, members: &[NodeIndex]) -> Verdict {
        for &at in members {
            let status = sim.node(at).map(Node::values_status).unwrap_or_default();
            let is_clear = status.retained == 0 && status.retained_elsewhere.is_empty();
            ensure!(is_clear, [at], "{at} still reports retained values: {status:?}");

            for Attempt { key, .. } in &self.writes {
                ensure!(shown(sim, at, key) == shown(sim, 0, key), [0, at], "0 and {at} differ in '{key}'");
            }
        }
        self.check_kept(sim, members)
    }
}

fn shown(sim: &Sim, at: NodeIndex, key: &str) -> Option<usize> {
    serial_of(sim.node(at)?.value(key).ok()??)
}

fn serial_of(entry: &Entry) -> Option<usize> {
    str::from_utf8(entry.value.as_deref()?).ok()?.parse().ok()
}
