//! Push/pull: builds and checks the full states that two nodes exchange. `streams.rs` transfers them.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use crate::swim::cx::Cx;
use crate::swim::delegate::{Claim, Notification};
use crate::swim::env::Env;
use crate::swim::exchange::streams::encode_error;
use crate::swim::exchange_error::{ExchangeError, ExchangeResult};
use crate::swim::identity::{Address, Name};
use crate::swim::log::{Severity, Topic};
use crate::swim::member::State;
use crate::swim::members::table::Members;
use crate::swim::message::record_claim;
use crate::wire::codecs::Codecs;
use crate::wire::msgpack::{Dialect, Writer};
use crate::wire::stream::PushPull;
use crate::wire::swim::{self, Kind, NodeState, PushPullHeader};

/// See [`has_joined_larger_cluster`]. Beyond this factor, less than 2 % of the gossip about the new members
/// reaches a node that lacks them.
const LARGER_CLUSTER_FACTOR: usize = 64;

/// The node that sent the request of a push/pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Initiator {
    Local,
    Peer,
}

/// What the header of a full state announces.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StateHeader {
    /// Whether the push/pull is part of a join.
    pub(crate) join: bool,
    pub(crate) codecs: Codecs,
}

/// Encodes all known members, then the state of the layer above.
pub(crate) fn encode_state(
    env: &mut Env,
    cx: &mut Cx<'_>,
    members: &Members,
    header: StateHeader,
) -> Vec<u8> {
    let mut user_state = Vec::new();
    cx.delegate.local_state(header.join, &mut user_state);

    let header = PushPullHeader {
        nodes: members.known() as i64,
        user_state_len: user_state.len() as i64,
        join: header.join,
        codecs: header.codecs,
    };
    let mut out = Vec::with_capacity(32 + members.known() * 128 + user_state.len());
    swim::put(&mut out, Kind::PushPull, |writer| header.write(writer));

    for member in members.iter() {
        let node = NodeState {
            name: member.name.as_bytes(),
            addr: member.addr.host.as_bytes().into(),
            port: member.addr.port,
            meta: Some(member.meta[..].into()),
            incarnation: member.incarnation,
            state: member.state as i64,
            vsn: Some(member.versions[..].into()),
        };
        node.write(&mut Writer::new(&mut out, Dialect::Gossip));
    }
    out.extend_from_slice(&user_state);

    env.stats.states_sent += 1;
    env.stats.state_bytes_sent += out.len() as u64;
    out
}

/// Checks whether the state of a peer may be merged: its versions, and for a join the policy of the delegate.
pub(crate) fn check_state(
    env: &Env,
    cx: &mut Cx<'_>,
    members: &Members,
    state: &PushPull<'_>,
) -> ExchangeResult {
    check_versions(members, state)?;

    if state.join && cx.delegate.filters_merges() {
        let nodes: Vec<NodeState<'_>> = state.nodes().collect();
        let claims: Vec<Claim<'_>> =
            nodes.iter().filter_map(|node| record_claim(env.config(), node)).collect();
        cx.delegate.accept_merge(&claims).map_err(ExchangeError::MergeRefused)?;
    }
    Ok(())
}

/// Whether nearly all `members` came from the state that was just merged. Before the merge, this node listed
/// `known_before` members, including itself.
pub(crate) fn has_joined_larger_cluster(known_before: usize, members: &Members) -> bool {
    let was_alone = known_before <= 1;
    was_alone || members.known() > known_before.saturating_mul(LARGER_CLUSTER_FACTOR)
}

/// Ends a merge after the claims of the state are applied: passes the rest to the layer above.
pub(crate) fn finish_merge(env: &mut Env, cx: &mut Cx<'_>, state: &PushPull<'_>, initiator: Initiator) {
    if state.join || !state.user_state.is_empty() {
        let initiated = initiator == Initiator::Local;
        cx.notify(Notification::RemoteState { bytes: state.user_state, join: state.join, initiated });
    }
    env.stats.push_pulls += 1;
}

