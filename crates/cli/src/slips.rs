//! What a command does when it would probably reach more machines than were meant.

use serfdom_client::Client;
use serfdom_client::remote::services::{InstanceDocument, Selection, list};
use serfdom_client::remote::{CallError, if_supported};
pub(crate) use serfdom_discovery::minimum::Minimums;
use serfdom_discovery::minimum::{self, Counted, Shortfall};

use crate::command::{Failure, Result};
use crate::connect::{await_call, node_name};
use crate::flags::Flags;
use crate::output::{Output, escape_control};

/// Ends the text of a [`Shortfall`].
pub(crate) const OR_ALLOW_OUTAGE: &str = "or add -allow-outage";

/// Whether this may be a script for HashiCorp's Serf, which must keep working. `theirs` are the flags that the command
/// has there, besides those for the connection.
pub(crate) fn is_hashicorp_script(flags: &Flags, theirs: &[&str], out: &Output) -> bool {
    let is_theirs = |name: &str| matches!(name, "rpc-addr" | "rpc-auth") || theirs.contains(&name);
    !out.is_terminal && flags.all_given().iter().all(|(flag, _)| is_theirs(flag.name))
}

/// `way_out` is a sentence.
pub(crate) fn refusal(doubt: &str, way_out: &str) -> Failure {
    escape_control(format!("Error: {doubt}, so nothing was done. {way_out}")).into()
}

/// The services that would keep too few spares without the instances that `is_taken` selects.
pub(crate) fn shortfalls(
    instances: &[InstanceDocument],
    minimums: &Minimums,
    is_taken: impl Fn(&InstanceDocument) -> bool,
) -> Vec<Shortfall> {
    let counted =
        instances.iter().map(|it| Counted { service: &it.name, fitness: it.fitness, is_taken: is_taken(it) });
    minimum::shortfalls(&Vec::from_iter(counted), minimums)
}

/// An older agent has none.
pub(crate) async fn minimums(agent: &Client) -> Result<Minimums, CallError> {
    let services = if_supported(list(agent, &Selection::default()).await)?.unwrap_or_default();
    Ok(services.into_iter().filter_map(|service| Some((service.name, service.minimum?))).collect())
}

/// Fails if a service would fall below its minimum without the instances that `is_taken` selects. A machine may always
/// take itself out.
///
/// The agent checks each single change too. This check is for a dry run, and keeps several changes from stopping halfway.
pub(crate) async fn require_minimums(
    agent: &Client,
    instances: &[InstanceDocument],
    is_taken: impl Fn(&InstanceDocument) -> bool,
) -> Result {
    let local = node_name(agent).await?.to_string();
    if instances.iter().all(|it| it.node == local || !it.available || !is_taken(it)) {
        return Ok(());
    }

    let minimums = await_call("Error retrieving the minimums", minimums(agent)).await?;
    let shortfalls = shortfalls(instances, &minimums, is_taken);
    match shortfalls.iter().find(|it| minimums.contains_key(&it.service.to_ascii_lowercase())) {
        Some(shortfall) => Err(escape_control(format!("Error: {shortfall}, {OR_ALLOW_OUTAGE}")).into()),
        None => Ok(()),
    }
}
