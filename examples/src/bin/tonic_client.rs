//! A gRPC client that keeps a channel to each instance of `api`, and picks one for each call.

use std::collections::HashMap;

use serfdom::Serf;
use serfdom::services::ServiceInstance;
use serfdom_examples::{Result, TIMEOUT, call_interval, with_node};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

#[tokio::main]
async fn main() -> Result<()> {
    with_node(send_calls).await
}

async fn send_calls(serf: &Serf) -> Result<()> {
    let mut api = serf.services().watch("api");
    let mut instances = api.instances().await?;
    let mut channels = HashMap::<ServiceInstance, Channel>::new();

    let mut interval = call_interval()?;
    loop {
        tokio::select! {
            biased;
            changed = api.next() => {
                instances = changed.ok_or("the node has stopped")?;
                // Open calls have clones of their channels, so they still finish.
                channels.retain(|instance, _| instances.contains(instance));
            }
            _ = interval.tick() => {
                let Some(instance) = instances.pick() else {
                    println!("failed: no instance is in rotation");
                    continue;
                };
                if !channels.contains_key(instance) {
                    channels.insert(instance.clone(), connect(instance)?);
                }
                tokio::spawn(call(channels[instance].clone(), instance.node.clone()));
            }
        }
    }
}

fn connect(instance: &ServiceInstance) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{instance}"))?;
    Ok(endpoint.connect_timeout(TIMEOUT).timeout(TIMEOUT).connect_lazy())
}

async fn call(channel: Channel, node: String) {
    match HealthClient::new(channel).check(HealthCheckRequest::default()).await {
        Ok(_) => println!("{node}: ok"),
        Err(status) => println!("{node}: failed: {status}"),
    }
}
