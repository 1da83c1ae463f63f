//! The calls for the results of a query's handlers, and for the availability of members.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::proto::serf::Failure;
use serfdom::proto::trees::CollectTree;
use serfdom::{Name, RequestError};
use serfdom_client::remote::queries::{Availability, MemberError, Progress, Watch};
use serfdom_client::remote::wire::{MemberCall, name};

use super::call::QueryCall;
use crate::api::call::encode;
use crate::core::Core;
use crate::core::peers::{self, PeerError};
use crate::model::availability::availability_of;

/// Returns the result in JSON. The error of a member is part of it.
pub(in crate::api::rpc) async fn execute(core: &Core, call: QueryCall) -> Vec<u8> {
    match call {
        QueryCall::Watch(request) => encode(&relay::<Watch>(core, name::QUERIES_WATCH, request).await),
        QueryCall::Progress(request) => {
            encode(&relay::<Progress>(core, name::QUERIES_PROGRESS, request).await)
        }
        QueryCall::Test(request) => encode(&relay::<Availability>(core, name::QUERIES_TEST, request).await),
        QueryCall::Availability(members) => {
            let catalog = core.catalog().settled().await;
            let nodes = catalog.nodes().filter(|node| members.contains(&node.name));
            encode(&nodes.map(|node| (&node.name, availability_of(node))).collect_tree::<BTreeMap<_, _>>())
        }
    }
}

/// Passes a call to its member.
async fn relay<R: DeserializeOwned>(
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
