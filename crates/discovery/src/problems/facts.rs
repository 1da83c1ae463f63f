//! All that the rules may look at. Whatever the caller leaves empty raises no problem.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serfdom_proto::serf::trust::{self, TrustError, VerifiedMember};
use serfdom_proto::serf::{self, Gauges, Knowledge, Member, Readiness, Status};
use serfdom_proto::swim::{Instant, Name};

use super::problem::Problem;
use crate::catalog::Catalog;
use crate::catalog::survey::Survey;
use crate::deploy::{Intents, Plans};
use crate::health::HealthStatus;
use crate::history::entry::{Entry, shortened};
use crate::locality::Locality;
use crate::node::Node;
use crate::values;

/// What one node knows at one time.
pub struct Facts {
    pub local: Name,
    pub now: SystemTime,
    pub knowledge: Knowledge,
    pub gauges: Gauges,
    /// Whether a problem's text may quote a file, a value or an invitation. `shows_check_errors` does the
    /// same for the errors of checks.
    pub shows_secrets: bool,
    pub shows_check_errors: bool,

    /// Sorted by name.
    pub members: Arc<[Member]>,
    /// The members that have failed or are unreachable. An absent one, which is not listed, has no status.
    pub down: Vec<(Name, Option<HealthStatus>)>,
    /// The number of members that failed while no peer answered.
    pub silent: usize,
    /// The members that the node has stopped waiting for.
    pub expired: Vec<Name>,
    pub locality: Arc<Locality>,
    pub lost_sites: Vec<String>,

    pub catalog: Arc<Catalog>,
    pub survey: Arc<Survey>,
    pub plans: Plans,
    pub intents: Intents,
    /// The live members with a failing check or a drain.
    pub affected: Vec<Arc<Node>>,
    /// The changes of members, services and checks, the oldest first.
    pub history: Vec<Entry>,
    /// For how long a service that has vanished is reported as a problem.
    pub departure_lifetime: Duration,

    pub values: values::Status,
    pub has_data_dir: bool,
    /// What the node knows of roles. `None` if it has no invitation.
    pub roles: Option<Roles>,
    /// Whether the node has the revocation of its own invitation, or a member has refused it for that reason.
    pub is_revoked: bool,

    pub incidents: Vec<Incident>,
    /// The advertised address, if the machine no longer has it.
    pub lost_address: Option<IpAddr>,
    /// The limit of members, if the node has refused one because of it.
    pub reached_limit: Option<usize>,
    /// What the parts of the agent say about themselves.
    pub reported: Vec<super::reported::Fault>,
    /// When the agent first had each of its own problems, in seconds since 1970, by the text that has no secrets.
    pub onsets: BTreeMap<String, u64>,
}

/// What a node with an invitation knows of the others.
pub struct Roles {
    pub status: trust::Status,
    /// The fingerprints of the node's gossip keys. An exposed key stays among them if a rotation has replaced
    /// it without knowing of the revocation.
    pub keys: Vec<u64>,
    /// The invitations that a key rotation has shut out.
    pub excluded: Vec<u64>,
    /// The live members.
    pub members: Vec<(Name, Result<VerifiedMember, TrustError>)>,
    /// The invitations that the members which have left were using, as far as the node knows.
    pub signers: BTreeMap<Name, u64>,
}

/// Something that has happened to the node, and that no probe can find later. `ago` is in seconds.
#[derive(Debug, PartialEq, Eq)]
pub enum Incident {
    ClockJumped { ago: u64, seconds: i64 },
    Stalled { ago: u64 },
    NameClaimed { ago: u64 },
}

impl Facts {
    /// The facts of a node that has caught up with its cluster, with everything else empty.
    pub fn new(local: Name, now: SystemTime) -> Self {
        Self {
            catalog: Catalog::of_nodes(local.to_string(), [], false),
            local,
            now,
            knowledge: Knowledge::of_phase(Readiness::HasState, false),
            gauges: Gauges::default(),
            shows_secrets: true,
            shows_check_errors: true,
            members: Arc::default(),
            down: Vec::new(),
            silent: 0,
            expired: Vec::new(),
            locality: Arc::default(),
            lost_sites: Vec::new(),
            survey: Arc::default(),
            plans: Plans::new(),
            intents: Intents::new(),
            affected: Vec::new(),
            history: Vec::new(),
            departure_lifetime: Duration::MAX,
            values: values::Status::default(),
            has_data_dir: false,
            roles: None,
            is_revoked: false,
            incidents: Vec::new(),
            lost_address: None,
            reached_limit: None,
            reported: Vec::new(),
            onsets: BTreeMap::new(),
        }
    }

    /// Adds what the protocol knows of the members. It only goes through all of them if some are down.
    pub fn read_node(&mut self, node: &serf::Node, now: Instant) {
        self.knowledge = node.knowledge(now);
        self.gauges = node.gauges();
        self.silent = node.silent_members().len();
        self.expired = node.expired_members();
        self.lost_sites = node.lost_sites();

        let unlisted = node.absent_members().into_iter().filter(|name| !node.has_member(name.as_bytes()));
        self.down = unlisted.map(|name| (name, None)).collect();
        if self.gauges.failed + self.gauges.unreachable > 0 {
            for (member, condition) in node.conditions() {
                match member.status {
                    Status::Failed => self.down.push((member.name, Some(HealthStatus::Failed))),
                    Status::Alive if condition.is_unreachable => {
                        self.down.push((member.name, Some(HealthStatus::Unreachable)));
                    }
                    _ => {}
                }
            }
        }
    }

    pub(super) fn live_members(&self) -> usize {
        self.gauges.members - self.gauges.failed - self.gauges.left
    }

    pub(super) fn member(&self, name: &Name) -> Option<&Member> {
        self.members.binary_search_by(|member| member.name.cmp(name)).ok().map(|at| &self.members[at])
    }

    /// Gives a problem the name and the address of a member.
    pub(super) fn of_member(&self, name: &Name, problem: Problem) -> Problem {
        problem.at(name, self.member(name).map(|member| member.addr.to_string()).unwrap_or_default())
    }

    pub(super) fn own(&self, problems: impl IntoIterator<Item = Problem>) -> Vec<Problem> {
        problems.into_iter().map(|problem| self.of_member(&self.local, problem)).collect()
    }

    pub(super) fn is_within(&self, time: Duration, entry: &Entry) -> bool {
        self.now.duration_since(entry.time).unwrap_or_default() < time
    }

    /// The time of a member's latest entry that `is_wanted` accepts, in seconds since 1970.
    pub(super) fn latest(&self, member: &Name, is_wanted: impl Fn(&Entry) -> bool) -> Option<u64> {
        let member = shortened(member);
        self.latest_of_all(|entry| is_wanted(entry) && entry.subject.node == member)
    }

    /// Like [`Self::latest`], for the entries of all members.
    pub(super) fn latest_of_all(&self, is_wanted: impl Fn(&Entry) -> bool) -> Option<u64> {
        seconds_of(self.history.iter().rfind(|entry| is_wanted(entry))?)
    }
}

/// The time of an entry in seconds since 1970.
pub(super) fn seconds_of(entry: &Entry) -> Option<u64> {
    Some(entry.time.duration_since(UNIX_EPOCH).ok()?.as_secs())
}
