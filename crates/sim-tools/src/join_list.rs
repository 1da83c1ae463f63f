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

pub(crate) struct JoinList {
    at: NodeIndex,
    seeds: Vec<Peer>,
    attempt: Option<CommandId>,
}

impl JoinList {
    pub(crate) fn follow(sim: &mut Sim, at: NodeIndex, seeds: &[NodeIndex]) -> Self {
        let mut list = Self { at, seeds: Vec::new(), attempt: None };
        list.resolve_to(sim, seeds);
        list.send(sim, SeedCommand::Follow(SeedSettings::new(SeedPurpose::Join, INTERVAL)));
        list
    }

    /// Sets what the next lookup of the list returns.
    pub(crate) fn resolve_to(&mut self, sim: &Sim, seeds: &[NodeIndex]) {
        self.seeds = seeds.iter().map(|seed| Peer { addr: sim.addr(*seed), name: None }).collect();
    }

    pub(crate) fn handle(&mut self, sim: &mut Sim, event: &Event) {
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
