//! Follows the handlers of a query and the return of members to service, and chooses the member for a job.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::proto::serf::Failure;
use serfdom::{Name, RequestError};
use serfdom_client::remote::Call;
use serfdom_client::remote::queries::{
    ChooseForJob, ListAvailability, MemberError, QueryProgress, TestMember, WatchQuery,
};
use serfdom_client::remote::wire::MemberCall;
use serfdom_config::tokens::{Need, Right};

use super::entrance::{Caller, Execute};
use super::error::Outcome;
use crate::core::peers::PeerError;
use crate::core::{Core, peers};
use crate::model::availability::availability_of;
use crate::operations::access::Access;

impl Execute for WatchQuery {
    fn authorize(access: &Access, call: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Name(Right::Query, &call.body.name))?)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(relay(&caller.core, Self::NAME, call).await)
    }
}

/// It needs the ID of a watch, which only its client has. Members on 0.1.0 issue guessable IDs.
impl Execute for QueryProgress {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyPattern(Right::Query))?)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(relay(&caller.core, Self::NAME, call).await)
    }
}

/// A deploy needs this, so any right for queries or deploys can run the checks of any member.
impl Execute for TestMember {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        if access.token().is_some_and(|token| token.may_deploy()) {
            return Ok(());
        }
        Ok(access.require(Need::AnyPattern(Right::Query))?)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(relay(&caller.core, Self::NAME, call).await)
    }
}

impl Execute for ListAvailability {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, members: Self::Request) -> Outcome<Self::Response> {
        let members: BTreeSet<String> = members.into_iter().collect();
        let catalog = caller.core.catalog().settled().await;
        let nodes = catalog.nodes().filter(|node| members.contains(&node.name));
        Ok(nodes.map(|node| (node.name.clone(), availability_of(node))).collect())
    }
}

impl Execute for ChooseForJob {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, job: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.choose_for_job(job, caller.token()).await?)
    }
}

/// Passes a call to its member.
pub(super) async fn relay<R: DeserializeOwned>(
    core: &Core,
    name: &str,
    request: MemberCall<impl Serialize>,
) -> Result<R, MemberError> {
    let member = Name::from(request.member.as_str());
    // A program with the library would take the call for a request of its own.
    let is_other = member != *core.name();
    if is_other && core.node().member(member.clone()).is_some_and(|listed| !listed.accepts_calls()) {
        return Err(MemberError::Unsupported);
    }

    peers::call(core.node(), &member, name, &request.body, request.timeout).await.map_err(member_error)
}

fn member_error(error: PeerError) -> MemberError {
    match &error {
        PeerError::Node(serfdom::Error::Failed(Failure::Request(cause))) => match cause {
            RequestError::Unsupported(_) => MemberError::Unsupported,
            RequestError::NoMember(_) => MemberError::Gone,
            _ => MemberError::Unanswered(cause.to_string()),
        },
        _ => MemberError::Unanswered(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A rolling query skips the test of a member that is `Unsupported`.
    #[test]
    fn rejected_or_malformed_call_is_unanswered() {
        let rejected = RequestError::Rejected("the checks have not ended in time".into());
        let rejected = PeerError::Node(serfdom::Error::Failed(Failure::Request(rejected)));

        for error in [rejected, PeerError::Malformed("no JSON".into())] {
            assert!(matches!(member_error(error), MemberError::Unanswered(_)));
        }
    }
}
