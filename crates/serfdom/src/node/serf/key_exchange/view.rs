//! What the exchange reads from its node.

use serfdom_proto::serf::trust::{Invitation, Record, Role};
use serfdom_proto::serf::{Member, Node, Status};

use super::decision::Standing;
use super::format::{Refusal, Rotation};

/// The release that has invitations, but no key exchange.
const OLD_RELEASE: &str = "0.2.";

/// The records of a node, by what they mean for a key.
#[derive(Default)]
pub(super) struct Records {
    /// Those that a member must store before a new key: the revocations, and what belongs to them.
    pub(super) preceding: Vec<Record>,
    /// Sorted.
    pub(super) revoked: Vec<u64>,
    invited: Vec<u64>,
    has_roles: bool,
}

impl Records {
    pub(super) fn of(node: &Node) -> Self {
        let mut sorted = Self::default();
        for record in node.records() {
            match invitation_id(&record) {
                Some(id) if !node.is_revoked(id) => sorted.invited.push(id),
                None if record.key().as_bytes().starts_with(b"role/") => sorted.has_roles = true,
                id => {
                    sorted.revoked.extend(id);
                    sorted.preceding.push(record);
                }
            }
        }
        sorted.revoked.sort_unstable();
        sorted
    }
}

/// The ID in the record of an invitation or of its revocation.
pub(super) fn invitation_id(record: &Record) -> Option<u64> {
    let id = str::from_utf8(record.key().as_bytes()).ok()?.strip_prefix("invitation/")?;
    u64::from_str_radix(id, 16).ok()
}

/// Checks that the node may hand its key, which is that of `rotation`, to the client.
pub(super) fn admit(
    node: &Node,
    own: &Invitation,
    client: &Invitation,
    rotation: Option<&Rotation>,
) -> Result<Records, Refusal> {
    if node.is_revoked(client.id) {
        return Err(Refusal::Revoked);
    }
    if node.config().trust_audit || node.is_revoked(own.id) {
        return Err(Refusal::NotServing);
    }

    // A node without seeds counts as caught up, although it has only its own record.
    let records = Records::of(node);
    let knows_client =
        if client.id == own.id { rotation.is_some() } else { records.invited.contains(&client.id) };
    let knows_cluster = records.has_roles || knows_client;
    let has_revocations = match rotation {
        Some(rotation) => rotation.revoked.iter().all(|id| node.is_revoked(*id)),
        None => has_values(node) && !node.awaits_values(),
    };
    if knows_cluster && has_revocations { Ok(records) } else { Err(Refusal::NotCaughtUp) }
}

pub(super) fn standing(node: &Node, own: &Invitation, records: &Records) -> Standing {
    let peers = live_peers(node);
    let is_catching_up = !peers.is_empty() && !has_member_states(node);
    let lacks_role = !records.has_roles && own.role != Role::ADMIN;
    let has_only_own_record = !records.has_roles && records.invited.len() + records.revoked.len() <= 1;

    if is_catching_up || (!lacks_role && peers.iter().any(|peer| is_verified(node, peer))) {
        Standing::Connected
    } else if lacks_role || has_only_own_record || !has_values(node) {
        Standing::New
    } else {
        Standing::Alone
    }
}

/// The live peers that are known to answer an exchange. An embedded node announces no version.
pub(super) fn servers(node: &Node) -> Vec<Member> {
    let is_recent = |version: String| !version.starts_with(OLD_RELEASE);
    let mut peers = live_peers(node);
    peers.retain(|peer| peer.agent_version().is_some_and(is_recent) && is_verified(node, peer));
    peers
}

/// Whether the node has compared the states of the members, and so the records, with its peers.
pub(super) fn has_member_states(node: &Node) -> bool {
    node.check_member_states().is_ok()
}

fn has_values(node: &Node) -> bool {
    node.check_values().is_ok()
}

fn live_peers(node: &Node) -> Vec<Member> {
    let mut members = node.members();
    members.retain(|member| member.status == Status::Alive && member.name != *node.name());
    members
}

fn is_verified(node: &Node, member: &Member) -> bool {
    matches!(node.verify_member(member.name.as_bytes()), Some(Ok(_)))
}
