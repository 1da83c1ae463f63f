//! Joins: a push/pull with each of several peers.

use crate::prelude::*;
use crate::swim::{Address, CommandId, Cx, ExchangeError, Gossip, Instant, Outcome, Peer, Purpose};

/// Peers that one join contacts at the same time, so that an unreachable address delays the others little.
const JOIN_WIDTH: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct JoinTask {
    pub(crate) waiting: VecDeque<Peer>,
    pub(crate) active: usize,
    /// The peer of the second state exchange, and the start of its first exchange. See [`Gossip::join_again`].
    pub(crate) second: Option<(Peer, Instant)>,
    pub(crate) contacted: Vec<Address>,
    pub(crate) failed: Vec<(Address, ExchangeError)>,
}

impl Gossip {
    pub(crate) fn join(&mut self, cx: &mut Cx<'_>, id: CommandId, peers: Vec<Peer>) {
        self.joins.insert(id, JoinTask { waiting: peers.into(), ..JoinTask::default() });
        self.continue_join(cx, id);
    }

    /// Contacts the next peers of a join, or ends it if none is left.
    pub(crate) fn continue_join(&mut self, cx: &mut Cx<'_>, id: CommandId) {
        while let Some(task) = self.joins.get_mut(&id)
            && task.active < JOIN_WIDTH
            && let Some(peer) = task.waiting.pop_front()
        {
            if self.config.require_node_names && peer.name().is_empty() {
                task.failed.push((peer.addr, ExchangeError::NameRequired));
                continue;
            }
            task.active += 1;
            if peer.name().is_empty() || self.config.disable_stream_pings {
                self.push_pull(cx, peer, Purpose::Join(id), cx.now);
            } else {
                self.stats.streams_dialled += 1;
                let due = cx.now + self.config.stream_timeout;
                self.stream_ping(cx.now, peer, Purpose::Identify(id), due);
            }
        }
        if self.joins.get(&id).is_some_and(|task| task.active == 0)
            && let Some(JoinTask { contacted, failed, .. }) = self.joins.remove(&id)
        {
            self.done(id, Outcome::Joined { contacted, failed });
        }
    }

    /// Exchanges states with a peer a second time. After a long partition, each side lists the other's members as dead
    /// and asks them to refute that. The first exchange ends before the refutations arrive, and adds no members.
    pub(crate) fn join_again(&mut self, cx: &mut Cx<'_>, id: CommandId) {
        if let Some((peer, began)) = self.joins.get(&id).and_then(|task| task.second.clone()) {
            self.push_pull(cx, peer, Purpose::Join(id), began);
        }
    }
}
