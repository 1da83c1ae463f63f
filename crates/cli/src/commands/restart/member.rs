//! Restarts one agent, and waits until its new run is ready.

use std::time::Duration;

use serfdom_client::Client;
use serfdom_client::remote::Refusal;
use serfdom_client::remote::maintenance::{AgentStatus, ErrorKind, MaintenanceError, restart, status};
use serfdom_client::remote::wire::{RESTART_TIMEOUT, STATUS_TIMEOUT};
use tokio::time::{Instant, sleep, timeout};

use super::Options;
use super::report::Outcome;
use crate::connect::dial;
use crate::maintenance::request;
use crate::output::progress;

/// `systemctl restart` sends SIGALRM, which such an agent does not handle.
pub(in crate::commands) const OLD_AGENT_REMEDY: &str =
    "stop and start it once, as in `systemctl stop serf` and then `systemctl start serf`";
/// The command's token was valid before the restart.
const TOKEN_CHANGED: &str = "the new agent runs, but its 'rpc_auth' has changed, so this command cannot see whether it is \
    ready; run `serf status` with the token that is valid now";
/// Time between two requests for the status.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A shorter wait prints no progress.
const QUIET_TIME: Duration = Duration::from_secs(1);

pub(super) struct Restart<'a> {
    options: &'a Options<'a>,
    /// `None` for the local agent.
    member: Option<&'a str>,
    /// A connection of its own: the agent executes the calls of one connection in turn. `None` after an error.
    agent: Option<Client>,
    /// Whether the agent has confirmed the request.
    is_accepted: bool,
    /// What the command waits for.
    obstacle: String,
}

impl<'a> Restart<'a> {
    pub(super) fn new(options: &'a Options<'a>, member: Option<&'a str>, agent: Option<Client>) -> Self {
        Self { options, member, agent, is_accepted: false, obstacle: "the agent does not respond".to_owned() }
    }

    pub(super) async fn run(mut self) -> Outcome {
        let limit = self.options.timeout;

        let before = match self.wait_for_status().await {
            Ok(status) => status,
            Err(error) => return Outcome::of_error(error),
        };
        if let Err(outcome) = self.request_restart(&before).await {
            return outcome;
        }

        match timeout(limit.to_std(), self.wait_for_new_run(&before)).await {
            Ok(outcome) => outcome,
            Err(_) => Outcome::Failed(format!("not ready after {limit}: {}", self.obstacle)),
        }
    }

    /// Requests the status until the agent responds, for up to `-timeout`.
    pub(super) async fn wait_for_status(&mut self) -> Result<AgentStatus, MaintenanceError> {
        let limit = self.options.timeout;
        if let Ok(result) = timeout(limit.to_std(), self.first_status()).await {
            return result;
        }

        let message = format!("not reached within {limit}: {}", self.obstacle);
        Err(MaintenanceError::new(ErrorKind::Unanswered, message))
    }

    async fn first_status(&mut self) -> Result<AgentStatus, MaintenanceError> {
        loop {
            match self.request_status().await {
                Err(error) if error.kind == ErrorKind::Unanswered => self.obstacle = error.message,
                result => return result,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// A lost response is no error: the restart itself can cut it.
    async fn request_restart(&mut self, before: &AgentStatus) -> Result<(), Outcome> {
        let Err(error) = self.send_restart(before.run_id).await else {
            self.is_accepted = true;
            return Ok(());
        };

        match error.kind {
            ErrorKind::Unanswered | ErrorKind::Gone => {
                self.obstacle = error.message;
                Ok(())
            }
            _ => Err(Outcome::of_error(error)),
        }
    }

    async fn wait_for_new_run(&mut self, before: &AgentStatus) -> Outcome {
        // The agent waits for its handlers before it restarts.
        let is_in_handler = self.member.is_none() && std::env::var_os("SERF_EVENT").is_some();
        let start = Instant::now();
        let mut shown = String::new();

        loop {
            if is_in_handler && self.is_accepted {
                return Outcome::Accepted { old: before.version.clone() };
            }
            if let Some(outcome) = self.poll(before).await {
                return outcome;
            }

            if start.elapsed() >= QUIET_TIME && shown != self.obstacle {
                shown.clone_from(&self.obstacle);
                progress(&format!("waiting for {}: {shown}", self.member.unwrap_or("this node")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Requests the status once. `None` if the wait goes on.
    async fn poll(&mut self, before: &AgentStatus) -> Option<Outcome> {
        let now = match self.request_status().await {
            Ok(status) => status,
            Err(error) if Refusal::of(&error.message) == Some(Refusal::BadToken) => {
                return Some(Outcome::Failed(TOKEN_CHANGED.to_owned()));
            }
            Err(error) => {
                self.obstacle = error.message;
                return None;
            }
        };

        if now.run_id == before.run_id {
            if now.is_restarting {
                self.obstacle = "the old agent still runs; it may wait for its event handlers".to_owned();
                return None;
            }
            if !self.is_accepted {
                return self.request_restart(before).await.err();
            }

            // The agent sets `is_restarting` before it accepts, and this status was requested after that.
            let cause = now.not_ready.as_deref().unwrap_or("see its log");
            return Some(Outcome::Failed(format!("the old agent has given up the restart: {cause}")));
        }

        if let Some(failure) = now.restart_failure {
            return Some(Outcome::Failed(format!("version {} runs again: {failure}", now.version)));
        }
        match now.not_ready {
            Some(reason) if before.not_ready.as_ref() != Some(&reason) => {
                self.obstacle = reason;
                None
            }
            not_ready => Some(Outcome::Restarted {
                old: before.version.clone(),
                new: now.version,
                run_id: now.run_id,
                not_ready,
            }),
        }
    }

    async fn request_status(&mut self) -> Result<AgentStatus, MaintenanceError> {
        let agent = self.take_connection().await?;
        let now = request(status(&agent, self.member), STATUS_TIMEOUT, OLD_AGENT_REMEDY).await?;

        self.agent = Some(agent);
        Ok(now)
    }

    async fn send_restart(&mut self, run_id: u64) -> Result<(), MaintenanceError> {
        let agent = self.take_connection().await?;
        request(restart(&agent, self.member, run_id), RESTART_TIMEOUT, OLD_AGENT_REMEDY).await?;

        self.agent = Some(agent);
        Ok(())
    }

    async fn take_connection(&mut self) -> Result<Client, MaintenanceError> {
        if let Some(agent) = self.agent.take() {
            return Ok(agent);
        }

        match dial(self.options.flags).await {
            Ok(Ok(agent)) => Ok(agent),
            Ok(Err(error)) => Err(MaintenanceError::new(
                ErrorKind::Unanswered,
                format!("the agent is not reached: {error}"),
            )),
            // The first connection has read the token already.
            Err(_) => Err(MaintenanceError::new(ErrorKind::Rejected, "the token cannot be read")),
        }
    }
}
