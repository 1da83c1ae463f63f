//! What tests do with any agent, whether it runs in their process or in its own.

use std::net::{TcpListener, UdpSocket};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use serfdom_client::message::Member;
use serfdom_client::{Client, Error};
use serfdom_testing::Directory;

use super::wait::{WAIT_MAX, until};

/// The addresses, the directory and the log of an agent. A failed test prints the log.
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) gossip: String,
    pub(crate) rpc: String,
    pub(crate) directory: Directory,
    /// The name of the log in the directory.
    pub(crate) log_file: String,
}

impl Host {
    /// Returns the path of a file in the agent's directory.
    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    pub(crate) fn write(&self, file: &str, content: &str) {
        self.directory.write(file, content);
    }

    /// Returns the content of a file, or an empty string if it does not exist.
    pub(crate) fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path(file)).unwrap_or_default()).into_owned()
    }

    pub(crate) fn log(&self) -> String {
        self.read(&self.log_file)
    }

    pub(crate) fn wait_log(&self, text: &str) {
        until(&format!("{} logs {text:?}", self.name), || self.log().contains(text).then_some(()));
    }

    /// Sends requests over a new RPC connection, without a token.
    pub(crate) fn request<T: Send>(
        &self,
        send: impl AsyncFnOnce(Client) -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        let run = || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            let request = async { send(Client::connect(&self.rpc, "").await?).await };
            runtime.block_on(async { tokio::time::timeout(WAIT_MAX, request).await }).expect("a response")
        };
        // The thread of the test may have a runtime already.
        thread::scope(|scope| scope.spawn(run).join()).expect("the request ends")
    }

    /// Joins the cluster of another agent.
    pub(crate) fn join(&self, other: &Self) {
        let contacted = self.request(async |client| client.join([other.gossip.as_str()], false).await);
        assert!(matches!(contacted, Ok(1)), "{} joins {}: {contacted:?}", self.name, other.name);
    }

    pub(crate) fn drain(&self) {
        let tags = [("drained", "true")].into_iter().collect();
        self.request(async |client| client.tags(tags, Vec::new()).await).expect("the tag is set");
    }

    /// Returns the name, status and tags of each member as this agent sees them, sorted by name.
    pub(crate) fn members(&self) -> Vec<(String, String, String)> {
        let members = self.request(async |client| client.members().await).expect("a list of members");
        let row = |member: &Member| (member.name.to_string(), member.status.to_string(), tags(member));

        let mut rows: Vec<_> = members.iter().map(row).collect();
        rows.sort();
        rows
    }

    pub(crate) fn status_of(&self, name: &str) -> Option<String> {
        self.members().into_iter().find(|m| m.0 == name).map(|m| m.1)
    }

    pub(crate) fn wait_status(&self, name: &str, status: &str) {
        until(&format!("{name} is {status} to {}", self.name), || {
            (self.status_of(name).as_deref() == Some(status)).then_some(())
        });
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- log of {}\n{}", self.name, self.log());
        }
    }
}

/// The tags of a member as `a=1,b=2`.
fn tags(member: &Member) -> String {
    let mut tags: Vec<_> = member.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    tags.sort();
    tags.join(",")
}

/// Waits until all agents see each other as alive.
pub(crate) fn converge(agents: &[&Host]) {
    for agent in agents {
        for other in agents {
            agent.wait_status(&other.name, "alive");
        }
    }
}

/// Joins the others to the first agent, and waits until all see each other as alive.
pub(crate) fn form_cluster(agents: &[&Host]) {
    agents[1..].iter().for_each(|agent| agent.join(agents[0]));
    converge(agents);
}

/// Returns a loopback address that other processes and recent callers do not have. Late packets for an agent that has
/// stopped then reach no other one.
pub(super) fn own_ip() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let (pid, n) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    format!("127.{}.{}.{}", 64 + pid % 128, pid / 128 % 250 + 1, n % 250 + 1)
}

/// Returns a loopback address with a port that is free for TCP and UDP.
pub(crate) fn free_address() -> String {
    let ip = own_ip();
    for _ in 0..50 {
        let tcp = TcpListener::bind((ip.as_str(), 0)).expect("loopback addresses can be bound");
        let address = tcp.local_addr().expect("it is bound");
        if UdpSocket::bind(address).is_ok() {
            return address.to_string();
        }
    }
    panic!("no free port on {ip}");
}
