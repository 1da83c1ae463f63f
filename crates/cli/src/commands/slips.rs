//! What a command does when it would probably reach more machines than were meant.

use serfdom_client::remote::services::{InstanceDocument, Selection, list};
use serfdom_client::remote::{CallError, if_supported};

use super::*;

/// Stops a person, who can simply repeat the command. A script may rely on what it has always done, so it only gets a
/// warning. `way_out` is a sentence.
pub(super) fn stop_or_warn(doubt: &str, way_out: &str, out: &Output) -> Result {
    if out.is_terminal {
        return Err(format!("Error: {}, so nothing was done. {way_out}", escape_control(doubt)).into());
    }
    info::warn(doubt);
    Ok(())
}

/// The services that would lose their last available instance if the ones that `is_taken` selects left the rotation.
pub(super) fn emptied_services(
    instances: &[InstanceDocument],
    is_taken: impl Fn(&InstanceDocument) -> bool,
) -> Vec<String> {
    let (taken, others): (Vec<_>, Vec<_>) =
        instances.iter().filter(|it| it.available).partition(|it| is_taken(it));

    let mut names: Vec<String> = Vec::new();
    for InstanceDocument { name, .. } in taken {
        let mut known = others.iter().map(|other| &other.name).chain(&names);
        if !known.any(|other| other.eq_ignore_ascii_case(name)) {
            names.push(name.clone());
        }
    }
    names
}

/// The minimums by the name of their service. An older agent has none.
pub(super) async fn minimums(agent: &Client) -> Result<BTreeMap<String, usize>, CallError> {
    let services = if_supported(list(agent, &Selection::default()).await)?.unwrap_or_default();
    Ok(services.into_iter().filter_map(|service| Some((service.name, service.minimum?))).collect())
}

/// Fails if a service would fall below its minimum without the instances that `is_taken` selects. An operator has set
/// that minimum for this purpose, so it stops scripts too. A machine may always take itself out.
pub(super) async fn require_minimums(
    agent: &Client,
    instances: &[InstanceDocument],
    is_taken: impl Fn(&InstanceDocument) -> bool,
) -> Result {
    let (taken, others): (Vec<_>, Vec<_>) =
        instances.iter().filter(|it| it.available).partition(|it| is_taken(it));
    let local = node_name(agent).await?.to_string();
    if taken.iter().all(|instance| instance.node == local) {
        return Ok(());
    }

    for (name, minimum) in services::request("Error retrieving the minimums", minimums(agent)).await? {
        let count =
            |list: &[&InstanceDocument]| list.iter().filter(|it| it.name.eq_ignore_ascii_case(&name)).count();
        let left = count(&others);
        if left < minimum && count(&taken) > 0 {
            return Err(escape_control(format!(
                "Error: the service '{name}' would have {left} available instance(s), and its minimum is {minimum}. \
                 Make another one available first, or add -allow-outage"
            ))
            .into());
        }
    }
    Ok(())
}
