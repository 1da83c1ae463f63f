//! Runs nodes on async-std, without a tokio runtime. It uses the same reactor as smol, so only the tasks differ.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_std::future::timeout;
use async_std::task;
use serfdom::net::{Boxed, Connecting, Datagrams, Listener};
use serfdom::runtime::{Runtime, Smol};
use serfdom::services::Service;
use serfdom::{Config, Serf};

#[derive(Debug)]
struct AsyncStd;

impl Runtime for AsyncStd {
    fn spawn(&self, task: Boxed<()>) {
        task::spawn(task);
    }

    fn unblock(&self, work: Box<dyn FnOnce() + Send>) {
        task::spawn_blocking(work);
    }

    fn sleep_until(&self, at: Instant) -> Boxed<()> {
        Smol.sleep_until(at)
    }

    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn Datagrams>> {
        Smol.udp(socket)
    }

    fn listen(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        Smol.listen(listener)
    }

    fn connect(&self, to: SocketAddr) -> Connecting {
        Smol.connect(to)
    }
}

async fn start(name: &str) -> Serf {
    let mut config = Config::local(name);
    config.bind = ([127, 0, 0, 1], 0).into();
    config.runtime = Some(Arc::new(AsyncStd));
    Serf::start(config).await.unwrap().0
}

#[test]
fn nodes_join_find_a_service_and_leave() {
    let scenario = async {
        let (server, client) = (start("server").await, start("client").await);
        client.join([server.local_addr().to_string()]).await.unwrap();
        let mut api = client.services().watch("api");

        let _announcement = server.services().announce(Service::new("api", 8080)).await.unwrap();
        while api.next().await.unwrap().is_empty() {}
        assert_eq!(api.instances().await.unwrap().pick().unwrap().to_string(), "127.0.0.1:8080");

        server.leave().await.unwrap();
        while !api.next().await.unwrap().is_empty() {}
    };
    task::block_on(timeout(Duration::from_secs(60), scenario)).unwrap();
}
