//! The life of a cluster whose writes ask for two disks, and that loses one of its disks in the end.
//!
//! Its rules: an acknowledged write is on two disks (`audit.rs`), the loss of one disk loses no such write, and neither a
//! healthy cluster nor one with a machine down refuses a write.

use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::Stored;
use serfdom_proto::serf::{Command, Config, Node, Readiness, Status};
use serfdom_proto::swim::{SeedCommand, SeedOrigin, SeedPurpose, SeedSettings, SeedState};

use super::{EPOCH, Life, SECOND};
use crate::check::{Verdict, Violation, ensure};
use crate::disk::WRITE_TIME;
use crate::runner::{Completed, Tracer, catch_panic};
use crate::{NodeIndex, Sim, random};

/// Time in which all nodes must be at rest after the faults. A member that has flapped stays unreachable for minutes.
const RECOVERY: Duration = Duration::from_secs(900);
/// Time after which all writes have ended, and the operating system has written the snapshot files to the disks.
const WRITE_OUT: Duration = Duration::from_secs(35);
/// Time in which a write to healthy disks ends.
const WRITE_END: Duration = Duration::from_secs(6);

#[derive(Clone, Copy)]
enum Kind {
    Disk,
    Memory,
    /// Like HashiCorp's agent.
    Unmarked,
}

/// Runs the scenario of a seed, with writes that ask for two disks.
///
/// # Errors
///
/// The first broken rule. A panic breaks a rule as well.
pub fn run_disks(seed: u64, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    let tracer: Tracer<'_> = if let Some(tracer) = tracer { tracer } else { &mut |_, _| {} };
    let mut life = draw(seed, tracer);
    catch_panic(|| life.run_with_disks())?;
    Ok(Completed { writes: life.audit.counts, ..Completed::of(&life.sim) })
}

