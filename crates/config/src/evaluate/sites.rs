//! The site and the zone of the node, and the settings for local answers.

use serfdom::proto::serf;
use serfdom::proto::serf::is_site_name;
use serfdom_discovery::locality::{Locality, SITE_TAG, ZONE_TAG};
use serfdom_discovery::names::LABEL_MAX;

use crate::collector::Collector;
use crate::diagnostic::Location;

/// Evaluates the settings. `node` must have its tags. It loses an invalid name, so that no later step reports it again.
pub(super) fn locality(collector: &mut Collector, node: &mut serf::Config) -> Locality {
    let has_site = node.site.is_some();
    node.site = node.site.take().filter(|name| validate_name(collector, "site", "site", name));
    node.zone = node.zone.take().filter(|name| validate_name(collector, "zone", "zone", name));

    let failover = failover(collector, node.site.as_deref());
    let minimum = minimum(collector);
    if !has_site && collector.is_complete() {
        // Release 0.1.0 ignored SERF_ZONE, so a machine may have it for another purpose.
        if matches!(collector.values().location("zone"), Some(Location::Variable(_)))
            && node.zone.take().is_some()
        {
            collector.warn("zone", "is ignored without a site; set one with -site or 'site'");
        }

        let dependent = [
            ("zone", node.zone.is_some()),
            ("site_failover", !failover.is_empty()),
            ("local_minimum", minimum > 1),
        ];
        for (key, _) in dependent.into_iter().filter(|(_, is_set)| *is_set) {
            collector.reject(key, format!("'{key}' needs a site"), "set one with -site or 'site'");
        }
    }

    if node.site.is_none() {
        node.zone = None;
    }

    for (key, setting) in [(SITE_TAG, &node.site), (ZONE_TAG, &node.zone)] {
        if let (Some(setting), Some(tag)) = (setting, node.tags.get(key))
            && !tag.eq_ignore_ascii_case(setting)
        {
            let text = format!("The tag {key}={tag:?} contradicts the setting '{key}', which is {setting:?}");
            collector.reject("tags", text, "remove the tag from the configuration or from the tags file");
        }
    }

    Locality { site: node.site.clone(), zone: node.zone.clone(), failover, minimum }
}

fn failover(collector: &mut Collector, own_site: Option<&str>) -> Vec<String> {
    let items: Vec<String> = collector.values().get("site_failover");

    // One list can serve all sites, so it may include the own one.
    let mut sites = Vec::new();
    for (index, name) in items.into_iter().enumerate() {
        let is_valid = validate_name(collector, &format!("site_failover[{index}]"), "site", &name);
        if is_valid && own_site != Some(name.as_str()) && !sites.contains(&name) {
            sites.push(name);
        }
    }
    sites
}

fn minimum(collector: &mut Collector) -> usize {
    let number: i64 = collector.values().get("local_minimum");
    if number < 0 {
        collector.reject("local_minimum", format!("Invalid local minimum {number}"), "use 1 or more");
    }
    usize::try_from(number).unwrap_or(1).max(1)
}

/// Reports a name that DNS cannot hold. Returns whether the name is valid.
fn validate_name(collector: &mut Collector, key: &str, kind: &str, name: &str) -> bool {
    if is_site_name(name) {
        return true;
    }

    let remedy =
        format!("use up to {LABEL_MAX} letters in lower case, digits, and inner '-' or '_', such as ams-2");
    collector.reject(key, format!("Invalid {kind} {name:?}"), &remedy);
    false
}
