//! Inspects, restarts, drains and weights any member.

use serfdom_client::remote::maintenance::{
    DrainMember, MemberStatus, MemberVersions, RestartMember, SetWeight,
};
use serfdom_client::remote::reload::ReloadMember;
use serfdom_config::tokens::Need;

use super::entrance::{Caller, Execute};
use super::error::Outcome;
use crate::operations::access::{Access, drain_action};

impl Execute for MemberStatus {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.member_status(call.member.as_deref()).await)
    }
}

impl Execute for MemberVersions {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.member_versions())
    }
}

impl Execute for RestartMember {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.restart_member(call.member.as_deref(), &call.body).await)
    }
}

impl Execute for ReloadMember {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.reload_member(call.member.as_deref()).await)
    }
}

impl Execute for DrainMember {
    fn authorize(access: &Access, call: &Self::Request) -> Outcome<()> {
        match &call.body.service {
            Some(id) if access.is_local(call.member.as_deref()) => {
                Ok(access.require_service_drain(id, call.body.drained)?)
            }
            _ => Ok(access.require_member_drain(drain_action(call.body.drained), call.member.as_deref())?),
        }
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.drain_member(&caller.local(), call.member.as_deref(), &call.body).await)
    }
}

impl Execute for SetWeight {
    fn authorize(access: &Access, call: &Self::Request) -> Outcome<()> {
        if !access.is_local(call.member.as_deref()) {
            return Ok(access.require_member_drain("set-weight", call.member.as_deref())?);
        }

        access.require_own_traffic(&call.body.service)?;
        access.log_write("set-weight", &call.body.service, 1);
        Ok(())
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(caller
            .core
            .set_member_weight(&caller.local(), call.member.as_deref(), &call.body, caller.token())
            .await)
    }
}
