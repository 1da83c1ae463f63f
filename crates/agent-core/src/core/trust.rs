//! Invitations and roles: what the commands read,  and the rights of this node and its peers.

use std::collections::BTreeMap;
use std::iter;

use base64ct::{Base64, Encoding};
use serfdom::proto::serf::trust::covers_name;
use serfdom::proto::serf::{Certainty, PROTOCOL_VERSION_MAX, Readiness};
use serfdom::proto::wire::tags::encode_pairs;
use serfdom::trust::{Right, Role, TrustError};
use serfdom::{Member, Name, Serf, Status};
use serfdom_client::remote::trust::{
    Access, {self as document},
};
use serfdom_client::remote::wire::name;
use serfdom_config::Config;
use serfdom_discovery::problems::roles::is_finished;
use serfdom_support::confirmation::unlisted_absent;
use serfdom_support::text::lossy;

use super::admin::CONFIRMATION_TIMEOUT;
use super::{Core, peers};
use crate::model::trust::{auditing, key_fingerprints};

pub const INVITE_ANEW: &str = "get a new invitation with `serf invite`, and start with an empty data directory, as after `serf setup -reset`";

/// The number of join addresses in an invitation.
const SEEDS_MAX: usize = 5;

impl Core {
    /// `None` if the agent has no identity. The result has the members and the records of a node that has caught up.
    pub(crate) async fn trust_status(&self) -> Option<document::Overview> {
        self.serf.wait_for_readiness(Readiness::HasState).await;
        let trust = self.serf.trust();
        // These are read first, so that a change in between makes the next one fail.
        let role_stamps = trust
            .records()
            .into_iter()
            .filter_map(|record| {
                Some((lossy(record.key().as_bytes().strip_prefix(b"role/")?), record.stamp()))
            })
            .collect();
        let status = trust.status()?;
        let (next_role_stamp, next_floor) = (trust.next_role_stamp(&status), trust.next_floor(&status));

        let mut verified = BTreeMap::<u64, Vec<document::Member>>::new();
        let mut unverified = Vec::new();
        for member in self.serf.members().iter() {
            let listed = |reason| document::Member {
                name: lossy(member.name.as_bytes()),
                status: member.status.to_string(),
                reason,
            };
            match trust.member(&member.name) {
                Some(Ok(found)) => verified.entry(found.invitation).or_default().push(listed(None)),
                Some(Err(error)) => unverified.push(listed(Some(why_unverified(&error)))),
                None => {}
            }
        }

        // Without the signed state of an absent member, only its name shows its invitation.
        for name in unlisted_absent(&self.serf) {
            let covering = status.invitations.iter().filter(|it| covers_name(&it.names, name.as_bytes()));
            let invitation = covering.min_by_key(|invitation| invitation.names.ends_with('*'));
            let member = document::Member {
                name: lossy(name.as_bytes()),
                status: Status::Failed.to_string(),
                reason: invitation.is_none().then(|| "no valid invitation has its name".to_owned()),
            };
            invitation.map_or(&mut unverified, |it| verified.entry(it.id).or_default()).push(member);
        }

        let mut overview = self.overview_of(&status);
        overview.role_stamps = role_stamps;

        let invitations = status.invitations.into_iter().map(|invitation| document::Invitation {
            id: shown_id(invitation.id),
            members: verified.remove(&invitation.id).unwrap_or_default(),
            names: invitation.names,
            role: invitation.role,
        });
        overview.status = document::Status {
            cluster: shown_id(status.cluster),
            audit: status.is_audit,
            invitation: shown_id(status.own.id),
            roles: status.roles.iter().map(|role| (role.name().to_owned(), rights_of(role))).collect(),
            invitations: invitations.collect(),
            revoked: status.revoked.into_iter().map(shown_id).collect(),
            unverified,
            invalid_values: status.invalid_values,
            excluded: self.rotations.incomplete_exclusion().await,
            next_role_stamp,
            next_floor,
        };
        Some(overview)
    }

    fn overview_of(&self, status: &serfdom::trust::Status) -> document::Overview {
        let mut overview = document::Overview::default();
        overview.takes_requests = true;
        overview.node = lossy(self.name().as_bytes());
        overview.is_cut_off = self.serf.stats().gauges.cut_off;
        overview.expired = self.serf.expired_members().iter().map(|name| lossy(name.as_bytes())).collect();
        overview.possibly_stale = self.serf.knowledge().values == Certainty::PossiblyStale;
        overview.key_fingerprints = key_fingerprints(&self.serf, &status.intents);
        overview.auditing = auditing(&self.serf, status).map(|name| lossy(name.as_bytes())).collect();

        for intent in &status.intents {
            let mut shown = document::Intent::default();
            shown.id = shown_id(intent.invitation);
            shown.names = intent.names.clone();
            shown.exposed_keys = intent.exposed_keys.clone();
            shown.stamp = intent.stamp;
            shown.is_finished = is_finished(intent, status, &overview.key_fingerprints);
            overview.intents.push(shown);
        }
        overview
    }

