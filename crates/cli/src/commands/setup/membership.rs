//! What the running agent says about its place in the cluster.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use std::{fmt, mem};

use serfdom::trust::{Right, Role};
use serfdom_client::Client;
use serfdom_client::message::Status;
use serfdom_client::remote::trust::Overview;
use serfdom_config::Config;
use serfdom_discovery::problems::machine::OVERLOADED;
use serfdom_discovery::problems::probes;
use serfdom_support::platform::listeners::ListenerQuery;
use tokio::time::sleep;

use super::timeout_of;
use crate::admin::{Admin, DEFAULT_ROLE, read_key_file, required_status};
use crate::command::{DEFAULT_ADDRESS, Failure, Result, failed};
use crate::commands::doctor::probe;
use crate::commands::doctor::report::lines;
use crate::config_dir::{ADMIN_KEY_FILE, CONFIG_DIR};
use crate::connect::{connect_with_secret, in_time};
use crate::flags::Flags;
use crate::output::{counted, error_line};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this time, the command says what it is waiting for.
const QUIET_TIME: Duration = Duration::from_secs(3);

/// An agent that runs with the configured invitation and address.
pub(super) struct Member {
    agent: Client,
    status: Overview,
    address: SocketAddr,
}

/// The agent at the configured address, or else one that still runs with the defaults.
pub(super) async fn connect_to_any(config: &Config) -> Option<Client> {
    match connect_with_secret(config).await {
        Ok(agent) => Some(agent),
        Err(_) => Client::connect(DEFAULT_ADDRESS, "").await.ok(),
    }
}

pub(super) async fn has_peers(config: &Config) -> bool {
    let Some(agent) = connect_to_any(config).await else { return false };
    let Ok(Ok(members)) = in_time(agent.members()).await else { return false };
    members.iter().filter(|member| member.status() != Status::Left).count() > 1
}

/// The address under which the running agent lists itself.
pub(super) async fn running_ip(config: &Config) -> Option<IpAddr> {
    let members = in_time(connect_with_secret(config).await.ok()?.members()).await.ok()?.ok()?;
    Some(members.iter().find(|it| it.name == config.settings.node_name.as_str())?.ip()?.to_canonical())
}

pub(super) async fn connect_to_member(config: &Config) -> Option<Member> {
    let agent = connect_with_secret(config).await.ok()?;
    let status = in_time(required_status(&agent)).await.ok()?.ok()?;

    let invitation = format!("{:016x}", config.node.credential.as_ref()?.invitation().id);
    let members = in_time(agent.members()).await.ok()?.ok()?;
    let own = members.iter().find(|it| it.name == status.node.as_str())?;
    let address = SocketAddr::new(own.ip()?.to_canonical(), own.port);

    // An agent that runs with a former address needs a restart.
    let expected = config.node.advertise.unwrap_or_else(|| config.node.bind.ip());
    let is_listening = ListenerQuery::default().list().map_or(true, |all| all.accept(config.node.bind));
    let is_current = status.invitation == invitation
        && is_listening
        && (expected.is_unspecified() || address.ip() == expected);
    is_current.then_some(Member { agent, status, address })
}

/// Waits until the agent has a verified peer, unless it has no seeds. Then tests the network between the two.
///
/// `seeds` are those of a new invitation, which help a member whose own seeds have moved.
pub(super) async fn confirm(config: &Config, flags: &Flags, mut seeds: Vec<String>) -> Result<Member> {
    let (started, mut has_reported) = (Instant::now(), false);
    let mut member = None;
    loop {
        member = match member {
            Some(member) => Member::refreshed(member).await,
            None => connect_to_member(config).await,
        };
        if let Some(member) = member.as_ref().filter(|it| it.peer().is_none() && !seeds.is_empty()) {
            // The findings explain a failure.
            let _ = in_time(member.agent.join(mem::take(&mut seeds), false)).await;
            continue;
        }

        let has_joined =
            |member: &mut Member| config.settings.retry_join.is_empty() || member.peer().is_some();
        if let Some(member) = member.take_if(has_joined) {
            member.require_open_ports().await?;
            return Ok(member);
        }

        if started.elapsed() >= timeout_of(flags) {
            return Err(not_joined(config, member).await);
        }
        if started.elapsed() >= QUIET_TIME && !has_reported {
            error_line("Waiting for the agent to join...");
            has_reported = true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn not_joined(config: &Config, member: Option<Member>) -> Failure {
    let Some(member) = member else {
        return format!(
            "No agent with this machine's invitation answers at {}. Check that serf.service runs `serf agent \
             -config-dir={CONFIG_DIR}`, and read its log with `journalctl -u serf`.",
            config.settings.rpc_addr
        )
        .into();
    };

    let findings = member.findings("").await;
    let cause = if findings.is_empty() { "Its log may say why.".to_owned() } else { findings.join("\n") };
    let remedy = if has_peers(config).await {
        let port = member.address.port();
        format!(
            "It has reached other members, but they may not reach it. Allow TCP and UDP port {port} to this machine."
        )
    } else {
        "If its seeds have moved, run `serf join ADDRESS` with the address of a member.".to_owned()
    };
    format!("The agent is running and keeps trying, but hasn't joined yet.\n{cause}\n{remedy}").into()
}

impl Member {
    pub(super) fn ip(&self) -> IpAddr {
        self.address.ip()
    }

    async fn refreshed(self) -> Option<Self> {
        let status = in_time(required_status(&self.agent)).await.ok()?.ok()?;
        Some(Self { status, ..self })
    }

    fn peer(&self) -> Option<&str> {
        let peer = self.status.members().find(|it| it.is_alive() && it.name != self.status.node)?;
        Some(&peer.name)
    }

    /// What `serf doctor` finds wrong with the network. An empty `target` stands for all members and seeds.
    async fn findings(&self, target: &str) -> Vec<String> {
        let mut report = probe(&self.agent, target).await.ok().flatten().unwrap_or_default();
        // A peer's own problems, and a machine that is busy booting, say nothing about the setup.
        report.findings.retain(|it| probes::CODES.contains(&it.code.as_str()) && it.code != OVERLOADED);
        lines(&report.findings)
    }

    /// A join only needs TCP, so it succeeds even if a firewall drops UDP.
    async fn require_open_ports(&self) -> Result {
        let Some(peer) = self.peer() else { return Ok(()) };
        let findings = self.findings(peer).await;
        if findings.is_empty() {
            return Ok(());
        }
        Err(format!(
            "The agent has joined, but it has trouble reaching another member:\n{}\nFix that, and run `serf setup` \
             here again with the same flags, to finish the setup.",
            findings.join("\n")
        )
        .into())
    }

    /// Returns whether it has defined the role. A cluster that has ever had a role or a second invitation gets none.
    pub(super) async fn define_default_role(&self) -> Result<bool> {
        let status = &self.status;
        if !status.role_stamps.is_empty() || status.invitations.len() + status.revoked.len() > 1 {
            return Ok(false);
        }

        let admin =
            Admin { agent: self.agent.clone(), key: read_key_file(ADMIN_KEY_FILE)?, status: status.clone() };
        let role = Role::new(DEFAULT_ROLE).with(Right::Service, "*");
        let record = admin.key.define_role(&role, status.next_role_stamp).map_err(failed("Error"))?;
        admin.publish(&record, Some(0), false).await?;
        Ok(true)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let alive = self.status.members().filter(|member| member.is_alive()).count() as u64;
        write!(
            f,
            "{} is up at {}, in a cluster with {}.",
            self.status.node,
            self.address,
            counted(alive, "live member")
        )
    }
}
