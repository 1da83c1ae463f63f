//! The `retry_join` of a simulated agent. As in the real one, the node decides when to join and which seeds to call.

use std::time::Duration;

use serfdom_proto::serf::{Command, Event, Outcome};
use serfdom_proto::swim::{
    Address, CommandId, Peer, SeedCommand, SeedEvent, SeedOrigin, SeedPurpose, SeedSettings, SeedState,
};
use serfdom_sim::{NodeIndex, Sim};

const LIST: u64 = 1;
/// The default of `retry_interval`.
const INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct JoinList {
    at: NodeIndex,
    seeds: Vec<Peer>,
    attempt: Option<CommandId>,
}

impl JoinList {
    /// Lists all other machines.
    pub(super) fn follow(sim: &mut Sim, at: NodeIndex) -> Self {
        let others = (0..sim.node_count()).filter(|peer| *peer != at);
        let seeds = others.map(|peer| Peer { addr: sim.addr(peer), name: None }).collect();

        let list = Self { at, seeds, attempt: None };
        list.send(sim, SeedCommand::Follow(SeedSettings::new(SeedPurpose::Join, INTERVAL)));
        list
    }

    pub(super) fn handle(&mut self, sim: &mut Sim, event: &Event) {
        match event {
            Event::Seeds(LIST, SeedEvent::Attempt { .. }) => {
                let peers = self.seeds.clone();
                self.attempt = Some(sim.command(self.at, |id| Command::Join { id, peers, ignore_old: true }));
            }
            Event::Seeds(LIST, SeedEvent::LookUp(_)) => self.pass_seeds(sim, |_| SeedState::Untried),
            Event::Done { id, outcome: Outcome::Joined { contacted, .. } } if self.attempt == Some(*id) => {
                self.pass_seeds(sim, |addr| {
                    if contacted.contains(addr) { SeedState::Answered } else { SeedState::Down }
                });
                self.send(sim, SeedCommand::Attempted { has_answer: !contacted.is_empty() });
            }
            _ => {}
        }
    }

    fn pass_seeds(&self, sim: &mut Sim, state: impl Fn(&Address) -> SeedState) {
        let seeds = self.seeds.iter().map(|peer| (peer.clone(), state(&peer.addr))).collect();
        self.send(sim, SeedCommand::Found { origin: SeedOrigin::Names, seeds, has_failed_lookup: false });
    }

    fn send(&self, sim: &mut Sim, command: SeedCommand) {
        sim.command(self.at, |_| Command::Seeds(LIST, command));
    }
}
