//! A member of a cluster. It serves `hello`, and prints each change of the members and of that service.

use serfdom::services::Service;
use serfdom::{Config, Serf};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

const PORT: u16 = 8080;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // A seed that can't be joined is tried again, so only the log tells you about it.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));
    let mut terminate = signal(SignalKind::terminate())?;

    // Reads SERF_NODE_NAME, SERF_RETRY_JOIN, SERF_ENCRYPT_KEY and the other settings.
    let (serf, mut events) = Serf::start(Config::from_env()?).await?;

    // Listen first, because clients may call as soon as you announce.
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    tokio::spawn(serve(listener, format!("hello from {}\n", serf.name())));
    let _announcement = serf.services().announce(Service::new("hello", PORT)).await?;

    let mut hello = serf.services().watch("hello");
    loop {
        tokio::select! {
            Some(event) = events.recv() => println!("{event}"),
            Some(instances) = hello.next() => {
                let list: Vec<_> = instances.iter().map(|found| format!("{}={found}", found.node)).collect();
                println!("instances: {}", list.join(" "));
            }
            // Without a leave, the others would report a failure.
            _ = terminate.recv() => return Ok(serf.leave().await?),
            // A node can stop by itself, for example if the cluster knows another node by its name.
            () = serf.closed() => return Err(serf.close_reason().expect("it has stopped").to_string().into()),
        }
    }
}

async fn serve(listener: TcpListener, greeting: String) {
    loop {
        let Ok((mut client, _)) = listener.accept().await else { continue };
        // A client that has hung up is no reason to stop.
        let _ = client.write_all(greeting.as_bytes()).await;
    }
}
