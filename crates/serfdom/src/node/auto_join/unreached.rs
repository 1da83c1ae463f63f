//! The join addresses that have not answered, while the node is a member of a cluster.
//!
//! They may belong to another part of a split cluster. After a restart of one part, neither has the other in its
//! member list. A member that fails later needs no such calls: the node itself tries to reconnect to it.

use std::net::SocketAddr;

use serfdom_proto::swim::{Address, Peer};

use crate::node::auto_join::joiner::JoiningNode;
use crate::node::auto_join::progress::JoinProgress;
use crate::node::auto_join::random::random;
use crate::node::join::JoinFailure;

/// Number of calls to unreached addresses by the whole cluster per `retry_interval`. By default one every 10 seconds.
const ATTEMPTS: f64 = 3.0;

/// The addresses that are still to be called.
pub(super) struct Unreached(Vec<Target>);

struct Target {
    text: String,
    /// None if the text must be resolved for each call.
    peer: Option<Peer>,
}

impl Target {
    /// None if only a lookup gives the address.
    fn address(&self) -> Option<Address> {
        match &self.peer {
            Some(peer) => Some(peer.addr.clone()),
            None => self.text.parse::<SocketAddr>().ok().map(Address::from),
        }
    }
}

impl Unreached {
    pub(super) fn of_addresses(addresses: &[String]) -> Self {
        Self(addresses.iter().map(|text| Target { text: text.clone(), peer: None }).collect())
    }

    pub(super) fn of_failures(failures: Vec<JoinFailure>) -> Self {
        let target = |failure| match failure {
            JoinFailure::Resolve { address, .. } => Target { text: address, peer: None },
            JoinFailure::Contact { address, .. } => {
                Target { text: address.to_string(), peer: Some(Peer { addr: address, name: None }) }
            }
        };
        Self(failures.into_iter().map(target).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Calls a random address. Removes those that answer or that a member has. The probability of a call falls with
    /// the number of members, because each of them does the same.
    pub(super) async fn call_one(&mut self, node: &JoiningNode) {
        if self.is_empty() {
            return;
        }

        let addresses: Vec<Address> = self.0.iter().filter_map(Target::address).collect();
        let members = node.joiner.members_at(&addresses);
        let is_known = |address: Address| members.iter().any(|member| member.addr.same_socket(&address));
        self.0.retain(|target| !target.address().is_some_and(is_known));
        if self.is_empty() || random() * node.joiner.counts().alive as f64 > ATTEMPTS {
            return;
        }

        let at = (random() * self.0.len() as f64) as usize;
        let result = match &self.0[at] {
            Target { peer: Some(peer), .. } => node.join_peer(peer.clone()).await,
            Target { text, .. } => node.join(std::slice::from_ref(text)).await,
        };
        match result {
            Ok(_) => node.report(JoinProgress::SeedJoined(&self.0.swap_remove(at).text)),
            Err(error) => node.report(JoinProgress::SeedFailed(&error)),
        }
    }
}
