//! Controls the agent and its membership. No token has these rights.

use serfdom::Name;
use serfdom_client::message::DoctorResponse;
use serfdom_client::operations;
pub use serfdom_client::remote::reload::Reload;
use serfdom_config::tokens::Need;
use serfdom_discovery::local::replies::Changed;
use serfdom_discovery::local::state::TagChange;
use serfdom_support::logging::{Watch, parse_level};

use super::entrance::{Caller, Execute};
use super::error::{Failure, Outcome};
use crate::core::Removal;
use crate::core::keys::{KeyCommand, KeyOutcome};
use crate::history::CheckErrors;
use crate::operations::access::Access;

operations! {
    /// The flag says whether earlier events are replayed. Returns the number of nodes that have answered.
    pub Join((Vec<String>, bool)) -> usize;
    pub Leave(()) -> ();
    pub ForceLeave((Name, Removal)) -> ();
    pub ChangeTags(TagChange) -> Changed;
    pub ManageKeys(KeyCommand) -> KeyOutcome;
    /// Examines this address, or the members if it is empty.
    pub Diagnose(String) -> DoctorResponse;
    /// From the level with this name up.
    pub WatchLog(String) -> Watch;
    /// Renders the template of the configuration that has this name.
    pub RenderTemplate(String) -> String;
}

impl Execute for Join {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Guest)?)
    }

    async fn execute(caller: Caller, (addresses, replay): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.join(&addresses, replay).await?)
    }
}

impl Execute for Leave {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Guest)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        caller.core.check_successor().await?;
        log::info!(target: "agent.ipc", "Graceful leave triggered");
        let left = caller.core.hand_over_and_leave().await;
        Ok(left.inspect_err(|error| log::error!(target: "agent.ipc", "leave failed: {error}"))?)
    }
}

impl Execute for ForceLeave {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Guest)?)
    }

    async fn execute(caller: Caller, (member, removal): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.force_leave(member, removal).await?)
    }
}

impl Execute for ChangeTags {
    fn authorize(access: &Access, change: &Self::Request) -> Outcome<()> {
        Ok(access.require_tags(change)?)
    }

    async fn execute(caller: Caller, change: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.local().request_tags(change).await?)
    }
}

impl Execute for ManageKeys {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, command: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.manage_keys(command).await?)
    }
}

impl Execute for Diagnose {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::LocalGuest)?)
    }

    async fn execute(caller: Caller, address: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.diagnose(address).await?)
    }
}

impl Execute for WatchLog {
    fn authorize(access: &Access, level: &Self::Request) -> Outcome<()> {
        access.require(Need::Guest)?;
        level_of(level).map(drop)
    }

    async fn execute(caller: Caller, level: Self::Request) -> Outcome<Self::Response> {
        let lines = caller.core.watch_log(level_of(&level)?)?;
        Ok(match caller.errors {
            CheckErrors::Included => lines,
            CheckErrors::Announced | CheckErrors::Omitted => lines.without_private_lines(),
        })
    }
}

impl Execute for Reload {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, process: Self::Request) -> Outcome<Self::Response> {
        if process.is_some_and(|id| id != std::process::id()) {
            return Ok(None);
        }
        Ok(Some(caller.core.reloads().request().await?))
    }
}

/// A template can have any value, and secrets in its text.
impl Execute for RenderTemplate {
    fn authorize(access: &Access, name: &Self::Request) -> Outcome<()> {
        let need = if access.core().template_uses_values(name) { Need::LocalGuest } else { Need::Guest };
        Ok(access.require(need)?)
    }

    async fn execute(caller: Caller, name: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.render(&name).await?)
    }
}

fn level_of(name: &str) -> Outcome<log::Level> {
    parse_level(name).map_err(|_| Failure::UnknownLogLevel(name.to_uppercase()))
}
