//! A gRPC server that announces itself as `api`, and stops without failing a call.

use std::net::SocketAddr;

use serfdom::services::Service;
use serfdom_examples::{Result, start_node};
use tokio::signal::unix::{SignalKind, signal};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

#[tokio::main]
async fn main() -> Result<()> {
    let serf = start_node().await?;
    let mut terminate = signal(SignalKind::terminate())?;

    // The health service stands in for your own. The plain route is for the HTTP clients.
    let (_reporter, health) = tonic_health::server::health_reporter();
    let http = axum::Router::new().route("/", axum::routing::get(|| async { "hello" }));
    let routes = Routes::from(http).add_service(health);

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
