//! The calls that change the services of the agent's own node.

use serfdom_client::remote::services::Applied;
use serfdom_client::remote::wire::{Drain, Report};

use crate::api::rpc::calls::{Outcome, decode, encode, unknown};
use crate::core::Core;

fn applied(id: String, warning: Option<String>) -> Outcome {
    let mut applied = Applied::default();
    applied.id = id;
    applied.warning = warning;
    encode(&applied)
}

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    let registry = core.services();
    let outcome = match verb {
        "register" => {
            let registered = registry.register(decode(body)?).await;
            registered.map(|registered| applied(registered.id, registered.warning))
        }
        "deregister" => {
            let id: String = decode(body)?;
            registry.deregister(&id).await.map(|warning| applied(id, warning))
        }
        "report" => {
            let Report { id, check, result } = decode(body)?;
            registry.report(&id, check.as_deref(), result).await.map(|()| encode(&()))
        }
        "drain" => {
            let Drain { id, drained } = decode(body)?;
            registry.set_drained(&id, drained).await.map(|warning| applied(id, warning))
        }
        _ => return Err(unknown(&format!("services-{verb}"))),
    };
    outcome.map_err(|error| error.to_string())?
}
