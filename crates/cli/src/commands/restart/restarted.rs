//! The members that `serf restart -cluster` has restarted. A new program may fail only after it has been ready.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use serfdom_client::Client;
use serfdom_client::message::{MembersFilteredRequest, Status};

use super::Options;
use super::member::Restart;
use crate::catalog::list_members;
use crate::command::Result;

/// The run with which the restart of a member has ended.
pub(super) struct NewRun {
    pub(super) member: String,
    pub(super) run_id: u64,
    /// The reason that the command has accepted, if the run was not ready.
    pub(super) not_ready: Option<String>,
}

#[derive(Default)]
pub(super) struct RestartedMembers {
    names: BTreeSet<String>,
    /// The runs of the last batch that has restarted a member.
    latest: Vec<NewRun>,
}

impl RestartedMembers {
    pub(super) fn add_batch(&mut self, runs: Vec<NewRun>) {
        if !runs.is_empty() {
            self.names.extend(runs.iter().map(|run| run.member.clone()));
            self.latest = runs;
        }
    }

    /// Fails unless all members are alive, and those of the last batch are still ready. The error is not escaped.
    ///
    /// Only the last batch receives a call, so the number of calls stays linear in the number of members.
    pub(super) async fn check(&self, agent: &Client, options: &Options<'_>) -> Result {
        if self.names.is_empty() {
            return Ok(());
        }
        self.require_alive(agent).await?;

        join_all(self.latest.iter().map(|run| run.require_ready(options))).await.into_iter().collect()
    }

    async fn require_alive(&self, agent: &Client) -> Result {
        let members = list_members(agent, MembersFilteredRequest::default()).await;
        let members = members.map_err(|error| format!("the member list is not available: {error}"))?;

        let alive = members.iter().filter(|member| member.status() == Status::Alive);
        let alive: BTreeSet<String> = alive.map(|member| member.name.to_string()).collect();
        match self.names.difference(&alive).next() {
            Some(name) => Err(format!("'{name}' is no longer alive after its restart").into()),
            None => Ok(()),
        }
    }
}

impl NewRun {
    async fn require_ready(&self, options: &Options<'_>) -> Result {
        let name = self.member.as_str();
        let now = Restart::new(options, Some(name), None).wait_for_status().await;
        let now = now.map_err(|error| format!("'{name}' no longer responds after its restart: {error}"))?;

        // A service manager starts a program again that has crashed.
        if now.run_id != self.run_id {
            return Err(format!("'{name}' has started once more after its restart").into());
        }
        match &now.not_ready {
            Some(reason) if now.not_ready != self.not_ready => {
                Err(format!("'{name}' is no longer ready after its restart: {reason}").into())
            }
            _ => Ok(()),
        }
    }
}
