//! Lists the checks and drains of members and of their services.

use serfdom::Name;
use serfdom::proto::serf::Readiness;
use serfdom_client::remote::health::{CompleteProblems, MemberHealth, Problems};
use serfdom_config::tokens::Need;

use super::entrance::{Caller, Execute};
use super::error::Outcome;
use crate::operations::access::Access;

impl Execute for MemberHealth {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, name: Self::Request) -> Outcome<Self::Response> {
        let name = name.map(Name::from);
        if name.as_ref().is_some_and(|name| name != caller.core.name()) {
            caller.core.catalog().require(Readiness::HasMemberStates).await?;
        }
        Ok(caller.core.health_of(name, caller.errors)?)
    }
}

impl Execute for CompleteProblems {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        caller.core.catalog().require(Readiness::HasMemberStates).await?;
        Problems::execute(caller, ()).await
    }
}

impl Execute for Problems {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.health_problems(caller.errors).await?)
    }
}
