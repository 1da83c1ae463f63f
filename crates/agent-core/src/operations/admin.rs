//! Rotates the gossip key, and manages invitations and roles.

use serde_json::json;
use serfdom_client::remote::keys::{RotateKey, WaitForRotation};
use serfdom_client::remote::trust::{
    AddRecord, Administer, ClusterAccess, MembersWithUnsignedValues, Publication, Request, TrustStatus,
};
use serfdom_config::tokens::Need;

use super::entrance::{Caller, Execute};
use super::error::{Failure, Outcome};
use crate::operations::access::Access;

impl Execute for RotateKey {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, options: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.rotations().start(options)?)
    }
}

impl Execute for WaitForRotation {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, last: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.rotations().wait(last.id, last.steps).await?)
    }
}

impl Execute for TrustStatus {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::LocalGuest)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.trust_status().await)
    }
}

impl Execute for ClusterAccess {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.cluster_access())
    }
}

impl Execute for MembersWithUnsignedValues {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.members_with_unsigned_values().await)
    }
}

impl Execute for AddRecord {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, record: Self::Request) -> Outcome<Self::Response> {
        // A client of version 0.2 has no way to pass -force on.
        Ok(caller.core.add_record(&Publication::new(record, None, true)).await?)
    }
}

impl Execute for Administer {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        let core = &caller.core;
        Ok(match request {
            Request::Publish(publication) => json!(core.add_record(&publication).await?),
            Request::PlanCollection => json!(core.plan_collection()?),
            Request::CurrentFloor => json!(core.current_floor()),
            Request::PlanForgetting(until) => json!(core.plan_forgetting(until)?),
            Request::Confirm(members) => json!(core.await_records(members).await),
            Request::Export => json!(core.export_records().await?),
            Request::Import(records) => json!(core.import_records(&records).await?),
            Request::Adopt { member, is_dry_run } => json!(core.adopt(member, is_dry_run).await?),
            _ => return Err(Failure::UnknownRequest),
        })
    }
}
