//! The steps of `serf deploy`, and the minimum of a service.

use std::path::Path;
use std::time::Duration;

use serfdom::StateError;
use serfdom::proto::serf::Readiness;
use serfdom::trust::Right;
use serfdom_client::remote::Call;
use serfdom_client::remote::deploys::{
    BeginDeploy, CheckDeploy, FinishDeploy, GetPlan, Install, ListDeploy, QueryOutcome, RecordOutcome,
    Reinstall, Reject, ServiceRelease, SetMinimum,
};
use serfdom_client::remote::services::Selection;
use serfdom_client::remote::values::{Change, Durability, Value};
use serfdom_config::tokens::{self, Need, Refusal};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::deploy::{Intent, Plan, check_version, minimum_key, release_key};
use serfdom_discovery::history::action::Action;
use tokio::task::spawn_blocking;

use super::access::Access;
use super::entrance::{Caller, Execute};
use super::error::Outcome;
use super::queries::relay;
use super::services::read;
use crate::core::Core;
use crate::core::local::deploy_reserve;
use crate::core::local::deploys::{down_times, intents_of, plans_of};
use crate::core::values::error::ValueError;
use crate::model::selection::{Errors, require_known, selected_instances};

/// A deploy must work on the last machine too, so its writes need no second disk.
const ONE_COPY: Durability = Durability::Copies(1);
/// The longest wait for a second copy of a version. A cluster of one gets none.
const COPY_WAIT: Duration = Duration::from_secs(3);

/// The members would refuse what this node's role doesn't allow, but would also report it as an alarm.
fn require_deploy(access: &Access, service: &str) -> Outcome<()> {
    match access.token() {
        Some(token) => {
            token.check_deploy(service).inspect_err(|refusal| access.core().tokens().refusals.log(refusal))?
        }
        None => access.require(Need::RpcAuth)?,
    }
    if let Some(role) = access.core().own_role() {
        role.require(Right::Deploy, service.as_bytes()).map_err(Refusal::Role)?;
    }
    Ok(())
}

async fn plan_of(core: &Core, service: &str) -> Outcome<Plan> {
    core.node().wait_for_readiness(Readiness::HasState).await;
    let mut plans = plans_of(core.node()).map_err(|error| ValueError::of(core.node(), error))?;
    Ok(plans.remove(&service.to_ascii_lowercase()).unwrap_or_default())
}

fn intent_of(core: &Core, service: &str) -> Outcome<Option<Intent>> {
    let mut intents = intents_of(core.node()).map_err(|error| ValueError::of(core.node(), error))?;
    Ok(intents.remove(&service.to_ascii_lowercase()))
}

/// This agent may run on a machine that only exists for one deploy.
async fn await_copy(core: &Core) {
    let _ = core.node().values().with_copies(2).with_timeout(COPY_WAIT).flush().await;
}

async fn put(caller: &Caller, key: String, bytes: Vec<u8>) -> Outcome<()> {
    let change = Change::Put(Value::new(key, bytes).map_err(ValueError::State)?);
    let write = || caller.core.values().write(&change, ONE_COPY, caller.token());

    match write().await {
        Err(ValueError::State(StateError::Storage(_)))
            if on_data_dir(&caller.core, deploy_reserve::release).await =>
        {
            write().await?
        }
        result => result?,
    };
    Ok(())
}

async fn on_data_dir<T: Default + Send + 'static>(core: &Core, work: fn(&Path) -> T) -> T {
    let Some(directory) = core.data_dir.clone() else { return T::default() };
    spawn_blocking(move || work(&directory)).await.unwrap_or_default()
}

impl Execute for GetPlan {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, service: Self::Request) -> Outcome<Self::Response> {
        plan_of(&caller.core, &service).await
    }
}

impl Execute for ListDeploy {
    fn authorize(access: &Access, service: &Self::Request) -> Outcome<()> {
        GetPlan::authorize(access, service)
    }

    async fn execute(caller: Caller, service: Self::Request) -> Outcome<Self::Response> {
        let core = &caller.core;
        let (plan, intent) = (plan_of(core, &service).await?, intent_of(core, &service)?);
        let down_times = down_times(core.node());

        let selection = Selection::new(Some(service.clone()), Vec::new());
        let list = move |selection: &Selection, catalog: &Catalog| {
            // Without a version, a name that no member has is probably a typo.
            if plan.release.is_none() {
                require_known(selection, catalog)?;
            }
            let listing =
                catalog.deploy_listing(&service, plan, intent, |name| down_times.get(name).copied());
            Ok((listing, selected_instances(selection, catalog, Errors::Included)))
        };
        read(core, selection, list).await
    }
}

