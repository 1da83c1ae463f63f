//! `TAG=PERCENT%`: decides which instances share which part of the traffic, and in which order they change.

use std::collections::BTreeMap;

use serfdom_client::remote::health::HealthStatus;
use serfdom_client::remote::services::InstanceDocument;

use super::percent::{EPSILON, Group, Part};
use super::pool::Pool;
use super::{Step, Target, by_tag, has_tag, percent, shares};
use crate::command::Result;
use crate::output::escape_control;

/// Plans the steps that give each tag its percentage, and the remainder to the other instances.
pub(super) fn plan(percents: &[(&str, f64)], pool: &Pool) -> Result<Vec<Step>> {
    require_whole_sites(pool)?;
    let tags: Vec<_> = percents.iter().map(|(tag, _)| *tag).collect();
    let mut instances = by_tag(&tags, pool)?;

    let mut groups = Vec::new();
    for (&(tag, percent), tagged) in percents.iter().zip(&instances) {
        // An operator has taken out an instance at 0, unless its whole tag is waiting there.
        let is_standby = tagged.iter().all(|it| it.weight == 0 || !pool.would_serve(it));
        let parts = tagged
            .iter()
            .map(|it| Part { size: u16::from(is_standby || it.weight > 0), serves: pool.would_serve(it) })
            .collect();
        let group = Group { percent, parts };
        if percent > 0.0 && group.serving_size() == 0.0 {
            let tag = escape_control(tag);
            return Err(format!("no instance with the tag '{tag}' is available to take {percent}%").into());
        }
        groups.push(group);
    }

    let others = Vec::from_iter(pool.selected().filter(|it| !tags.iter().any(|tag| has_tag(it, tag))));
    groups.push(remainder(percents.iter().map(|(_, percent)| percent).sum(), &others, pool)?);
    instances.push(others);

    let weights = percent::weights(&groups).ok_or(
        "weights from 1 to 255 cannot express so small a share; raise it, or set the weights as numbers",
    )?;
    let unit = percent::unit(pool.selected().map(|instance| instance.weight));

    let mut steps = BTreeMap::new();
    for (position, (instances, weights)) in instances.iter().zip(weights).enumerate() {
        let is_tagged = position < tags.len();
        for (instance, weight) in instances.iter().zip(weights.iter().map(|weight| weight * unit)) {
            if is_tagged || weight != instance.weight {
                let step = steps.entry(order(is_tagged, instance.weight, weight));
                step.or_insert_with(|| Step { weight: Some(weight), targets: Vec::new() })
                    .targets
                    .push(Target::of(instance));
            }
        }
    }
    Ok(steps.into_values().collect())
}

/// A canary goes down before the others change and up after them, so it does not get too much in between. The weight 0
/// is last.
fn order(is_tagged: bool, old: u16, new: u16) -> (u8, u16) {
    match is_tagged {
        _ if new == 0 => (3, 0),
        true if new < old => (0, new),
        false => (1, u16::MAX - new),
        true => (2, u16::MAX - new),
    }
}

/// The instances without any of the tags keep their proportions. `taken` is the percentage of all tags.
fn remainder(taken: f64, others: &[&InstanceDocument], pool: &Pool) -> Result<Group> {
    if taken > 100.0 + EPSILON {
        let sum = shares::text(taken);
        return Err(format!("the percentages add up to {sum}, which is more than 100%").into());
    }
    let percent = if taken > 100.0 - EPSILON { 0.0 } else { 100.0 - taken };
    let share = shares::text(percent);

    // After `green=100%`, a rollback has to bring the others back. It must not also revive some third version.
    let live: Vec<_> = others.iter().filter(|it| it.status() != Some(HealthStatus::Failed)).collect();
    let is_revived = percent > 0.0 && live.iter().all(|instance| instance.weight == 0);
    if is_revived && live.iter().any(|instance| instance.tags != live[0].tags) {
        return Err(format!(
            "the other instances have the weight 0 and different tags, so add TAG={share} to choose among them"
        ).into());
    }

    let part = |it: &&InstanceDocument| Part {
        size: if is_revived { 1 } else { it.weight },
        serves: pool.would_serve(it),
    };
    let group = Group { percent, parts: others.iter().map(part).collect() };
    if percent > 0.0 && group.serving_size() == 0.0 {
        return Err(format!("no other instance is available to take the remaining {share}").into());
    }
    Ok(group)
}

/// A proxy balances over a site or the whole cluster, so a percentage of a few members would be true nowhere.
fn require_whole_sites(pool: &Pool) -> Result {
    let mut left_out = pool.instances.iter().filter(|instance| !pool.is_selected(instance));
    match left_out.find(|instance| pool.selected().any(|selected| selected.site == instance.site)) {
        Some(instance) => Err(format!(
            "a percentage needs all instances of a site or of the cluster, but the {} is not selected",
            Target::of(instance).title()
        )
        .into()),
        None => Ok(()),
    }
}
