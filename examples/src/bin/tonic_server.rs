//! A gRPC server that announces itself as `api`, and stops without failing a call.

use std::net::SocketAddr;
use std::time::Duration;

use serfdom::Serf;
use serfdom::services::Service;
use serfdom_examples::{Result, with_node};
use tokio::signal::unix::{SignalKind, signal};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

#[tokio::main]
async fn main() -> Result<()> {
    with_node(serve).await
}

async fn serve(serf: &Serf) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;

    // The health service stands in for your own. The plain route is for the HTTP clients.
    let (_reporter, health) = tonic_health::server::health_reporter();
    let http = axum::Router::new().route("/", axum::routing::get(|| async { "hello" }));
    let routes = Routes::from(http).add_service(health);

    // Real servers load something first. Clients send no calls meanwhile, not even to the port of the last run.
    if let Ok(millis) = std::env::var("WARM_UP_MS") {
        tokio::time::sleep(Duration::from_millis(millis.parse()?)).await;
    }

    // Any free port will do, because clients learn it from the announcement.
    let incoming = TcpIncoming::bind(SocketAddr::new(serf.local_addr().ip(), 0))?.with_nodelay(Some(true));
    let address = incoming.local_addr()?;
    let _announcement = serf.services().announce(Service::new("api", address.port())).await?;
    println!("serving at {address}");

    // Keep serving until the clients have heard of the leave. Then tonic finishes the open calls.
    let left = async {
        terminate.recv().await;
        if let Err(error) = serf.leave().await {
            eprintln!("could not leave the cluster: {error}");
        }
    };
    let server = Server::builder().accept_http1(true).add_routes(routes);
    server.serve_with_incoming_shutdown(incoming, left).await?;
    Ok(())
}
