//! What a command does when it would probably reach more machines than were meant.

use serfdom_client::remote::services::InstanceDocument;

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
