//! What an agent does for the [calls of other agents](crate::core::peers). The library receives and dispatches them.

use std::collections::BTreeSet;

use serfdom::internal::calls::{
    Answer, Host, Maintained, admit_maintenance, authorize_call, authorize_role, decode, encode,
};
use serfdom::internal::rotation::participant::Participant;
use serfdom::trust::Right;
use serfdom::{Name, Request, Serf};
use serfdom_client::remote::deploys::{Failure, Progress, ServiceRelease, check_version};
use serfdom_client::remote::maintenance::{AppliedWeight, MaintenanceError};
use serfdom_client::remote::queries::Watch;
use serfdom_client::remote::wire::{MemberDrain, MemberWeight, PROGRESS_WAIT, WatchRequest, name};
use serfdom_discovery::deploy;
use serfdom_discovery::maintenance::disabled;
use serfdom_support::text::logged_name;
use tokio::time::timeout_at;

use super::call::InvalidCall;
use crate::core::Core;

impl Host for Core {
    fn node(&self) -> &Serf {
        self.node()
    }

    fn maintenance_ban(&self) -> Option<MaintenanceError> {
        self.is_remote_maintenance_disabled().then(|| disabled(self.name()))
    }

    async fn drain(&self, drain: &MemberDrain, sender: &str) -> Maintained<Option<String>> {
        self.apply_drain(self.local(), drain, Some(sender)).await
    }

    async fn set_weight(&self, change: &MemberWeight, sender: &Name) -> Maintained<AppliedWeight> {
        self.apply_weight(self.local(), change, sender, None).await
    }

    fn participant(&self) -> &Participant {
        &self.rotations().participant
    }

    fn is_rotating(&self) -> bool {
        self.rotations().is_rotating()
    }

    fn set_excluded(&self, names: &BTreeSet<String>) {
        self.rotations().history.set_excluded(names);
    }

    async fn answer(&self, name: &str, body: &[u8], call: &Request) -> Answer {
        let (serf, sender) = (self.node(), &call.from);
        match name {
            name::MAINTENANCE_RESTART => encode(&match admit_maintenance(self, call) {
                Ok(()) => self.restart_own_run(&decode(body)?, &logged_name(sender.as_bytes())).await,
                Err(error) => Err(error),
            }),
            name::MAINTENANCE_RELOAD => encode(&match admit_maintenance(self, call) {
                Ok(()) => self.reload_for_peer(sender).await,
                Err(error) => Err(error),
            }),
            name::DEPLOYS_INSTALL => {
                encode(&install(self, &decode(body)?, deploy::Request::Install, call).await)
            }
            name::DEPLOYS_REINSTALL => {
                encode(&install(self, &decode(body)?, deploy::Request::Reinstall, call).await)
            }
            name::DEPLOYS_REJECT => {
                let (target, reason) = decode(body)?;
                encode(&install(self, &target, deploy::Request::Reject(reason), call).await)
            }
            name::TRUST_UNSIGNED => {
                authorize_call(serf, call, None)?;
                encode(&self.unsigned_values())
            }
            name::TRUST_RETAINED => {
                authorize_call(serf, call, None)?;
                encode(&self.retained_values(&decode::<String>(body)?))
            }

            // Any member may make the other calls. A watch has only the results of its sender's own query.
            name::MAINTENANCE_STATUS => encode(&Maintained::Ok(self.agent_status())),
            name::QUERIES_WATCH => {
                let query: WatchRequest = decode(body)?;
                let id = self.query_results().watch(sender, &query.name, &query.payload);
                encode(&Watch::new(id, self.availability().current().with_run_id(self.run_id())))
            }
            name::QUERIES_PROGRESS => {
                encode(&self.query_results().progress(sender, decode(body)?, PROGRESS_WAIT).await)
            }
            name::QUERIES_TEST => {
                let tested = timeout_at(call.deadline.into(), self.availability().test()).await;
                encode(&tested.map_err(|_| "the checks have not ended in time")?.with_run_id(self.run_id()))
            }
            _ => Err(InvalidCall::Unknown(name.to_owned()).into()),
        }
    }
}

async fn install(core: &Core, target: &ServiceRelease, request: deploy::Request, call: &Request) -> Progress {
    let ServiceRelease { service, release } = target;
    let allowed = authorize_role(core.node(), call, |role| role.require(Right::Deploy, service.as_bytes()));
    match (allowed, check_version(&release.version)) {
        (Err(error), _) => Progress::Failed(Failure::new(error.to_string())),
        (_, Err(error)) => Progress::Failed(Failure::new(error.to_string())),
        _ => core.local().install(service, release, request).await,
    }
}
