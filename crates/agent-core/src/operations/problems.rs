//! Lists the problems of the cluster, and receives those of `serf containers`.

use serfdom::proto::serf::Readiness;
use serfdom_client::operations;
use serfdom_client::remote::problems::{ListProblems, Problem, ReportContainers};
use serfdom_config::tokens::{Need, Right};

use super::access::Access;
use super::entrance::{Caller, Execute};
use super::error::Outcome;
use crate::history::CheckErrors;

operations! {
    /// Like [`ListProblems`], without any text that may be secret. The flag adds the errors that checks announce.
    pub ListPublicProblems(bool) -> Vec<Problem>;
}

impl Execute for ListProblems {
    fn authorize(access: &Access, (): &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        caller.core.catalog().wait_for(Readiness::HasState).await;
        Ok(caller.core.problems(caller.errors).await?)
    }
}

impl Execute for ListPublicProblems {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(mut caller: Caller, has_errors: Self::Request) -> Outcome<Self::Response> {
        caller.errors = if has_errors { CheckErrors::Announced } else { CheckErrors::Omitted };
        ListProblems::execute(caller, ()).await
    }
}

impl Execute for ReportContainers {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyPattern(Right::Service))?)
    }

    async fn execute(caller: Caller, report: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.report_containers(caller.token().map(str::to_owned), &report))
    }
}
