//! Which members this node observes, and whether their stream ports have accepted a connection.
//!
//! If a process is gone but its host is up, the host refuses connections at once. That is only evidence of a crash if the
//! port has accepted a connection from this node before, because a firewall may be the reason otherwise.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::swim::config::Config;
use crate::swim::detector::ping::{StreamPing, answers_streams};
use crate::swim::env::Env;
use crate::swim::member::{Slot, State};
use crate::swim::members::table::RingDirection;
use crate::swim::members::view::View;

/// Untested stream ports of observed members that are dialled in each probe interval.
const FIRST_DIALS: usize = 2;
/// Most attempts to reach a stream port that has never accepted a connection.
const DIALS_MAX: u8 = 3;

/// The stream ports that were dialled. Few members have an entry.
#[derive(Debug, Default)]
pub(crate) struct StreamPorts {
    ports: BTreeMap<Slot, StreamPort>,
}

/// The result of the dials to the stream port of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StreamPort {
    /// The port has been dialled this many times without success.
    Dialled(u8),
    Answers,
}

impl StreamPorts {
    /// Returns the pings for untested stream ports of the observed members, a few in each probe interval.
    pub(crate) fn test_ports(&mut self, env: &mut Env, view: &View) -> Vec<StreamPing> {
        let mut pings = Vec::new();
        let mut dialled = Vec::new();
        while pings.len() < FIRST_DIALS
            && let Some(slot) = self.untested_member(env.config(), view, &dialled)
        {
            dialled.push(slot);
            if let StreamPort::Dialled(times) = self.ports.entry(slot).or_insert(StreamPort::Dialled(0)) {
                *times += 1;
            }
            let due = env.now() + env.config().probe_interval;
            pings.push(StreamPing { to: view.members()[slot].peer(), seq: env.next_seq(), due });
        }
        pings
    }

    fn untested_member(&self, config: &Config, view: &View, except: &[Slot]) -> Option<Slot> {
        observed(config, view).filter(|slot| !except.contains(slot)).find(|slot| {
            let has_dials_left = match self.ports.get(slot) {
                None => true,
                Some(StreamPort::Dialled(times)) => *times < DIALS_MAX,
                Some(StreamPort::Answers) => false,
            };
            let member = &view.members()[*slot];
            has_dials_left && member.state == State::Alive && answers_streams(config, member)
        })
    }

    /// Records that the stream port of a member has accepted a connection.
    pub(crate) fn record_open_port(&mut self, slot: Slot) {
        self.ports.insert(slot, StreamPort::Answers);
    }

    /// Whether the stream port of a member has accepted a connection, so that a refusal is evidence.
    pub(crate) fn has_open_port(&self, slot: Slot) -> bool {
        self.ports.get(&slot) == Some(&StreamPort::Answers)
    }

    /// Forgets the stream port of a member that has moved, is no longer listed, or has sent an ack after a refusal.
    pub(crate) fn forget_port(&mut self, slot: Slot) {
        self.ports.remove(&slot);
    }
}

/// The members that this node observes. With sites, the list can miss a few of them, and have others twice.
fn observed(config: &Config, view: &View) -> impl Iterator<Item = Slot> {
    let (members, me) = (view.members(), view.me());
    let in_ring = members.neighbours(me, RingDirection::Backwards).take(config.observers);
    let wanted_in_site = if members.has_remote_sites() { config.observers } else { 0 };
    let in_site = members.site_neighbours(me, RingDirection::Backwards).take(wanted_in_site);
    in_site.chain(in_ring).filter(move |slot| wanted_in_site == 0 || is_observer_of(config, view, *slot))
}

/// Whether this node observes a member. No node observes a member that is gone.
pub(crate) fn observes(config: &Config, view: &View, slot: Slot) -> bool {
    if view.members().has_remote_sites() {
        return !view.members()[slot].state.is_gone() && is_observer_of(config, view, slot);
    }
    observed(config, view).any(|other| other == slot)
}

fn is_observer_of(config: &Config, view: &View, slot: Slot) -> bool {
    view.members().observers(slot).take(config.observers).any(|observer| observer == view.me())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{env, view};

    #[test]
    fn silent_port_is_dialled_three_times() {
        let mut env = env();
        let view = view(&mut env, 2);
        let mut ports = StreamPorts::default();

        let dials = [(); 4].map(|()| ports.test_ports(&mut env, &view).len());

        assert_eq!(dials, [1, 1, 1, 0]);
    }

    #[test]
    fn dials_of_one_interval_go_to_different_members() {
        let mut env = env();
        let view = view(&mut env, 3);

        let pings = StreamPorts::default().test_ports(&mut env, &view);

        assert_ne!(pings[0].to, pings[1].to);
    }
}
