//! Sends metrics to statsd by UDP, and to statsite by TCP. A task sleeps while there is nothing to send.

use std::net::SocketAddr;
use std::time::Duration;
use std::{io, mem};

use futures_util::FutureExt;
use serfdom_client::resolve_host_port;
use serfdom_support::text::os_error;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::changes::statsd_lines;
use super::{Reading, Telemetry};
use crate::problems::{Fault, Source};

/// How long changes are collected before they are sent.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// Pause between two attempts after an error.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time to connect and send.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the agent waits at its end until the last changes are sent.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a datagram. It fits into one Ethernet frame, and holds any line because names are limited.
const DATAGRAM_MAX: usize = 1400;

/// The tasks that send metrics. Dropping this stops them.
#[derive(Default)]
pub struct Collectors {
    tasks: JoinSet<()>,
    /// Each task holds a receiver until it ends.
    end: watch::Sender<()>,
}

impl Collectors {
    pub(super) fn start(&mut self, collector: Collector, telemetry: &Telemetry) {
        self.tasks.spawn(collector.run(telemetry.clone(), self.end.subscribe()));
    }

    /// Sends the last changes, but does not take longer than [`SHUTDOWN_TIMEOUT`].
    pub async fn finish(self) {
        self.end.send_replace(());
        let _ = timeout(SHUTDOWN_TIMEOUT, self.end.closed()).await;
    }
}

/// A collector with its address, and its socket while it is connected.
#[derive(derive_more::Display)]
pub(super) enum Collector {
    #[display("statsd at '{_0}'")]
    Statsd(String, Option<UdpSocket>),
    #[display("statsite at '{_0}'")]
    Statsite(String, Option<TcpStream>),
}

impl Collector {
    async fn run(mut self, telemetry: Telemetry, mut end: watch::Receiver<()>) {
        let mut states = telemetry.state.subscribe();
        // Changes from before the subscription are sent, too.
        states.mark_changed();
        // The reading up to which all changes were sent. After an error, they are sent again.
        let mut sent = Reading::default();
        // UDP reports an unreachable collector only at a later send, so two successes in a row end a failure.
        let (mut is_failing, mut was_sent, mut has_ended) = (false, false, false);
        let host = states.borrow().host.clone();
        while !has_ended {
            tokio::select! {
                () = sleep(RETRY_INTERVAL), if is_failing => {}
                () = states.changed().then(|_| sleep(FLUSH_INTERVAL)), if !is_failing => {}
                _ = end.changed() => has_ended = true,
            }
            let now = states.borrow_and_update().now.clone();
            let (lines, dropped) = statsd_lines(&sent, &now, host.as_deref());
            let result = timeout(IO_TIMEOUT, self.send(&lines)).await;
            if let Err(error) = result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                was_sent = false;
                if !mem::replace(&mut is_failing, true) {
                    let failure = format!("failed to send metrics to {self}: {}", os_error(&error));
                    log::warn!(target: "agent", "{failure}; retrying every {RETRY_INTERVAL:?}");
                    let fault = Fault::MetricsUnsent { collector: self.to_string(), error: os_error(&error) };
                    telemetry.reports().set(Source::Collector(self.to_string()), Some(fault));
                }
                continue;
            }
            sent = now;
            if dropped > 0 {
                telemetry.count(|agent| agent.dropped_samples += dropped);
            }
            if !lines.is_empty() && mem::replace(&mut was_sent, true) && mem::take(&mut is_failing) {
                log::info!(target: "agent", "sending metrics to {self} again");
                telemetry.reports().set(Source::Collector(self.to_string()), None);
            }
        }
    }

    /// Connects if necessary, and sends the lines. The socket is kept only after a success.
    async fn send(&mut self, mut lines: &str) -> io::Result<()> {
        match self {
            Self::Statsd(address, connected) => {
                let socket = match connected.take() {
                    Some(socket) => socket,
                    None => connect_udp(address).await?,
                };
                while let Some(last) = lines[..lines.floor_char_boundary(DATAGRAM_MAX)].rfind('\n') {
                    socket.send(&lines.as_bytes()[..=last]).await?;
                    lines = &lines[last + 1..];
                }
                *connected = Some(socket);
            }
            Self::Statsite(address, connected) => {
                let mut stream = match connected.take().filter(is_open) {
                    Some(stream) => stream,
                    None => TcpStream::connect(&*resolve(address).await?).await?,
                };
                stream.write_all(lines.as_bytes()).await?;
                *connected = Some(stream);
            }
        }
        Ok(())
    }
}

async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    resolve_host_port(address).await.map_err(io::Error::other)
}

async fn connect_udp(address: &str) -> io::Result<UdpSocket> {
    let mut error = io::Error::other("the host name has no addresses");
    for address in resolve(address).await? {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
        let Err(failure) = socket.connect(address).await else { return Ok(socket) };
        error = failure;
    }
    Err(error)
}

/// Whether the collector has not closed the connection. A write would notice that too late.
fn is_open(stream: &TcpStream) -> bool {
    stream.try_read(&mut [0; 64]).map_or_else(|error| error.kind() == io::ErrorKind::WouldBlock, |n| n > 0)
}
