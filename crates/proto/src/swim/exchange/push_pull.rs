//! Push/pull: builds and merges the full states that two nodes exchange. `stream.rs` transfers them.

use crate::prelude::*;
use crate::swim::{Claim, Cx, ExchangeError, ExchangeResult, Gossip, Name, Notification, Purpose, State};
use crate::wire::stream::PushPull;
use crate::wire::swim::{NodeState, PushPullHeader};
use crate::wire::{Codecs, Kind, msgpack, swim};

impl Gossip {
    /// Starts a push/pull with a random member, and schedules the next one.
    pub(crate) fn periodic_push_pull(&mut self, cx: &mut Cx<'_>) {
        let target = self.members.random(self.me, &mut self.rng, 1, &|_, m| m.state == State::Alive);
        if let Some(slot) = target.first() {
            self.push_pull(cx, self.members[*slot].peer(), Purpose::Sync, cx.now);
        }
        self.schedule.members_at_push_pull = self.members.known();
        if self.members.known() > 1 {
            self.set_push_pull(cx.now);
        }
    }

    /// Encodes all known members, then the state of the layer above. The header announces `codecs`.
    pub(crate) fn local_state(&mut self, cx: &mut Cx<'_>, join: bool, codecs: Codecs) -> Vec<u8> {
        let mut user = Vec::new();
        cx.delegate.local_state(join, &mut user);
        let mut out = Vec::with_capacity(32 + self.members.known() * 128 + user.len());
        let (nodes, user_state_len) = (self.members.known() as i64, user.len() as i64);
        let header = PushPullHeader { nodes, user_state_len, join, codecs };
        swim::put(&mut out, Kind::PushPull, |w| header.write(w));
        for m in self.members.iter() {
            let Claim { name, host, port, meta, versions, incarnation, .. } = Claim::alive(m, m.incarnation);
            let (addr, meta, vsn) = (host.into(), Some(meta.into()), Some(versions.into()));
            let node = NodeState { name, addr, port, meta, incarnation, state: m.state as i64, vsn };
            node.write(&mut msgpack::Writer::new(&mut out, msgpack::Dialect::Gossip));
        }
        out.extend_from_slice(&user);
        self.stats.states_sent += 1;
        self.stats.state_bytes_sent += out.len() as u64;
        out
    }

    /// Merges the state of a peer. `initiated` is true if this node sent the request. An error changes nothing.
    pub(crate) fn merge(&mut self, cx: &mut Cx<'_>, state: &PushPull<'_>, initiated: bool) -> ExchangeResult {
        self.check_versions(state)?;
        if state.join && cx.delegate.filters_merges() {
            let nodes: Vec<NodeState<'_>> = state.nodes().collect();
            let claims: Vec<Claim<'_>> = nodes.iter().filter_map(|n| self.claim(n)).collect();
            cx.delegate.accept_merge(&claims).map_err(ExchangeError::MergeRefused)?;
        }
        let me = self.my_name();
        let knew_others = self.members.known() > 1;
        for node in state.nodes() {
            let Some(claim @ Claim { name, incarnation, .. }) = self.claim(&node) else { continue };
            match claim.state {
                State::Alive => self.alive(cx, &claim),
                // Dead members become suspect first, so that they can refute.
                State::Suspect | State::Dead => self.suspect(cx, incarnation, name, me.as_bytes()),
                State::Left => self.dead(cx, incarnation, name, name, None),
            }
        }
        if initiated && !knew_others {
            // The members of the joined cluster know each other already, so broadcasts about them are not urgent.
            self.queue.end_urgent_phase(&me, self.transmissions());
        }
        if state.join || !state.user_state.is_empty() {
            cx.notify(Notification::RemoteState { bytes: state.user_state, join: state.join, initiated });
        }
        self.stats.push_pulls += 1;
        Ok(())
    }

    /// Returns the claim in a record, or `None` if its state is unknown.
    pub(crate) fn claim<'n>(&self, node: &'n NodeState<'_>) -> Option<Claim<'n>> {
        let NodeState { name, addr: ref host, port, incarnation, .. } = *node;
        let port = if port == 0 || self.config.protocol_version < 2 { self.config.bind_port } else { port };
        let [meta, versions] = [&node.meta, &node.vsn].map(|bytes| bytes.as_deref().unwrap_or_default());
        Some(Claim { name, host, port, meta, versions, state: State::from_wire(node.state)?, incarnation })
    }

    /// Checks that the current versions of every node are in the ranges that all alive nodes support.
    fn check_versions(&self, remote: &PushPull<'_>) -> ExchangeResult {
        // The first and the last version that all alive nodes support, of gossip and of the layer above.
        let mut ranges = [(0, u8::MAX); 2];
        let mut narrow = |versions: &[u8]| {
            for (range, versions) in ranges.iter_mut().zip(versions.chunks(3)) {
                if let [min, max, ..] = versions {
                    *range = (range.0.max(*min), range.1.min(*max));
                }
            }
        };
        let alive = remote.nodes().filter(|node| node.state == State::Alive as i64);
        alive.for_each(|node| narrow(node.vsn.as_deref().unwrap_or_default()));
        self.members.iter().filter(|m| m.state == State::Alive).for_each(|m| narrow(&m.versions));
        let check = |name: &[u8], versions: &[u8]| {
            for (i, (min, max)) in ranges.into_iter().enumerate() {
                let version = versions.get(3 * i + 2).copied().unwrap_or_default();
                if !(min..=max).contains(&version) {
                    let (name, layer) = (Name::from(name), ["", "delegate "][i]);
                    return Err(ExchangeError::Versions(format!(
                        "Node '{name}' {layer}protocol version ({version}) is incompatible: [{min}, {max}]"
                    )));
                }
            }
            Ok(())
        };
        remote.nodes().try_for_each(|node| check(node.name, node.vsn.as_deref().unwrap_or_default()))?;
        self.members.iter().try_for_each(|m| check(m.name.as_bytes(), &m.versions))
    }
}