/// Draws a cluster of 1 to 7 nodes, which have not joined each other yet.
fn draw(seed: u64, tracer: Tracer<'_>) -> Life<'_> {
    let mut rng = random(seed, 0x7477_6f64, 0);
    let disks = [0, 1, 2, 2, 3, 3, 3, 4][rng.below(8)];
    let in_memory = usize::max([0, 0, 1, 2][rng.below(4)], usize::from(disks == 0));
    let unmarked = usize::from(rng.below(3) == 0);

    let mut kinds =
        [vec![Kind::Disk; disks], vec![Kind::Memory; in_memory], vec![Kind::Unmarked; unmarked]].concat();
    rng.shuffle(&mut kinds);

    let mut life = Life::new(Sim::new(seed), rng, kinds.len(), tracer);
    life.write_disks = 2;
    for (at, kind) in kinds.into_iter().enumerate() {
        let mut config = Config { awaits_join: life.nodes > 1, gives_way_at_join: true, ..Sim::lan(at) };
        match kind {
            Kind::Disk => {
                config.stored_state = Some(Stored::default());
                config.snapshot = Some(Replay::new(false).finish());
                life.audit.disks.push(at);
            }
            Kind::Memory => {}
            Kind::Unmarked => config.protocol_version = 2,
        }
        life.sim.add_with_clock(config, EPOCH).expect("the LAN profile is valid");
    }
    life
}

fn is_marked(node: &Node) -> bool {
    node.config().protocol_version > 2
}

impl Life<'_> {
    fn run_with_disks(&mut self) -> Verdict {
        let (nodes, disks, writers) = (self.nodes, self.audit.disks.clone(), self.writers());
        self.note(0, format_args!("of {nodes} nodes, {writers:?} keep values, and {disks:?} have a disk"));
        for at in 0..nodes {
            self.follow_seeds(at);
        }

        for _ in 0..2 {
            self.come_to_rest(None)?;
            self.expect_service()?;
            self.reboot_under_writes()?;

            for _ in 0..6 + self.rng.below(12) {
                self.write(6)?;
                self.cause_fault()?;
                let longest = [SECOND / 100, SECOND, 8 * SECOND, 25 * SECOND][self.rng.below(4)];
                let pause = self.rng.duration(longest);
                self.wait(pause)?;
            }
        }

        let lost = self.wipe_disk()?;
        self.come_to_rest(lost)
    }

    // Writes

    /// The running nodes that keep values.
    fn writers(&self) -> Vec<NodeIndex> {
        (0..self.nodes).filter(|at| self.sim.node(*at).is_some_and(is_marked)).collect()
    }

    /// An agent that has just started holds a client's write back for a moment, until it has its member list.
    pub(super) fn takes_writes(&self, at: NodeIndex) -> bool {
        let Some(node) = self.sim.node(at) else { return false };
        let now = EPOCH + self.sim.elapsed();
        let phase = node.readiness(now);
        is_marked(node) && (phase >= Readiness::HasMembers || node.expected_end(phase) <= now)
    }

    /// Writes through each running node. All these writes must succeed, unless the cluster has no disk.
    fn expect_service(&mut self) -> Verdict {
        let writers = self.writers();
        let before = self.audit.counts.acknowledged;
        for at in &writers {
            self.put(*at)?;
        }
        self.wait(WRITE_END)?;

        let acknowledged = self.audit.counts.acknowledged - before;
        let expected = if self.audit.disks.is_empty() { 0 } else { writers.len() as u64 };
        ensure!(acknowledged == expected, writers, "only {acknowledged} of {expected} safe writes succeed");
        Ok(())
    }

    // Faults

    /// A random node with a disk, unless the cluster has fewer than two.
    fn spare_disk(&mut self) -> Option<NodeIndex> {
        let disks = &self.audit.disks;
        (disks.len() >= 2).then(|| disks[self.rng.below(disks.len())])
    }

    fn reboot_under_writes(&mut self) -> Verdict {
        let Some(at) = self.spare_disk() else { return Ok(()) };
        self.crash(at);

        let longest = [Duration::ZERO, 3 * SECOND, 40 * SECOND][self.rng.below(3)];
        let pause = self.rng.duration(longest);
        self.wait(pause)?;
        self.expect_service()?;

        self.boot(at);
        Ok(())
    }

    fn cause_fault(&mut self) -> Verdict {
        let at = self.rng.below(self.nodes);
        match self.rng.below(13) {
            0..2 => {
                let bits = self.rng.next_u32();
                self.note(at, format_args!("the cluster splits: {:07b}", bits % 128));
                self.sim.network.partitions = (0..self.nodes).map(|at| (at, bits >> at & 1)).collect();
                self.audit.troubled.extend(0..self.nodes);
            }
            2 => {
                let loss = [0.05, 0.3][self.rng.below(2)];
                self.note(at, format_args!("the network loses {loss} of all packets"));
                self.sim.network.link.loss = loss;
                self.audit.troubled.extend(0..self.nodes);
            }
            3 => {
                self.note(at, format_args!("the network heals"));
                self.heal_network();
            }
            4 => {
                let time = [SECOND / 4, 2 * SECOND, 8 * SECOND][self.rng.below(3)];
                self.note(at, format_args!("its disk takes {time:?} for a write"));
                self.sim.state_disk_mut(at).write_time = time;
                self.audit.troubled.insert(at);
            }
            5..7 => self.crash(at),
            7 => {
                self.cut_power();
                for at in 0..self.nodes {
                    if self.rng.below(4) != 0 {
                        self.boot_unless_left(at);
                    }
                }
            }
            8 if self.sim.is_live(at) => return self.leave_for_a_while(at),
            _ => self.boot_unless_left(at),
        }
        Ok(())
    }

    fn heal_network(&mut self) {
        self.sim.network.heal();
        self.sim.network.link.loss = 0.0;
    }

    fn crash(&mut self, at: NodeIndex) {
        self.audit.troubled.insert(at);
        if self.rng.below(2) == 0 {
            self.note(at, format_args!("is killed"));
            self.sim.kill(at);
        } else {
            self.note(at, format_args!("loses its power"));
            self.sim.power_off(at);
        }
    }

    fn cut_power(&mut self) {
        self.note(0, format_args!("the power fails everywhere"));
        for at in 0..self.nodes {
            self.sim.power_off(at);
            self.audit.troubled.insert(at);
        }
    }

    /// A member that has left only returns when the faults end. Beyond a partition, nobody could know that it counts again.
    fn boot_unless_left(&mut self, at: NodeIndex) {
        if !self.audit.left.contains(&at) {
            self.boot(at);
        }
    }

    /// Starts a node. A running one is killed first.
    fn boot(&mut self, at: NodeIndex) {
        self.audit.troubled.insert(at);
        self.start(at);
        self.follow_seeds(at);
    }

    /// Gives a node the join list of an agent, so that it counts the seeds that stay silent.
    fn follow_seeds(&mut self, at: NodeIndex) {
        let others = (0..self.nodes).filter(|other| *other != at);
        let seeds: Vec<_> = others.map(|other| (self.sim.peer(other), SeedState::Down)).collect();
        if seeds.is_empty() {
            return;
        }

        let settings = SeedSettings::new(SeedPurpose::Remainder, 30 * SECOND);
        let found = SeedCommand::Found { origin: SeedOrigin::Names, seeds, has_failed_lookup: false };
        for command in [SeedCommand::Follow(settings), found] {
            self.sim.command(at, |_| Command::Seeds(1, command));
        }
    }

    /// A node leaves while clients go on writing.
    fn leave_for_a_while(&mut self, at: NodeIndex) -> Verdict {
        self.note(at, format_args!("leaves"));
        self.audit.left.insert(at);
        self.awaited = Some((self.sim.command(at, |id| Command::Leave { id }), None));

        let end = self.sim.now() + 60 * SECOND;
        while self.awaited.take_if(|(_, outcome)| outcome.is_some()).is_none() {
            ensure!(self.sim.now() < end, [at], "the leave of {at} does not end");
            self.write(2)?;
            self.wait(SECOND / 2)?;
        }
        self.sim.kill(at);
        Ok(())
    }

    /// Destroys a machine with a disk right after its last write, and returns it.
    fn wipe_disk(&mut self) -> Result<Option<NodeIndex>, Violation> {
        let Some(lost) = self.spare_disk() else { return Ok(None) };
        self.write(6)?;
        self.put(lost)?;
        let pause = self.rng.duration(SECOND / 50);
        self.wait(pause)?;

        // Without any copy in memory, only the other disks can save a write.
        if self.rng.below(2) == 0 {
            self.cut_power();
        }
        self.note(lost, format_args!("is destroyed"));
        self.sim.power_off(lost);
        self.audit.troubled.insert(lost);

        // The audit must still find the copies that this disk has confirmed to pending writes.
        self.wait(WRITE_OUT)?;
        self.ledger.lose_disk(&self.sim, lost, self.nodes);
        self.sim.wipe(lost);
        Ok(Some(lost))
    }

    // Rest

    /// Ends all faults but the loss of one machine, and checks what the other nodes show.
    fn come_to_rest(&mut self, lost: Option<NodeIndex>) -> Verdict {
        self.note(0, format_args!("all faults end"));
        self.heal_network();
        for at in (0..self.nodes).filter(|at| Some(*at) != lost) {
            self.sim.state_disk_mut(at).write_time = WRITE_TIME;
            if !self.sim.is_up(at) {
                self.boot(at);
            }
        }

        self.await_rest()?;
        self.wait(WRITE_OUT)?;
        self.await_rest()?;
        self.audit.left.clear();
        self.audit.troubled.clear();

        self.writers().into_iter().try_for_each(|at| self.ledger.check(&self.sim, at))
    }

    /// Waits until the running nodes reach each other, and serve the same values.
    fn await_rest(&mut self) -> Verdict {
        let running: Vec<NodeIndex> = (0..self.nodes).filter(|at| self.sim.is_up(*at)).collect();
        let end = self.sim.now() + RECOVERY;
        loop {
            let Some(&late) = running.iter().find(|at| !self.is_at_rest(**at, &running)) else {
                return Ok(());
            };
            let status = self.sim.node(late).map(Node::values_status);
            ensure!(self.sim.now() < end, [late], "{late} does not come to rest: {status:?}");

            // As `retry_join` does.
            for &at in &running {
                if let Some(&peer) = running.iter().find(|peer| self.sim.status(at, **peer) != Status::Alive)
                {
                    self.sim.join(at, peer);
                }
            }
            self.wait(5 * SECOND)?;
        }
    }

    fn is_at_rest(&self, at: NodeIndex, running: &[NodeIndex]) -> bool {
        let Some(node) = self.sim.node(at) else { return false };
        let reaches = |peer: &NodeIndex| {
            self.sim.status(at, *peer) == Status::Alive && !self.sim.is_unreachable(at, *peer)
        };

        let mut peers = self.sim.nodes().filter(|peer| is_marked(peer));
        let agrees = peers.all(|peer| peer.state_digests()[0] == node.state_digests()[0]);
        let serves = node.serves_values() && node.check_values().is_ok();
        running.iter().all(reaches) && (!is_marked(node) || (serves && agrees))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_node_keeps_the_disks_that_were_suspect_when_its_peer_joined() {
        for seed in [300_470, 301_529] {
            run_disks(seed, None).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }

    #[test]
    fn audit_finds_writes_that_wait_for_only_one_disk() {
        let mut clusters = 0;
        for seed in 0..10 {
            let tracer: Tracer<'_> = &mut |_, _| {};
            let mut life = draw(seed, tracer);
            if life.audit.disks.len() < 2 {
                continue;
            }

            life.write_disks = 1;
            let finding = life.run_with_disks().expect_err("a rule is broken").what;
            assert!(finding.contains("alone, out of"), "seed {seed}: {finding}");
            clusters += 1;
        }
        assert!(clusters > 0);
    }
}
