//! The server for the [calls of other agents](crate::core::peers).

mod queries;

use std::sync::Arc;

use serfdom::{Events, Request};

use crate::core::Core;
use crate::core::peers::split;
use crate::support::text::logged_name;

/// The result of a call in JSON, or the reason for its rejection.
type Outcome = Result<Vec<u8>, String>;

/// Answers calls until the node has shut down. The node limits the number and the size of open requests.
pub(crate) async fn serve(core: Arc<Core>, mut requests: Events<Request>) {
    while let Some(request) = requests.recv().await {
        tokio::spawn(answer(core.clone(), request));
    }
}

async fn answer(core: Arc<Core>, request: Request) {
    let sent = match execute(&core, &request).await {
        Ok(result) => request.respond(result).await,
        Err(reason) => request.reject(reason).await,
    };
    if let Err(error) = sent {
        log::debug!(target: "agent", "cannot answer '{}': {error}", logged_name(request.from.as_bytes()));
    }
}

async fn execute(core: &Core, request: &Request) -> Outcome {
    let (name, body) = split(&request.body).ok_or("an agent accepts only the calls of other agents")?;
    if let Some(outcome) = core.rotations().answer(name, body).await {
        return outcome;
    }

    match name.split_once('-') {
        Some(("queries", verb)) => queries::execute(core, request, verb, body).await,
        _ => Err(format!("this agent does not have the call '{}'; upgrade it", logged_name(name.as_bytes()))),
    }
}