    /// What an invitation needs beside its identity. This node is the first seed.
    pub(crate) fn cluster_access(&self) -> Access {
        let members = self.members();
        let live =
            members.iter().filter(|member| member.status == Status::Alive && member.name != *self.name());
        let peers = live.filter_map(|member| admitted(&self.serf, member.clone())).map(|member| member.addr);
        let seeds = [self.serf.advertise_addr().clone()].into_iter().chain(peers).take(SEEDS_MAX);

        let keys = self.serf.keys().local();
        Access {
            key: keys.first().map(|key| Base64::encode_string(key.as_bytes())).unwrap_or_default(),
            label: self.label.clone(),
            seeds: seeds.map(|address| address.to_string()).collect(),
        }
    }

    /// The other verified agents with this status.
    pub(super) fn verified_agents(&self, status: Status) -> Vec<Name> {
        let members = self.serf.trust().members().into_iter().map(|verified| verified.member);
        let agents =
            members.filter(|it| it.status == status && it.name != *self.name() && it.accepts_calls());
        agents.map(|member| member.name).collect()
    }

    /// The number of values that this node keeps only because of `trust_audit`.
    pub(crate) fn unsigned_values(&self) -> usize {
        let trust = self.serf.trust();
        if trust.is_enforcing() { 0 } else { trust.status().map_or(0, |status| status.invalid_values) }
    }

    /// The live members that have such values, or do not answer. A node that enforces roles lacks those values, so its
    /// collection would not sign them.
    pub(crate) async fn members_with_unsigned_values(&self) -> Vec<document::Member> {
        let requests = self.verified_agents(Status::Alive).into_iter().map(|peer| (peer, ())).collect();
        let mut counts =
            peers::call_all::<usize>(&self.serf, name::TRUST_UNSIGNED, requests, CONFIRMATION_TIMEOUT).await;
        counts.retain(|(_, count)| !matches!(count, Ok(0)));
        counts.sort_by(|(a, _), (b, _)| a.cmp(b));

        let status = Status::Alive.to_string();
        let listed = |(peer, _): (Name, _)| document::Member {
            name: lossy(peer.as_bytes()),
            status: status.clone(),
            reason: None,
        };
        counts.into_iter().map(listed).collect()
    }

    /// A warning for each service of a configuration that the role of this node keeps out of the cluster.
    pub fn forbidden_services(&self, config: &Config) -> Vec<String> {
        let Some(role) = self.own_role() else { return Vec::new() };
        let names = config.services.iter().map(|definition| &definition.service.name);
        let refusals = names.filter_map(|name| role.require(Right::Service, name.as_bytes()).err());
        refusals.map(|error| format!("{error}, so no member lists that service")).collect()
    }

    /// The role that peers hold this node to. `None` if it enforces none, or has not received its own yet.
    pub fn own_role(&self) -> Option<Role> {
        let trust = self.serf.trust();
        let own = trust.is_enforcing().then(|| trust.member(self.name()))??;
        Some(own.ok()?.role)
    }
}

/// A member as service discovery may use it. A node that enforces roles admits only verified ones, with their signed tags.
pub(crate) fn admitted(serf: &Serf, member: Member) -> Option<Member> {
    if !serf.trust().is_enforcing() {
        return Some(member);
    }

    let verified = serf.trust().member(&member.name)?.ok()?;
    Some(Member { status: member.status, ..verified.member })
}

/// A member as clients see it. They select by tags, so one that is not admitted has none.
pub(super) fn with_signed_tags(serf: &Serf, member: &Member) -> Member {
    let untagged = || encode_pairs::<&str>(PROTOCOL_VERSION_MAX, iter::empty()).into();
    admitted(serf, member.clone()).unwrap_or_else(|| Member { meta: untagged(), ..member.clone() })
}

fn why_unverified(error: &TrustError) -> String {
    match error {
        TrustError::Unsigned => "it has no valid invitation".to_owned(),
        _ => error.to_string(),
    }
}

fn rights_of(role: &Role) -> BTreeMap<String, Vec<String>> {
    let mut rights = BTreeMap::<String, Vec<String>>::new();
    for (right, pattern) in role.patterns() {
        rights.entry(right.to_string()).or_default().push(pattern.to_owned());
    }
    rights
}

fn shown_id(id: u64) -> String {
    format!("{id:016x}")
}
