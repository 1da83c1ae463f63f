//! Without an argument, two encrypted nodes find each other's service on the in-memory network. With the address of an
//! agent, one node joins it over real sockets, and runs until an operator drains it.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use serfdom::services::Service;
use serfdom::transport::Memory;
use serfdom::{Config, Key, Peer, Serf};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let run = async {
        match std::env::args().nth(1) {
            Some(agent) => beside_agent(&agent).await,
            None => in_memory().await,
        }
    };
    tokio::time::timeout(Duration::from_secs(120), run).await?
}

async fn in_memory() -> Result<()> {
    let network = Memory::new();
    let start = async |host: u8| -> Result<Serf> {
        let mut config = Config::local(format!("n{host}"));
        config.bind = ([10, 0, 0, host], 7946).into();
        config.transport = Arc::new(network.clone());
        config.gossip.keys = vec![Key::new(&[7; 32])?];
        Ok(Serf::start(config).await?.0)
    };
    let (server, client) = (start(1).await?, start(2).await?);
    let _api = server.services().announce(Service::new("api", 8080)).await?;
    client.join(["10.0.0.1"]).await?;

    let mut api = client.services().watch("api");
    while api.next().await.ok_or("the node has stopped")?.is_empty() {}
    println!("found {}", api.instances().await?[0]);

    server.leave().await?;
    while !api.next().await.ok_or("the node has stopped")?.is_empty() {}
    println!("it has left");
    Ok(())
}

async fn beside_agent(agent: &str) -> Result<()> {
    let (node, _) = Serf::start(Config { bind: ([127, 0, 0, 1], 0).into(), ..Config::lan("wasi") }).await?;
    let joined = node.join([agent]).await?;
    node.ping(Peer { addr: joined.contacted[0].clone(), name: None }).await?;

    let api = node.services().announce(Service::new("api", 8080)).await?;
    api.wait_for_drain(true).await?;
    Ok(node.leave().await?)
}