impl Execute for CheckDeploy {
    fn authorize(access: &Access, service: &Self::Request) -> Outcome<()> {
        require_deploy(access, service)
    }

    async fn execute(_: Caller, _: Self::Request) -> Outcome<Self::Response> {
        Ok(())
    }
}

impl Execute for BeginDeploy {
    fn authorize(access: &Access, (service, _): &Self::Request) -> Outcome<()> {
        require_deploy(access, service)?;
        access.log_write("begin-deploy", service, 1);
        Ok(())
    }

    async fn execute(caller: Caller, (service, intent): Self::Request) -> Outcome<Self::Response> {
        // Readers ignore an invalid value, so the service would lose its version.
        check_version(&intent.release.version)?;
        let plan = plan_of(&caller.core, &service).await?;
        let stored = intent_of(&caller.core, &service)?;
        let writes = match intent.writes(&service, &plan, stored.as_ref()) {
            Ok(writes) => writes,
            Err(later) => return Ok(Some(later.version.clone())),
        };
        for (key, value) in writes {
            put(&caller, key, value).await?;
        }

        let version = &intent.release.version;
        log::info!(target: "agent", "started a deploy: service={service:?} version={version:?}");
        let action = Action::new(&caller.core.name().to_string(), format!("started a {}", intent.name()));
        let token = caller.token().map(str::to_owned);
        caller.core.record_deploy_action(Action { service: Some(service), token, ..action });

        on_data_dir(&caller.core, deploy_reserve::keep).await;
        await_copy(&caller.core).await;
        Ok(None)
    }
}

impl Execute for Install {
    fn authorize(access: &Access, call: &Self::Request) -> Outcome<()> {
        require_deploy(access, &call.body.service)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(relay(&caller.core, Self::NAME, call).await)
    }
}

impl Execute for Reinstall {
    fn authorize(access: &Access, call: &Self::Request) -> Outcome<()> {
        Install::authorize(access, call)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(relay(&caller.core, Self::NAME, call).await)
    }
}

impl Execute for Reject {
    fn authorize(access: &Access, call: &Self::Request) -> Outcome<()> {
        require_deploy(access, &call.body.0.service)
    }

    async fn execute(caller: Caller, call: Self::Request) -> Outcome<Self::Response> {
        Ok(relay(&caller.core, Self::NAME, call).await)
    }
}

impl Execute for FinishDeploy {
    fn authorize(access: &Access, (request, _): &Self::Request) -> Outcome<()> {
        require_deploy(access, &request.service)?;
        access.log_write("deploy", &request.service, 1);
        Ok(())
    }

    async fn execute(
        caller: Caller,
        (ServiceRelease { service, release }, is_forced): Self::Request,
    ) -> Outcome<Self::Response> {
        check_version(&release.version)?;
        let plan = plan_of(&caller.core, &service).await?;
        if let Some(later) = intent_of(&caller.core, &service)?.filter(|it| release.yields_to(&it.release)) {
            return Ok(Some(later.release.version));
        }
        match plan.finish(&release, is_forced) {
            Ok(value) => put(&caller, release_key(&service), value).await?,
            Err(later) => return Ok(Some(later.version.clone())),
        }

        await_copy(&caller.core).await;
        log::info!(target: "agent", "finished a deploy: service={service:?} version={:?}", release.version);
        Ok(None)
    }
}

impl Execute for SetMinimum {
    fn authorize(access: &Access, (service, _): &Self::Request) -> Outcome<()> {
        require_deploy(access, service)?;
        access.log_write("set-minimum", service, 1);
        Ok(())
    }

    async fn execute(caller: Caller, (service, minimum): Self::Request) -> Outcome<Self::Response> {
        let key = minimum_key(&service);
        if minimum > 0 {
            return put(&caller, key, minimum.to_string().into_bytes()).await;
        }
        caller.core.values().write(&Change::Delete(key), ONE_COPY, caller.token()).await?;
        Ok(())
    }
}

impl Execute for RecordOutcome {
    fn authorize(access: &Access, outcome: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Name(tokens::Right::Query, &outcome.query))?)
    }

    async fn execute(caller: Caller, outcome: Self::Request) -> Outcome<Self::Response> {
        let QueryOutcome { query, member, service, failure } = outcome;
        let text = match failure {
            None => format!("the rolling query '{query}' succeeded"),
            Some(reason) => format!("the rolling query '{query}' failed: {reason}"),
        };

        let token = caller.token().map(str::to_owned);
        caller.core.record_deploy_action(Action { service, token, ..Action::new(&member, text) });
        Ok(())
    }
}
