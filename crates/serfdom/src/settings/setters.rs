//! The settings for what an embedded node does by itself: joins, local picks and remote maintenance.

use serde_json::Value;
use serfdom_proto::serf::is_site_name;

use super::error::ValueError;
use crate::address::{COMMAND_PREFIX, split_list};
use crate::config::Config;
use crate::duration::GoDuration;

pub(super) fn start(config: &mut Config, value: &Value) -> Result<(), ValueError> {
    config.join.start = addresses(value)?;
    Ok(())
}

pub(super) fn retry(config: &mut Config, value: &Value) -> Result<(), ValueError> {
    config.join.retry = addresses(value)?;
    Ok(())
}

/// As in the agent, an interval of zero leaves the default.
pub(super) fn retry_interval(config: &mut Config, value: &Value) -> Result<(), ValueError> {
    let text = value.as_str().ok_or_else(|| ValueError::unexpected("a duration", value))?;
    let interval: GoDuration = text.parse()?;
    if interval.as_nanos() != 0 {
        config.join.retry_interval = interval.to_std();
    }
    Ok(())
}

pub(super) fn retry_max_attempts(config: &mut Config, value: &Value) -> Result<(), ValueError> {
    let attempts = value.as_f64().ok_or_else(|| ValueError::unexpected("a number", value))?;
    // The cast drops the fraction, and turns a negative number into 0.
    config.join.retry_max_attempts = attempts as u64;
    Ok(())
}

pub(super) fn replay(config: &mut Config, value: &Value) -> Result<(), ValueError> {
    config.replay_events = value.as_bool().ok_or_else(|| ValueError::unexpected("true or false", value))?;
    Ok(())
}

pub(super) fn site_failover(config: &mut Config, value: &Value) -> Result<(), ValueError> {
    let sites = addresses(value).ok().filter(|sites| sites.iter().all(|site| is_site_name(site)));
    config.site_failover = sites.ok_or_else(|| ValueError::unexpected("a list of sites", value))?;
    Ok(())
}

pub(super) fn local_minimum(config: &mut Config, value: &Value) -> Result<(), ValueError> {
    config.local_minimum = value.as_f64().ok_or_else(|| ValueError::unexpected("a number", value))? as usize;
    Ok(())
}

pub(super) fn disable_remote_maintenance(config: &mut Config, value: &Value) -> Result<(), ValueError> {
    config.disable_remote_maintenance =
        value.as_bool().ok_or_else(|| ValueError::unexpected("true or false", value))?;
    Ok(())
}

fn addresses(value: &Value) -> Result<Vec<String>, ValueError> {
    let items = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
    let mut addresses = Vec::new();
    for item in items.iter().filter(|item| !item.is_null()) {
        let text = item.as_str().ok_or_else(|| ValueError::unexpected("a list of addresses", value))?;
        addresses.extend(split_list(text).into_iter().map(without_command));
    }
    Ok(addresses)
}

/// The node runs no command, and logs the entry in its error. So the command is dropped: it may contain secrets.
fn without_command(entry: &str) -> String {
    let kept = if entry.starts_with(COMMAND_PREFIX) { COMMAND_PREFIX } else { entry };
    kept.to_owned()
}
