//! The findings about sites. They need no probes: the member list has the tags.

use serfdom::proto::serf::is_site_name;
use serfdom::proto::vec_map::{VecMap, VecSet};
use serfdom::{Member, Status};
use serfdom_client::remote::problems::Problem;
use serfdom_discovery::locality::{Locality, SITE_TAG};
use serfdom_support::text::{logged_name, quote};

use super::PEERS_MAX;
use crate::problems::Fault;

/// What the member list shows about the sites. It is empty for an agent without a site.
#[derive(Default)]
pub(super) struct SiteReport {
    /// The lost sites and the unknown failover sites, as faults of the local node.
    pub(super) faults: Vec<Fault>,
    /// At most [`PEERS_MAX`] live members without a valid site.
    pub(super) findings: Vec<Problem>,
    /// The names of the live and failed members of lost sites.
    pub(super) lost_members: VecSet<Vec<u8>>,
}

impl SiteReport {
    pub(super) fn of(locality: &Locality, members: &[Member], lost_sites: &[String]) -> Self {
        let mut report = Self::default();
        let Some(own) = &locality.site else { return report };

        let mut by_site = VecMap::<String, Vec<&Member>>::new();
        for member in members.iter().filter(|member| member.status != Status::Left) {
            match site_of(member, own) {
                Ok(site) => by_site.entry(site).or_default().push(member),
                Err(fault) if member.status == Status::Alive && report.findings.len() < PEERS_MAX => {
                    report.findings.push(fault.problem(member.name.as_bytes(), &member.addr));
                }
                Err(_) => {}
            }
        }

        for site in lost_sites {
            let Some(lost) = by_site.get(site) else { continue };
            let example = logged_name(lost[0].name.as_bytes());
            report.faults.push(Fault::SiteLost { site: site.clone(), members: lost.len(), example });
            report.lost_members.extend(lost.iter().map(|member| member.name.as_bytes().to_vec()));
        }

        for site in locality.failover.iter().filter(|site| !by_site.contains_key(*site)) {
            report.faults.push(Fault::UnknownFailoverSite { site: site.clone() });
        }
        report
    }
}

/// The site of a member in lower case, or the fault of its tag. `own` is the site of the agent.
fn site_of(member: &Member, own: &str) -> Result<String, Fault> {
    let Some(tag) = member.tag(SITE_TAG) else { return Err(Fault::NoSite { own: own.to_owned() }) };

    let site = tag.to_ascii_lowercase();
    if is_site_name(&site) {
        Ok(site)
    } else {
        Err(Fault::InvalidSite { tag: quote(tag.as_bytes()), own: own.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::testing::member;

    use super::*;

    /// The members have the form `NAME STATUS KEY=VALUE...`.
    fn report(site: Option<&str>, failover: &[&str], members: &[&str], lost: &[&str]) -> SiteReport {
        let owned = |names: &[&str]| Vec::from_iter(names.iter().map(|name| String::from(*name)));
        let locality =
            Locality { site: site.map(String::from), failover: owned(failover), ..Locality::default() };
        let members: Vec<_> =
            members.iter().map(|line| member(&line.replacen(' ', " 10.0.0.1 ", 1))).collect();
        SiteReport::of(&locality, &members, &owned(lost))
    }

    #[test]
    fn lost_site_has_one_fault_for_its_live_and_failed_members() {
        let members = ["a alive site=ams", "b alive site=fra", "c failed site=FRA", "d left site=fra"];
        let report = report(Some("ams"), &["fra"], &members, &["fra"]);

        assert_eq!(report.faults, [Fault::SiteLost { site: "fra".into(), members: 2, example: "b".into() }]);
        assert_eq!(report.lost_members, VecSet::from([b"b".to_vec(), b"c".to_vec()]));
        assert!(report.findings.is_empty());
    }

    #[test]
    fn failover_site_is_unknown_unless_a_live_or_failed_member_has_it() {
        let members = ["a alive site=ams", "b failed site=fra", "c left site=lon"];
        let report = report(Some("ams"), &["fra", "lon"], &members, &[]);

        assert_eq!(report.faults, [Fault::UnknownFailoverSite { site: "lon".into() }]);
    }

    #[test]
    fn live_members_without_a_valid_site_are_reported_up_to_a_limit() {
        let mut members = vec!["a alive site=ams", "b alive site=eu.west", "c failed"];
        members.extend(["d alive"; 2 * PEERS_MAX]);
        let findings = report(Some("ams"), &[], &members, &[]).findings;

        assert_eq!(findings.len(), PEERS_MAX);
        assert!(findings[0].problem.starts_with("Its tag site=\"eu.west\" is not"));
        assert_eq!([&findings[1].node, &findings[1].code], ["d", "no-site"]);
    }

    #[test]
    fn agent_without_a_site_reports_nothing() {
        let report = report(None, &[], &["a alive site=ams", "b alive site=eu.west", "c alive"], &[]);
        assert!(report.faults.is_empty() && report.findings.is_empty());
    }
}
