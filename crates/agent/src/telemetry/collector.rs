//! Sends metrics to statsd by UDP, and to statsite by TCP. A task sleeps while there is nothing to send.

use std::io;
use std::mem;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Reading, Telemetry, changes};
use crate::config::address::{HostNames, resolve};
use crate::config::{Config, Settings};
use crate::text::os_error;

/// How long changes are collected before they are sent.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// Pause between two attempts after an error.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time to connect and send.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the agent waits at its end until the last changes are sent.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a datagram. It fits into one Ethernet frame.
const DATAGRAM_MAX: usize = 1400;

/// The tasks that send metrics until [`Collectors::finish`].
pub(crate) struct Collectors {
    end: watch::Sender<()>,
    tasks: JoinSet<()>,
}

impl Collectors {
    /// Starts a task for each collector in the configuration.
    pub(super) fn start(telemetry: &Telemetry, config: &Config) -> Self {
        let mut this = Self { end: watch::Sender::new(()), tasks: JoinSet::new() };
        let Settings { statsd_addr, statsite_addr, .. } = &config.settings;
        for (protocol, address) in [(Protocol::Statsd, statsd_addr), (Protocol::Statsite, statsite_addr)] {
            if !address.is_empty() {
                let collector = Collector { protocol, address: address.clone(), connection: None };
                this.tasks.spawn(collector.run(telemetry.clone(), this.end.subscribe()));
            }
        }
        this
    }

    /// Sends the last changes, but does not take longer than [`SHUTDOWN_TIMEOUT`].
    pub(crate) async fn finish(self) {
        drop(self.end);
        let _ = timeout(SHUTDOWN_TIMEOUT, self.tasks.join_all()).await;
    }
}

#[derive(Clone, Copy, Debug)]
enum Protocol {
    Statsd,
    Statsite,
}

struct Collector {
    protocol: Protocol,
    address: String,
    connection: Option<Connection>,
}

enum Connection {
    Udp(UdpSocket),
    Tcp(TcpStream),
}

impl Collector {
    async fn run(mut self, telemetry: Telemetry, mut end: watch::Receiver<()>) {
        let collector = format!("{:?} at '{}'", self.protocol, self.address).to_lowercase();
        let mut states = telemetry.0.subscribe();
        // Changes from before the subscription are sent, too.
        states.mark_changed();
        // The reading up to which all changes were sent. After an error, they are sent again.
        let mut sent = Reading::default();
        // UDP reports an unreachable collector only at a later send, so two successes in a row end a failure.
        let (mut is_failing, mut was_sent) = (false, false);
        let mut has_ended = false;
        while !has_ended {
            let changed = async {
                if is_failing {
                    return sleep(RETRY_INTERVAL).await;
                }
                let _ = states.changed().await;
                sleep(FLUSH_INTERVAL).await;
            };
            tokio::select! {
                () = changed => {}
                _ = end.changed() => has_ended = true,
            }
            let (now, host) = {
                let state = states.borrow_and_update();
                (state.now.clone(), state.host.clone())
            };
            let (lines, dropped) = changes::statsd_lines(&sent, &now, host.as_deref());
            let result = timeout(IO_TIMEOUT, self.send(&lines)).await;
            match result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(()) => {
                    sent = now;
                    if dropped > 0 {
                        telemetry.count(|agent| agent.dropped_samples += dropped);
                    }
                    if !lines.is_empty() && mem::replace(&mut was_sent, true) && mem::take(&mut is_failing) {
                        log::info!(target: "agent", "sending metrics to {collector} again");
                    }
                }
                Err(error) => {
                    (self.connection, was_sent) = (None, false);
                    if !mem::replace(&mut is_failing, true) {
                        let reason = os_error(&error);
                        log::warn!(
                            target: "agent",
                            "failed to send metrics to {collector}: {reason}; retrying every {RETRY_INTERVAL:?}"
                        );
                    }
                }
            }
        }
    }

    async fn send(&mut self, mut lines: &str) -> io::Result<()> {
        if matches!(&self.connection, Some(Connection::Tcp(stream)) if is_closed(stream)) {
            self.connection = None;
        }
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(connect(self.protocol, &self.address).await?),
        };
        match connection {
            Connection::Tcp(stream) => stream.write_all(lines.as_bytes()).await?,
            Connection::Udp(socket) => {
                while !lines.is_empty() {
                    let (datagram, rest) = lines.split_at(datagram_len(lines));
                    socket.send(datagram.as_bytes()).await?;
                    lines = rest;
                }
            }
        }
        Ok(())
    }
}

async fn connect(protocol: Protocol, address: &str) -> io::Result<Connection> {
    resolve(address, None, HostNames::Skip).map_err(io::Error::other)?;
    if let Protocol::Statsite = protocol {
        return TcpStream::connect(address).await.map(Connection::Tcp);
    }
    let mut result = Err(io::Error::other("the host name has no addresses"));
    for address in lookup_host(address).await? {
        let any: IpAddr =
            if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).await?;
        match socket.connect(address).await {
            Ok(()) => return Ok(Connection::Udp(socket)),
            Err(error) => result = Err(error),
        }
    }
    result
}

/// Whether the collector has closed the connection, which a write would notice too late.
fn is_closed(stream: &TcpStream) -> bool {
    match stream.try_read(&mut [0; 64]) {
        Ok(n) => n == 0,
        Err(error) => error.kind() != io::ErrorKind::WouldBlock,
    }
}

/// Length of the whole lines that fit into a datagram. No line is longer, because the length of names is limited.
fn datagram_len(lines: &str) -> usize {
    lines[..lines.floor_char_boundary(DATAGRAM_MAX)].rfind('\n').map_or(lines.len(), |at| at + 1)
}