/// Logs that the state in a request was not merged. Returns the reply with the reason, if the peer gets it in
/// place of the local state.
pub(crate) fn report_rejected_request(
    env: &mut Env,
    cx: &Cx<'_>,
    from: &Address,
    error: &ExchangeError,
) -> Option<Vec<u8>> {
    env.log(Severity::Error, Topic::PushPull, format_args!("Failed push/pull merge: {error} from={from}"));

    if matches!(error, ExchangeError::MergeRefused(_)) && cx.delegate.explains_refusals() {
        return Some(encode_error(error));
    }
    None
}

pub(crate) fn report_failed_sync(env: &mut Env, peer: &Address, error: &ExchangeError) {
    env.log(Severity::Error, Topic::PushPull, format_args!("Push/Pull with {peer} failed: {error}"));
}

/// Checks that the current versions of every node are in the ranges that all alive nodes support.
fn check_versions(members: &Members, remote: &PushPull<'_>) -> ExchangeResult {
    let mut common = CommonVersions::ALL;
    // Nearly all nodes have the same versions. Keeping one node for each set of versions saves a second pass.
    let mut kinds = BTreeSet::new();
    let mut examples = Vec::new();
    for node in remote.nodes() {
        let versions = node.vsn.as_deref().unwrap_or_default();
        if node.state == State::Alive as i64 {
            common.narrow(versions);
        }
        if kinds.insert(current_versions(versions)) {
            examples.push(node);
        }
    }
    for member in members.iter().filter(|member| member.state == State::Alive) {
        common.narrow(&member.versions);
    }

    for node in examples {
        common.check(node.name, node.vsn.as_deref().unwrap_or_default())?;
    }
    for member in members.iter() {
        common.check(member.name.as_bytes(), &member.versions)?;
    }
    Ok(())
}

/// The current versions of the gossip protocol and of the layer above. A missing one counts as 0.
fn current_versions(versions: &[u8]) -> [u8; 2] {
    [2, 5].map(|at| versions.get(at).copied().unwrap_or_default())
}

/// The versions that a set of nodes supports. Its methods take the versions of one node, in the order of
/// [`Identity::versions`](crate::swim::Identity::versions). A peer may have sent fewer than six.
#[derive(Debug)]
struct CommonVersions {
    gossip: VersionRange,
    delegate: VersionRange,
}

#[derive(Debug, Clone, Copy)]
struct VersionRange {
    min: u8,
    max: u8,
}

impl CommonVersions {
    const ALL: Self = Self { gossip: VersionRange::ALL, delegate: VersionRange::ALL };

    fn narrow(&mut self, versions: &[u8]) {
        if let [min, max, ..] = *versions {
            self.gossip.narrow(min, max);
        }
        if let [_, _, _, min, max, ..] = *versions {
            self.delegate.narrow(min, max);
        }
    }

    /// Checks the current versions of a node.
    fn check(&self, name: &[u8], versions: &[u8]) -> ExchangeResult {
        let [gossip, delegate] = current_versions(versions);
        self.gossip.check(name, "protocol", gossip)?;
        self.delegate.check(name, "delegate protocol", delegate)
    }
}

impl VersionRange {
    const ALL: Self = Self { min: 0, max: u8::MAX };

    fn narrow(&mut self, min: u8, max: u8) {
        self.min = self.min.max(min);
        self.max = self.max.min(max);
    }

    fn check(self, name: &[u8], protocol: &str, version: u8) -> ExchangeResult {
        let Self { min, max } = self;
        if (min..=max).contains(&version) {
            return Ok(());
        }

        let name = Name::from(name);
        let text = format!("Node '{name}' {protocol} version ({version}) is incompatible: [{min}, {max}]");
        Err(ExchangeError::Versions(text))
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn version_outside_of_the_common_range_is_named_in_the_error() {
        let mut common = CommonVersions::ALL;
        common.narrow(&[1, 5, 2, 2, 5, 4]);
        common.narrow(&[2, 4, 2, 3, 5, 4]);
        let error = |versions: &[u8]| common.check(b"a", versions).unwrap_err().to_string();

        assert_eq!(common.check(b"a", &[1, 5, 2, 2, 5, 3]), Ok(()));
        assert_eq!(error(&[1, 5, 5, 2, 5, 3]), "Node 'a' protocol version (5) is incompatible: [2, 4]");
        assert_eq!(error(&[1, 5, 2]), "Node 'a' delegate protocol version (0) is incompatible: [3, 5]");
    }
}
