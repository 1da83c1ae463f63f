//! The sorted member list that [`Membership::members`](crate::Membership::members) returns.

use std::sync::Arc;

use serfdom_proto::swim::{self, Member};

/// The alive and suspected members, as of one version of the member table.
#[derive(Default)]
pub(super) struct MemberCache {
    version: Version,
    members: Arc<[Member]>,
}

/// Changes whenever a claim about a member is accepted or a member is removed.
#[derive(Default, PartialEq, Eq)]
struct Version {
    alive_claims: u64,
    suspect_claims: u64,
    dead_claims: u64,
    known_members: usize,
}

impl MemberCache {
    /// The current list of the machine. It is only rebuilt after a change.
    pub(super) fn get(&mut self, machine: &swim::Membership) -> Arc<[Member]> {
        let table = machine.gossip().members();
        let stats = machine.gossip().stats();
        let version = Version {
            alive_claims: stats.alive,
            suspect_claims: stats.suspect,
            dead_claims: stats.dead,
            known_members: table.known(),
        };

        if self.version != version {
            let mut members: Vec<Member> =
                table.iter().filter(|member| !member.state.is_gone()).cloned().collect();
            members.sort_unstable_by(|a, b| a.name.cmp(&b.name));
            self.members = members.into();
            self.version = version;
        }
        self.members.clone()
    }
}
