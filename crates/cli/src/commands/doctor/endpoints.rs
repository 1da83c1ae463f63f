//! Connects to the instances that are in rotation, as a client on this machine would. No check can see a firewall between them.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use serfdom_client::Client;
use serfdom_client::remote::maintenance;
use serfdom_client::remote::problems::Problem;
use serfdom_client::remote::services::{self, Fitness, InstanceDocument, Selection};
use serfdom_discovery::problems::probes::Fault;
use serfdom_support::text::os_error;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Most endpoints in one run. They are chosen at random, so that repeated runs cover a large cluster.
const ENDPOINTS_MAX: usize = 128;
/// It leaves time to repeat one lost packet.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// A warning for each endpoint that this machine can't reach, although its member listens there. `target` is the name
/// or the address of one member, or empty for all.
pub(super) async fn blocked(agent: &Client, target: &str) -> Vec<Problem> {
    let listed = timeout(CALL_TIMEOUT, services::instances(agent, &Selection::default())).await;
    let Ok(Ok(mut instances)) = listed else { return Vec::new() };
    instances.retain(|it| it.fitness == Fitness::Spare && ["", &it.node, &it.addr].contains(&target));

    let random = RandomState::new();
    instances.sort_by_cached_key(|it| random.hash_one((&it.node, &it.id)));
    let endpoints = instances.iter().filter_map(|it| Some((it, endpoint(it)?))).take(ENDPOINTS_MAX);
    let dials =
        endpoints.map(async |(instance, endpoint)| Some((instance, endpoint, dial(endpoint).await.err()?)));
    let mut failed: Vec<_> = join_all(dials).await.into_iter().flatten().collect();
    failed.sort_by_key(|(instance, ..)| (&instance.node, &instance.id));

    // A UDP service and one that is still starting fail too, and only their member can tell.
    let members: BTreeSet<&str> = failed.iter().map(|(instance, ..)| instance.node.as_str()).collect();
    let calls = members.into_iter().map(async |member| (member, listening_ports(agent, member).await));
    let listening: BTreeMap<_, _> = join_all(calls).await.into_iter().collect();
    failed.retain(|(instance, endpoint, _)| listening[instance.node.as_str()].contains(&endpoint.port()));

    let warning = |(instance, endpoint, error): (&InstanceDocument, SocketAddr, String)| {
        let fault = Fault::ServiceBlocked { service: instance.name.clone(), error };
        fault.problem().at(&instance.node, endpoint).into()
    };
    failed.into_iter().map(warning).collect()
}

/// `None` for a loopback address, which would lead to this machine.
fn endpoint(instance: &InstanceDocument) -> Option<SocketAddr> {
    let endpoint = SocketAddr::new(instance.addr.parse().ok()?, instance.port?);
    (!endpoint.ip().to_canonical().is_loopback()).then_some(endpoint)
}

async fn dial(endpoint: SocketAddr) -> Result<(), String> {
    match timeout(DIAL_TIMEOUT, TcpStream::connect(endpoint)).await {
        Ok(result) => result.map(drop).map_err(|error| os_error(&error)),
        Err(_) => Err(format!("no answer in {DIAL_TIMEOUT:?}")),
    }
}

async fn listening_ports(agent: &Client, member: &str) -> BTreeSet<u16> {
    match timeout(CALL_TIMEOUT, maintenance::status(agent, Some(member))).await {
        Ok(Ok(Ok(status))) => status.listening_ports,
        _ => BTreeSet::new(),
    }
}
