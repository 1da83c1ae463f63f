//! Lost sites, and mistakes in the names of sites. An agent without a site has none of these problems.

use std::collections::BTreeMap;

use serfdom_proto::serf::{Member, Status, is_site_name};
use serfdom_proto::text::{logged_name, quote};

use super::facts::Facts;
use super::problem::{Problem, faults};
use crate::history::entry::Change;
use crate::locality::SITE_TAG;

pub const SITE_LOST: &str = "site-lost";
pub const UNKNOWN_SITE: &str = "unknown-site";

/// Maximum number of members that are reported for lacking a valid site.
const MEMBERS_MAX: usize = 32;
const SET_SITE: &str =
    "Set 'site' on that node, or give it a tag named site if its agent has no such setting.";

faults! {
    /// The agent [can't reach a site](../../crates/proto/src/swim/failure-detection.md#a-lost-site).
    Error SITE_LOST "Site is unreachable": SiteLost { site: String, members: usize, example: String }
        "It cannot reach the site '{site}', which has {members} member(s).",
        "Check the link between the sites. `serf doctor NAME` probes one of those members, such as '{example}'.";
    /// `site_failover` names a site that no live or failed member has.
    Error UNKNOWN_SITE "Unknown failover site": UnknownFailoverSite { site: String }
        "Its 'site_failover' names the site '{site}', but no member is in that site.",
        "Correct the name, or join the members of that site.";
    /// A live member has no tag `site`, although this agent has a [site](../guides/two-sites.md).
    Error "no-site" "No site": NoSite { own: String }
        "It has no site, so this node counts it as part of '{own}'.", "{SET_SITE}";
    /// A live member's tag `site` is not a valid name.
    Error "invalid-site" "Invalid site": InvalidSite { tag: String, own: String }
        "Its tag site={tag} is not a valid name, so this node counts it as part of '{own}'.",
        "Use up to 63 letters, digits, and inner '-' or '_'. {SET_SITE}";
}

pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    let Some(own) = &facts.locality.site else { return Vec::new() };

    let (mut by_site, mut homeless) = (BTreeMap::<String, Vec<&Member>>::new(), Vec::new());
    for member in facts.members.iter().filter(|member| member.status != Status::Left) {
        match member.tag(SITE_TAG) {
            Some(tag) if is_site_name(&tag.to_ascii_lowercase()) => {
                by_site.entry(tag.to_ascii_lowercase()).or_default().push(member)
            }
            _ if member.status != Status::Alive || homeless.len() >= MEMBERS_MAX => {}
            Some(tag) => {
                homeless.push((member, Fault::InvalidSite { tag: quote(tag.as_bytes()), own: own.clone() }))
            }
            None => homeless.push((member, Fault::NoSite { own: own.clone() })),
        }
    }

    let mut own_problems = Vec::new();
    for site in facts.lost_sites.iter().cloned() {
        let Some(lost) = by_site.get(&site) else { continue };
        let since = facts
            .latest_of_all(|it| it.change == Change::SiteLost && it.subject.site == Some((&site).into()));
        let fault =
            Fault::SiteLost { site, members: lost.len(), example: logged_name(lost[0].name.as_bytes()) };
        own_problems.push(Problem { since, ..fault.problem() });
    }
    for site in facts.locality.failover.iter().filter(|site| !by_site.contains_key(*site)) {
        own_problems.push(Fault::UnknownFailoverSite { site: site.clone() }.problem());
    }

    let mut problems = facts.own(own_problems);
    problems
        .extend(homeless.into_iter().map(|(member, fault)| fault.problem().at(&member.name, &member.addr)));
    problems
}
