//! The member that runs a job of `serf once`: the conditions `one_of` and `majority`, with a name in place of an event.

use std::time::Duration;

use serfdom_client::remote::wire::{JobChoice, JobRequest};
use serfdom_config::handlers::choose;
use serfdom_discovery::catalog::AWAITS_JOIN;
use serfdom_discovery::selector::Selector;
use tokio::time::sleep;

use super::Core;
use super::queries::majority::{NoMajority, confirm_majority};

/// The time between two choices for tokens. A choice can ping the whole cluster, and needs no right to send queries.
const TOKEN_INTERVAL: Duration = Duration::from_millis(200);

/// Why a job may run on no member.
#[derive(Debug, thiserror::Error)]
pub enum NoChoice {
    #[error("{AWAITS_JOIN}; run `serf doctor`")]
    AwaitsJoin,
    #[error(
        "no available member matches '{0}' and is an agent of Serfdom; `serf members -detailed` shows tags, versions, \
         drains and failing checks"
    )]
    NoCandidate(Selector),
    #[error("the chosen member '{0}' does not answer; find out whether it has run the job")]
    Unreachable(String),
    #[error(
        "this member was chosen, but cannot reach a majority: {0}; `serf status` names the missing members"
    )]
    NoMajority(#[from] NoMajority),
}

impl Core {
    /// The choice depends on no clock, so members that ask at different times agree.
    pub(crate) async fn choose_for_job(
        &self,
        job: JobRequest,
        token: Option<&str>,
    ) -> Result<JobChoice, NoChoice> {
        if token.is_some() {
            let _turn = self.job_turn.lock().await;
            sleep(TOKEN_INTERVAL).await;
        }

        self.catalog().settled().await;
        let catalog = self.catalog().listed();
        if !catalog.knowledge().members.is_whole() {
            return Err(NoChoice::AwaitsJoin);
        }

        let selector = Selector(job.tags);
        let candidates = catalog.job_candidates(&selector);
        let Some(member) = choose(&candidates, job.name.as_bytes()).map(str::to_owned) else {
            return Err(NoChoice::NoCandidate(selector));
        };

        // Only the chosen member pings, or a job would cost one ack for each pair of members.
        let is_local = member == catalog.local_name();
        if is_local {
            confirm_majority(self.node().clone(), catalog, job.majority).await?;
        } else if catalog.nodes().any(|node| node.name == member && node.outage.is_some()) {
            return Err(NoChoice::Unreachable(member));
        }
        Ok(JobChoice { member, is_local })
    }
}
