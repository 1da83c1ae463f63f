//! Joins: a push/pull with each of several peers.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::swim::command::{CommandId, ExchangeError, ExchangeResult, Outcome};
use crate::swim::env::Env;
use crate::swim::exchange::request::Request;
use crate::swim::identity::{Address, Peer};
use crate::swim::timer::Timer;

/// Peers that one join contacts at the same time, so that an unreachable address delays the others little.
const JOIN_WIDTH: usize = 8;

/// The running join commands.
#[derive(Debug, Default)]
pub(crate) struct Joins(BTreeMap<CommandId, Join>);

#[derive(Debug)]
struct Join {
    waiting: VecDeque<Peer>,
    /// The number of peers that are being contacted.
    active: usize,
    /// The exchange that is repeated. See [`Joins::schedule_repetition`].
    repeated: Option<Request>,
    contacted: Vec<Address>,
    failed: Vec<(Address, ExchangeError)>,
}

impl Joins {
    /// Adds a join. [`Joins::advance`] returns its first peers.
    pub(crate) fn insert(&mut self, id: CommandId, peers: Vec<Peer>) {
        let join = Join {
            waiting: peers.into(),
            active: 0,
            repeated: None,
            contacted: Vec::new(),
            failed: Vec::new(),
        };
        self.0.insert(id, join);
    }

    /// Returns the peers to contact now. Finishes the command if no peer is left.
    pub(crate) fn advance(&mut self, env: &mut Env, id: CommandId) -> Vec<Peer> {
        let mut peers = Vec::new();
        let Some(join) = self.0.get_mut(&id) else { return peers };

        while join.active < JOIN_WIDTH
            && let Some(peer) = join.waiting.pop_front()
        {
            if env.config().require_node_names && peer.name().is_empty() {
                join.failed.push((peer.addr, ExchangeError::NameRequired));
            } else {
                join.active += 1;
                peers.push(peer);
            }
        }

        if join.active == 0
            && let Some(Join { contacted, failed, .. }) = self.0.remove(&id)
        {
            env.finish_command(id, Outcome::Joined { contacted, failed });
        }
        peers
    }

    /// Records the result for one peer of a join.
    pub(crate) fn record_result(&mut self, id: CommandId, addr: Address, result: ExchangeResult) {
        let Some(join) = self.0.get_mut(&id) else { return };
        join.active -= 1;
        match result {
            Ok(()) => join.contacted.push(addr),
            Err(error) => join.failed.push((addr, error)),
        }
    }

    /// Schedules a second exchange of states with the peer of `request`. Returns false if the join has had
    /// one already.
    ///
    /// After a long partition, each side lists the other's members as dead and asks them to refute that. The
    /// first exchange ends before the refutations arrive, and adds no members.
    pub(crate) fn schedule_repetition(&mut self, env: &mut Env, id: CommandId, request: &Request) -> bool {
        let Some(join) = self.0.get_mut(&id) else { return false };
        if join.repeated.is_some() {
            return false;
        }

        join.repeated = Some(request.clone());
        // Most refutations arrive within one gossip interval.
        env.set_timer(Timer::JoinAgain(id), env.config().gossip_interval);
        true
    }

    /// The exchange that a join repeats.
    pub(crate) fn repetition(&self, id: CommandId) -> Option<&Request> {
        self.0.get(&id)?.repeated.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::command::Event;
    use crate::swim::fixtures::{address, env, outputs, peer};
    use crate::swim::machine::Output;

    const ID: CommandId = CommandId(1);

    #[test]
    fn join_contacts_a_few_peers_at_a_time_and_ends_after_the_last() {
        let mut env = env();
        let mut joins = Joins::default();
        joins.insert(ID, (1..=9).map(peer).collect());
        assert_eq!(joins.advance(&mut env, ID).len(), JOIN_WIDTH);

        joins.record_result(ID, address(1), Err(ExchangeError::Timeout));
        assert_eq!(joins.advance(&mut env, ID), [peer(9)]);

        for node in 2..=9 {
            assert!(outputs(&mut env).is_empty());
            joins.record_result(ID, address(node), Ok(()));
            assert_eq!(joins.advance(&mut env, ID), []);
        }

        let Output::Event(Event::Done { outcome, .. }) = env.poll() else { panic!("the join has not ended") };
        let contacted = (2..=9).map(address).collect();
        assert_eq!(
            outcome,
            Outcome::Joined { contacted, failed: [(address(1), ExchangeError::Timeout)].into() }
        );
    }
}
