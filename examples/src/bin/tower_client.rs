//! Feeds tower's balancer with the instances of `api`. It prefers those with few open requests, and ignores weights.

use std::collections::HashSet;
use std::convert::Infallible;

use futures_util::{Stream, StreamExt, stream};
use reqwest::{Client, Response};
use serfdom::Serf;
use serfdom::services::{ServiceInstance, ServiceWatch};
use serfdom_examples::{TIMEOUT, call_interval, with_node};
use tower::balance::p2c::Balance;
use tower::discover::Change;
use tower::load::{CompleteOnResponse, PendingRequests};
use tower::{BoxError, Service, ServiceExt, service_fn};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    with_node(send_calls).await
}

async fn send_calls(serf: &Serf) -> Result<(), BoxError> {
    let client = Client::builder().no_proxy().retry(reqwest::retry::never()).timeout(TIMEOUT).build()?;

    let mut balancer = Balance::new(discover(serf.services().watch("api"), |instance| {
        let client = client.clone();
        let service = service_fn(move |path: String| get(client.clone(), instance.clone(), path));
        PendingRequests::new(service, CompleteOnResponse::default())
    }));

    let mut interval = call_interval()?;
    loop {
        interval.tick().await;
        // The balancer waits here while no instance is in rotation.
        tokio::spawn(balancer.ready().await?.call("/".to_owned()));
    }
}

/// Turns a watch into tower's `Discover`, with one service for each instance of the nearest site.
fn discover<S>(
    watch: ServiceWatch,
    connect: impl Fn(ServiceInstance) -> S,
) -> impl Stream<Item = Result<Change<ServiceInstance, S>, Infallible>> + Unpin {
    let mut known = HashSet::<ServiceInstance>::new();
    watch.flat_map(move |instances| {
        let current: HashSet<_> = instances.iter().filter(|instance| instance.is_local).cloned().collect();
        let added = current.difference(&known).map(|new| Change::Insert(new.clone(), connect(new.clone())));
        let removed = known.difference(&current).cloned().map(Change::Remove);
        let changes: Vec<_> = added.chain(removed).map(Ok).collect();

        known = current;
        stream::iter(changes)
    })
}

async fn get(client: Client, instance: ServiceInstance, path: String) -> reqwest::Result<Response> {
    let response = client.get(format!("http://{instance}{path}")).send().await;
    response
        .and_then(Response::error_for_status)
        .inspect(|_| println!("{}: ok", instance.node))
        .inspect_err(|error| println!("{}: failed: {error}", instance.node))
}
