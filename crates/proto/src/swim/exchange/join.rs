//! Joins: a push/pull with each of several peers.
//!
//! A peer closes streams at its limits, for example if hundreds of nodes join it at once. A join that has
//! reached no peer therefore tries such peers again, after a random pause.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::mem;

use crate::swim::backoff::Backoff;
use crate::swim::command::{CommandId, Outcome};
use crate::swim::env::Env;
use crate::swim::exchange::request::Request;
use crate::swim::exchange_error::{ExchangeError, ExchangeResult};
use crate::swim::identity::{Address, Peer};
use crate::swim::timer::Timer;

/// Peers that one join contacts at the same time, so that an unreachable address delays the others little.
const JOIN_WIDTH: usize = 8;
/// Most retries of one join. The first pause is at most one gossip interval, and this limit doubles with each
/// retry. So a peer that closes every stream delays the failure of a join by at most 7 gossip intervals.
const RETRIES_MAX: u32 = 3;

/// The running join commands.
#[derive(Debug, Default)]
pub(crate) struct Joins(BTreeMap<CommandId, Join>);

#[derive(Debug)]
struct Join {
    waiting: VecDeque<Peer>,
    /// The peers that are being contacted.
    active: Vec<Address>,
    /// The exchange that is repeated. See [`Joins::schedule_repetition`].
    repeated: Option<Request>,
    contacted: Vec<Address>,
    failed: Vec<(Address, ExchangeError)>,
    /// The peers that have closed their streams without a reply, since the last retry.
    interrupted: Vec<Peer>,
    retries: u32,
}

impl Join {
    fn needs_retry(&self) -> bool {
        self.contacted.is_empty() && !self.interrupted.is_empty() && self.retries < RETRIES_MAX
    }

    /// Queues the interrupted peers again, and sets the timer for the end of the pause.
    fn schedule_retry(&mut self, env: &mut Env, id: CommandId) {
        let peers = mem::take(&mut self.interrupted);
        self.failed.retain(|(addr, _)| peers.iter().all(|peer| peer.addr != *addr));
        self.waiting = peers.into();

        let pause_max = Backoff::doubling(env.config().gossip_interval, RETRIES_MAX).after(self.retries);
        let pause = env.rng.duration(pause_max);
        env.set_timer(Timer::JoinRetry(id), pause);
        self.retries += 1;
    }
}

impl Joins {
    /// Adds a join. [`Joins::advance`] returns its first peers.
    pub(crate) fn insert(&mut self, id: CommandId, peers: Vec<Peer>) {
        let join = Join {
            waiting: peers.into(),
            active: Vec::new(),
            repeated: None,
            contacted: Vec::new(),
            failed: Vec::new(),
            interrupted: Vec::new(),
            retries: 0,
        };
        self.0.insert(id, join);
    }

    /// Returns the peers to contact now. If no peer is left, schedules a retry or finishes the command.
    pub(crate) fn advance(&mut self, env: &mut Env, id: CommandId) -> Vec<Peer> {
        let mut peers = Vec::new();
        let Some(join) = self.0.get_mut(&id) else { return peers };

        while join.active.len() < JOIN_WIDTH
            && let Some(peer) = join.waiting.pop_front()
        {
            if env.config().require_node_names && peer.name().is_empty() {
                join.failed.push((peer.addr, ExchangeError::NameRequired));
            } else {
                join.active.push(peer.addr.clone());
                peers.push(peer);
            }
        }

        if !join.active.is_empty() {
            return peers;
        }

        if join.needs_retry() {
            join.schedule_retry(env, id);
        } else if let Some(Join { contacted, failed, .. }) = self.0.remove(&id) {
            env.finish_command(id, Outcome::Joined { contacted, failed });
        }
        peers
    }

    /// Finishes a join now. The peers that have not answered count as failed, but their open exchanges continue.
    pub(crate) fn end(&mut self, env: &mut Env, id: CommandId) {
        let Some(Join { active, waiting, contacted, mut failed, .. }) = self.0.remove(&id) else { return };

        let silent = active.into_iter().chain(waiting.into_iter().map(|peer| peer.addr));
        failed.extend(silent.map(|addr| (addr.clone(), ExchangeError::DialTimeout(addr))));
        env.finish_command(id, Outcome::Joined { contacted, failed });
    }

