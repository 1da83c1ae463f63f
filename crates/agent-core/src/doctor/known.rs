//! The faults that follow from the state of the node, so that finding them takes no probe.

use std::time::SystemTime;

use serfdom::{Member, Name, Serf};
use serfdom_client::remote::problems::Problem;
use serfdom_discovery::locality::Locality;
use serfdom_support::confirmation::exchanges_state;
use serfdom_support::confirmation::first_names;

use super::sites::SiteReport;
use super::{trust, values};
use crate::history::FLAP_WINDOW;
use crate::problems::Fault;
use crate::telemetry::Telemetry;
use crate::telemetry::incidents::Incident;

/// What other parts of the agent have recorded.
pub(crate) struct Observations {
    pub(crate) has_data_dir: bool,
    /// Each member with its number of outages.
    pub(crate) flapping: Vec<(Name, usize)>,
    pub(crate) reported: Vec<Fault>,
}

/// All that the doctor finds without probes. It reads every member, so another thread should call it.
pub(crate) fn problems(
    serf: &Serf,
    telemetry: &Telemetry,
    locality: &Locality,
    observations: Observations,
    shows_secrets: bool,
) -> Vec<Problem> {
    let members = serf.members();
    let sites = SiteReport::of(locality, &members, &serf.lost_sites());

    let mut faults = of_node(serf, telemetry, &observations);
    faults.extend(sites.faults);
    faults.extend(values::unconfirmed_now(serf));
    faults.extend((!exchanges_state(serf)).then_some(Fault::NoState));
    faults.extend(observations.reported);
    let (own, of_members) = of_cluster(serf, &members, observations.flapping);
    faults.extend(own);

    let mut problems = sites.findings;
    for (name, fault) in faults.into_iter().map(|fault| (serf.name().clone(), fault)).chain(of_members) {
        let fault = if shows_secrets { fault } else { fault.without_secrets() };
        problems.extend(serf.member(&name).map(|member| fault.problem(name.as_bytes(), member.addr)));
    }
    problems
}

/// The faults of this node that other members cannot see. Each is normal for a while, such as after a start.
pub(crate) fn unseen_by_peers(serf: &Serf, locality: &Locality) -> Vec<Fault> {
    let gauges = serf.stats().gauges;

    let mut faults = Vec::new();
    if !gauges.values_confirmed {
        faults.extend(values::unconfirmed_now(serf));
    }
    if !gauges.values_lag.is_zero() {
        faults.push(Fault::ValuesStuck);
    }
    if !locality.failover.is_empty() {
        faults.extend(SiteReport::of(locality, &serf.members(), &[]).faults);
    }
    faults
}

pub(super) fn of_node(serf: &Serf, telemetry: &Telemetry, observations: &Observations) -> Vec<Fault> {
    let stats = serf.stats();
    let mut faults: Vec<Fault> = telemetry.incidents(&stats).into_iter().map(fault_of).collect();
    faults.retain(|fault| stats.gauges.disputed_names > 0 || !matches!(fault, Fault::NameClaimed { .. }));
    faults.extend(serf.lost_address().map(|ip| Fault::AddressGone { ip }));
    if stats.gauges.cut_off {
        faults.push(Fault::CutOff { members: serf.silent_members().len() });
    }
    let expired = serf.expired_members();
    if !expired.is_empty() && serf.live_members().len() < 2 {
        faults.push(Fault::LeftAlone { names: first_names(&expired) });
    }

    let status = serf.values().status();
    faults.extend(values::of_store(&status));

    // With a data directory, the deletion of the file with the values ends this finding.
    let has_file = observations.reported.iter().any(|fault| matches!(fault, Fault::DataDir { .. }));
    if status.dropped > 0 && (has_file || !observations.has_data_dir) {
        faults.push(Fault::ValuesDropped { count: status.dropped });
    }
    faults
}

/// Returns the faults that concern the whole cluster, and those of single members.
pub(super) fn of_cluster(
    serf: &Serf,
    members: &[Member],
    flapping: Vec<(Name, usize)>,
) -> (Vec<Fault>, Vec<(Name, Fault)>) {
    let (common, of_roles) = trust::examine(serf, members);
    let status = serf.values().status();
    let of_members = values::of_members(&status, serf.name(), SystemTime::now())
        .chain(of_roles)
        .map(|(name, fault)| (name.clone(), fault));

    let minutes = FLAP_WINDOW.as_secs() / 60;
    let flaps = flapping.into_iter().map(|(name, outages)| (name, Fault::Flapping { outages, minutes }));
    (common, of_members.chain(flaps).collect())
}

fn fault_of(incident: Incident) -> Fault {
    match incident {
        Incident::ClockJumped { ago, seconds } => Fault::ClockJumped { ago, seconds },
        Incident::Stalled { ago } => Fault::Stalled { ago },
        Incident::NameClaimed { ago } => Fault::NameClaimed { ago },
    }
}
