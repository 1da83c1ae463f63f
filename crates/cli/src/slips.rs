//! What a command does when it would probably reach more machines than were meant.

use std::collections::BTreeMap;

use serfdom_client::Client;
use serfdom_client::remote::health::HealthStatus;
use serfdom_client::remote::services::{InstanceDocument, Selection, list};
use serfdom_client::remote::{CallError, if_supported};
pub(crate) use serfdom_discovery::deploy::capacity::Minimums;
use serfdom_discovery::deploy::capacity::spares_needed;

use crate::command::{Failure, Result};
use crate::connect::{await_call, node_name};
use crate::flags::Flags;
use crate::output::{Output, escape_control};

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

/// Whether an instance can stand in for one that is taken out. Service discovery may still publish an unreachable one.
pub(crate) fn is_spare(instance: &InstanceDocument) -> bool {
    let is_suspect = instance.checks.iter().any(|check| check.suspect);
    instance.available && instance.status() != Some(HealthStatus::Unreachable) && !is_suspect
}

/// Whether it is in rotation, or only out for timeouts or errors that have not failed a check.
pub(crate) fn may_serve(instance: &InstanceDocument) -> bool {
    let is_failing = |status| status == Some(HealthStatus::Failing);
    let mut failing = instance.checks.iter().filter(|check| is_failing(check.status()));
    instance.available
        || (is_failing(instance.status()) && failing.all(|check| check.suspect && !check.refused))
}

/// The services that would keep too few spares without the instances that `is_taken` selects, each with that number.
pub(crate) fn shortfalls(
    instances: &[InstanceDocument],
    minimums: &Minimums,
    is_taken: impl Fn(&InstanceDocument) -> bool,
) -> Vec<(String, usize)> {
    let (taken, others): (Vec<_>, Vec<_>) = instances.iter().partition(|it| is_taken(it));

    let mut left = BTreeMap::new();
    for InstanceDocument { name, .. } in taken.into_iter().filter(|it| it.available) {
        left.entry(name.to_ascii_lowercase()).or_insert_with(|| (name.clone(), 0));
    }
    for spare in others.into_iter().filter(|it| is_spare(it)) {
        left.entry(spare.name.to_ascii_lowercase()).and_modify(|(_, count)| *count += 1);
    }
    left.into_values().filter(|(name, count)| *count < spares_needed(name, minimums)).collect()
}

/// An older agent has none.
pub(crate) async fn minimums(agent: &Client) -> Result<Minimums, CallError> {
    let services = if_supported(list(agent, &Selection::default()).await)?.unwrap_or_default();
    Ok(services.into_iter().filter_map(|service| Some((service.name, service.minimum?))).collect())
}

/// Fails if a service would fall below its minimum without the instances that `is_taken` selects. A machine may always
/// take itself out.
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
    for (name, left) in shortfalls(instances, &minimums, is_taken) {
        if let Some(minimum) = minimums.get(&name.to_ascii_lowercase()) {
            return Err(escape_control(format!(
                "Error: the service '{name}' would have {left} available instance(s), and its minimum is {minimum}. \
                 Make another one available first, or add -allow-outage"
            ))
            .into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serfdom_client::remote::services::CheckDocument;

    use super::*;

    #[test]
    fn only_a_reachable_and_available_instance_is_a_spare() {
        let instance = |node: &str, name: &str, status: &str| {
            let mut instance = InstanceDocument::default();
            (instance.node, instance.name, instance.status) = (node.into(), name.into(), status.into());
            instance.available = status != "failing";
            let mut check = CheckDocument::default();
            check.suspect = status == "suspect";
            instance.checks.push(check);
            instance
        };
        let without_a = |other, minimums: Minimums| {
            let all = [
                instance("a", "web", "passing"),
                instance("b", "WEB", other),
                instance("b", "db", "failing"),
            ];
            shortfalls(&all, &minimums, |it| it.node == "a")
        };

        assert_eq!(without_a("warning", Minimums::new()), []);
        assert_eq!(without_a("unreachable", Minimums::new()), [("web".into(), 0)]);
        assert_eq!(without_a("suspect", Minimums::new()), [("web".into(), 0)]);
        assert_eq!(without_a("failing", Minimums::new()), [("web".into(), 0)]);
        assert_eq!(without_a("passing", [("web".into(), 2), ("db".into(), 2)].into()), [("web".into(), 1)]);
    }
}