    /// Finishes the joins that another node has answered.
    pub(crate) fn end_answered(&mut self, env: &mut Env) {
        let own = env.config().advertise.clone();
        let is_answered = |join: &Join| join.contacted.iter().any(|addr| !addr.same_socket(&own));
        let answered: Vec<_> =
            self.0.iter().filter(|(_, join)| is_answered(join)).map(|(id, _)| *id).collect();
        for id in answered {
            self.end(env, id);
        }
    }

    pub(crate) fn record_result(&mut self, id: CommandId, request: Request, result: ExchangeResult) {
        let Some(join) = self.0.get_mut(&id) else { return };
        if let Some(at) = join.active.iter().position(|addr| *addr == request.peer.addr) {
            join.active.remove(at);
        }

        let addr = request.peer.addr.clone();
        if request.has_connected && matches!(result, Err(ExchangeError::Closed | ExchangeError::Io(_))) {
            join.interrupted.push(request.peer);
        }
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

    pub(crate) fn repetition(&self, id: CommandId) -> Option<&Request> {
        self.0.get(&id)?.repeated.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::command::Event;
    use crate::swim::exchange::request::Purpose;
    use crate::swim::fixtures::{address, env, outputs, peer};
    use crate::swim::machine::{Output, StreamId};
    use crate::swim::time::Instant;

    const ID: CommandId = CommandId(1);

    /// A request whose stream has connected.
    fn request(node: u8) -> Request {
        let purpose = Purpose::Join(ID);
        Request { stream: StreamId(2), purpose, peer: peer(node), began: Instant::ZERO, has_connected: true }
    }

    fn outcome(env: &mut Env) -> Outcome {
        let Output::Event(Event::Done { outcome, .. }) = env.poll() else { panic!("the join has not ended") };
        outcome
    }

    #[test]
    fn only_a_peer_that_closes_its_stream_is_retried_and_its_last_error_is_reported() {
        let mut env = env();
        let mut joins = Joins::default();
        let reset = || ExchangeError::Io("reset".into());
        let no_route = || ExchangeError::Io("no route".into());
        joins.insert(ID, (1..=3).map(peer).collect());
        joins.advance(&mut env, ID);

        joins.record_result(ID, Request { has_connected: false, ..request(1) }, Err(no_route()));
        joins.record_result(ID, request(2), Err(ExchangeError::Timeout));
        joins.record_result(ID, request(3), Err(ExchangeError::Closed));
        for _ in 0..RETRIES_MAX {
            assert_eq!(joins.advance(&mut env, ID), []);
            assert!(matches!(env.timers.pop_if(|_| true), Some((_, Timer::JoinRetry(ID), ()))));
            assert_eq!(joins.advance(&mut env, ID), [peer(3)]);
            joins.record_result(ID, request(3), Err(reset()));
        }
        joins.advance(&mut env, ID);

        let failed = [(address(1), no_route()), (address(2), ExchangeError::Timeout), (address(3), reset())];
        assert_eq!(outcome(&mut env), Outcome::Joined { contacted: Vec::new(), failed: failed.into() });
    }

    #[test]
    fn join_that_has_reached_a_peer_is_not_retried() {
        let mut env = env();
        let mut joins = Joins::default();
        joins.insert(ID, (1..=2).map(peer).collect());
        joins.advance(&mut env, ID);

        joins.record_result(ID, request(1), Err(ExchangeError::Closed));
        joins.record_result(ID, request(2), Ok(()));
        joins.advance(&mut env, ID);

        let failed = [(address(1), ExchangeError::Closed)].into();
        assert_eq!(outcome(&mut env), Outcome::Joined { contacted: [address(2)].into(), failed });
    }

    #[test]
    fn join_contacts_a_few_peers_at_a_time_and_ends_after_the_last() {
        let mut env = env();
        let mut joins = Joins::default();
        joins.insert(ID, (1..=9).map(peer).collect());
        assert_eq!(joins.advance(&mut env, ID).len(), JOIN_WIDTH);

        joins.record_result(ID, request(1), Err(ExchangeError::Timeout));
        assert_eq!(joins.advance(&mut env, ID), [peer(9)]);

        for node in 2..=9 {
            assert!(outputs(&mut env).is_empty());
            joins.record_result(ID, request(node), Ok(()));
            assert_eq!(joins.advance(&mut env, ID), []);
        }

        let contacted = (2..=9).map(address).collect();
        assert_eq!(
            outcome(&mut env),
            Outcome::Joined { contacted, failed: [(address(1), ExchangeError::Timeout)].into() }
        );
    }
}
