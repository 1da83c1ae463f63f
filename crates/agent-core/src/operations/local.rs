//! Changes the services and checks of this node.

use serfdom_client::operations;
use serfdom_client::remote::services::{
    Applied, Deregister, DrainService, ForgetService, Register, ReportService,
};
use serfdom_client::remote::wire::Drain;
use serfdom_config::consul::check::ConsulCheck;
use serfdom_config::consul::definition::ConsulService;
use serfdom_config::service::Written;
use serfdom_config::tokens::{Need, Right};
use serfdom_discovery::check;
use serfdom_discovery::check::service::Origin;
use serfdom_discovery::definition::{Definition, InvalidDefinition, Json, NODE_ID, Source};
use serfdom_discovery::local::services::Services;

use super::entrance::{Caller, Execute};
use super::error::Outcome;
use crate::history::ServiceAction;
use crate::operations::access::Access;

operations! {
    /// The flag says whether the earlier checks of the service are removed.
    pub RegisterConsulService((ConsulService, bool)) -> ();
    /// For the service with this ID, or else for the node.
    pub AddCheck((Option<String>, ConsulCheck)) -> ();
    pub RemoveCheck(String) -> ();
    pub ReportCheck((String, check::Outcome)) -> ();
    /// An empty reason leaves that of a drain as it is.
    pub DrainWithReason((Drain, String)) -> ();
}

impl Execute for Register {
    fn authorize(access: &Access, service: &Self::Request) -> Outcome<()> {
        Ok(access.require_registration(service.effective_id(), &service.name)?)
    }

    async fn execute(caller: Caller, service: Self::Request) -> Outcome<Self::Response> {
        let registered = caller.local().register(service).await?;
        let warnings = [registered.warning, caller.core.loopback_warning(&registered.id).await];
        let warning = warnings.into_iter().flatten().reduce(|first, second| format!("{first}. {second}"));
        Ok(applied(registered.id, warning))
    }
}

impl Execute for RegisterConsulService {
    fn authorize(access: &Access, (service, _): &Self::Request) -> Outcome<()> {
        for check in &service.checks {
            access.require_check_id(&service.id, &check.id)?;
        }
        Ok(access.require_registration(&service.id, &service.name)?)
    }

    async fn execute(caller: Caller, (service, replaces): Self::Request) -> Outcome<Self::Response> {
        let with_earlier_checks = move |services: &Services| {
            let mut service = service.clone();
            if !replaces
                && let Ok(Definition { source: Source::Consul(earlier), .. }) =
                    services.registered(&service.id)
            {
                service.keep_checks_of(&earlier.decode().map_err(InvalidDefinition::from)?);
            }
            Ok(Written::Consul(service).define(Origin::Client)?)
        };
        caller.local().define(with_earlier_checks).await?;
        Ok(())
    }
}

impl Execute for Deregister {
    fn authorize(access: &Access, id: &Self::Request) -> Outcome<()> {
        Ok(access.require_service_change(ServiceAction::Deregister, id)?)
    }

    async fn execute(caller: Caller, id: Self::Request) -> Outcome<Self::Response> {
        let warning = caller.local().deregister(&id).await?;
        Ok(applied(id, warning))
    }
}

impl Execute for ForgetService {
    fn authorize(access: &Access, name: &Self::Request) -> Outcome<()> {
        access.require(Need::Name(Right::Service, name))?;
        access.log_write("forget-service", name, 1);
        Ok(())
    }

    async fn execute(caller: Caller, name: Self::Request) -> Outcome<Self::Response> {
        caller.core.forget_service(&name);
        Ok(())
    }
}

impl Execute for AddCheck {
    fn authorize(access: &Access, (service, check): &Self::Request) -> Outcome<()> {
        let Some(service) = service else { return Ok(access.require(Need::RpcAuth)?) };
        access.require_check_id(service, &check.id)?;
        Ok(access.require_service_change(ServiceAction::Register, service)?)
    }

    async fn execute(caller: Caller, (service, check): Self::Request) -> Outcome<Self::Response> {
        let with_check = move |services: &Services| {
            services.with_check(service.as_deref().unwrap_or(NODE_ID), &check.id, &Json::of(&check))
        };
        caller.local().define(with_check).await?;
        Ok(())
    }
}

impl Execute for RemoveCheck {
    fn authorize(access: &Access, id: &Self::Request) -> Outcome<()> {
        access.require_check(id)?;
        access.log_write("deregister-check", id, 1);
        Ok(())
    }

    async fn execute(caller: Caller, id: Self::Request) -> Outcome<Self::Response> {
        caller.local().define(move |services| services.without_check(&id)).await?;
        Ok(())
    }
}

impl Execute for ReportService {
    fn authorize(access: &Access, report: &Self::Request) -> Outcome<()> {
        Ok(access.require_service(&report.id)?)
    }

    async fn execute(caller: Caller, report: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.local().report(&report.id, report.check.as_deref(), report.result).await?)
    }
}

impl Execute for ReportCheck {
    fn authorize(access: &Access, (id, _): &Self::Request) -> Outcome<()> {
        Ok(access.require_check(id)?)
    }

    async fn execute(caller: Caller, (id, outcome): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.local().report_check(&id, outcome).await?)
    }
}

impl Execute for DrainService {
    fn authorize(access: &Access, drain: &Self::Request) -> Outcome<()> {
        Ok(access.require_service_drain(&drain.id, drain.drained)?)
    }

    async fn execute(caller: Caller, drain: Self::Request) -> Outcome<Self::Response> {
        let warning = caller.local().set_drained(&drain.id, drain.drained).await?;
        Ok(applied(drain.id, warning))
    }
}

impl Execute for DrainWithReason {
    fn authorize(access: &Access, (drain, _): &Self::Request) -> Outcome<()> {
        DrainService::authorize(access, drain)
    }

    async fn execute(caller: Caller, (drain, reason): Self::Request) -> Outcome<Self::Response> {
        caller.local().set_drain(&drain.id, drain.drained, &reason).await?;
        Ok(())
    }
}

fn applied(id: String, warning: Option<String>) -> Applied {
    let mut applied = Applied::default();
    applied.id = id;
    applied.warning = warning;
    applied
}
