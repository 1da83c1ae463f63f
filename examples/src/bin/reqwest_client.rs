//! An HTTP client that picks an instance of `api` before each request. reqwest pools the connections.

use reqwest::{Client, Response};
use serfdom::Serf;
use serfdom_examples::{Result, TIMEOUT, call_interval, with_node};

#[tokio::main]
async fn main() -> Result<()> {
    with_node(send_calls).await
}

async fn send_calls(serf: &Serf) -> Result<()> {
    let api = serf.services().watch("api");
    let client = Client::builder().no_proxy().retry(reqwest::retry::never()).timeout(TIMEOUT).build()?;

    let mut interval = call_interval()?;
    loop {
        interval.tick().await;
        let instances = api.instances().await?;
        let Some(instance) = instances.pick() else {
            println!("failed: no instance is in rotation");
            continue;
        };

        match client.get(format!("http://{instance}/")).send().await.and_then(Response::error_for_status) {
            Ok(_) => println!("{}: ok", instance.node),
            Err(error) => println!("{}: failed: {error}", instance.node),
        }
    }
}
