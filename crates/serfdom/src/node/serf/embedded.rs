//! How an embedded node answers the calls of agents, so that an operator's commands work without help from the program.

use std::sync::Arc;

use serfdom_discovery::local::state::TagChange;
use serfdom_discovery::maintenance::{
    AppliedWeight, ErrorKind, MaintenanceError, MemberDrain, MemberWeight, service_error,
};
use serfdom_proto::serf::META_MAX;
use serfdom_proto::swim::Name;
use serfdom_proto::text::logged_name;

use crate::config::Config;
use crate::node::error::StartError;
use crate::node::serf::Serf;
use crate::node::serf::calls::{self, Answer, Host, Maintained};
use crate::node::serf::request::{self, Request};
#[cfg(feature = "trust")]
use crate::node::serf::rotation::participant::Participant;
use crate::node::serf::services::registry::reply;

/// The bytes that the tag of a drain can add to the meta data.
const DRAIN_TAG_BYTES: usize = 15;

pub(super) struct Embedded {
    serf: Serf,
    is_maintenance_disabled: bool,
    #[cfg(feature = "trust")]
    participant: Participant,
}

impl Embedded {
    /// Returns the function that begins to answer calls. Its argument must not keep the node running.
    pub(super) fn prepare(config: &mut Config) -> Result<impl FnOnce(Serf) + use<>, StartError> {
        #[cfg(feature = "trust")]
        let participant = {
            let mut participant = Participant::restore(config).map_err(|error| StartError::Exclusion {
                path: error.path,
                reason: error.reason.to_string(),
            })?;
            // A node that has stopped during a rotation must start with locked keys.
            config.keys_locked |= participant.starts_locked();
            participant
        };
        let is_maintenance_disabled = config.disable_remote_maintenance;

        Ok(move |serf: Serf| {
            let (recipient, requests) = request::queue();
            serf.inner.driver.subscribe(|handler| handler.set_call_recipient(recipient));
            let host = Self {
                serf,
                is_maintenance_disabled,
                #[cfg(feature = "trust")]
                participant,
            };
            calls::serve(Arc::new(host), requests);
        })
    }
}

impl Host for Embedded {
    fn node(&self) -> &Serf {
        &self.serf
    }

    fn maintenance_ban(&self) -> Option<MaintenanceError> {
        let message = format!(
            "the member '{}' is an embedded node with the setting 'disable_remote_maintenance', so only its program can change it",
            logged_name(self.serf.name().as_bytes())
        );
        self.is_maintenance_disabled.then(|| MaintenanceError::new(ErrorKind::Disabled, message))
    }

    async fn drain(&self, drain: &MemberDrain, sender: &str) -> Maintained<Option<String>> {
        let (serf, registry) = (&self.serf, self.serf.services().registry().clone());
        let reason = registry.read(|local| drain.reason_on(local, Some(sender)));

        if let Some(id) = &drain.service {
            let changed = registry.change(|local, now| local.set_drain(id, drain.drained, &reason, now));
            reply(serf, changed)
                .await
                .map_err(unanswered)?
                .map_err(|error| service_error(serf.name(), &error))?;
        } else {
            if drain.drained && !registry.read(|local| local.is_drained()) {
                check_room_for_drain(serf)?;
            }
            let change = if drain.drained { TagChange::drain(&reason) } else { TagChange::end_of_drain() };
            let changed = registry.change(|local, now| local.change_tags(change, now));
            reply(serf, changed).await.map_err(unanswered)?.map_err(unanswered)?;
        }
        Ok(drain.drained.then(|| ends_at_restart("drain")))
    }

    async fn set_weight(&self, change: &MemberWeight, _: &Name) -> Maintained<AppliedWeight> {
        let (serf, id) = (&self.serf, &change.service);
        let (changed, service) = serf
            .services()
            .registry()
            .change(|local, now| (local.set_weight(id, change.weight, now), local.services().announced(id)));
        reply(serf, changed)
            .await
            .map_err(unanswered)?
            .map_err(|error| service_error(serf.name(), &error))?;

        let mut applied = AppliedWeight::default();
        applied.weight = service.map_or(0, |service| service.listed_weight());
        applied.warning = change.weight.map(|_| ends_at_restart("weight"));
        Ok(applied)
    }

    #[cfg(feature = "trust")]
    fn participant(&self) -> &Participant {
        &self.participant
    }

    async fn answer(&self, _: &str, _: &[u8], _: &Request) -> Answer {
        // Agents recognize these words.
        Err("this agent does not have the call: it is an embedded node".into())
    }
}

/// Longer tags would displace the mark that lets agents call this node, so nobody could end the drain.
fn check_room_for_drain(serf: &Serf) -> Result<(), MaintenanceError> {
    if serf.local_member().is_some_and(|own| own.meta.len() + DRAIN_TAG_BYTES > META_MAX) {
        let message = "the tags of the member leave no room for a drain; shorten them, or drain its services";
        return Err(MaintenanceError::new(ErrorKind::Invalid, message));
    }
    Ok(())
}

fn ends_at_restart(subject: &str) -> String {
    format!("the member is an embedded node, so the {subject} ends when its program restarts")
}

fn unanswered(error: impl ToString) -> MaintenanceError {
    MaintenanceError::new(ErrorKind::Unanswered, error)
}
