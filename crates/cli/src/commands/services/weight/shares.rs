//! Prints which part of the traffic each tag gets.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use serfdom_client::remote::services::InstanceDocument;

use super::has_tag;
use crate::output::escape_control;

/// A percentage with up to two decimals.
pub(super) fn text(percent: f64) -> String {
    format!("{}%", rounded(percent))
}

fn rounded(percent: f64) -> f64 {
    (percent * 100.0).round() / 100.0
}

/// One record for the cluster, as text and as JSON. With several sites each gets one too, because a proxy that prefers
/// local instances sees other shares.
pub(super) fn records(tags: &[&str], instances: &[InstanceDocument]) -> Vec<(String, Value)> {
    let sites: BTreeSet<_> = instances.iter().filter_map(|instance| instance.site.as_deref()).collect();

    let mut records = vec![record(tags, instances, None)];
    if sites.len() > 1 {
        records.extend(sites.into_iter().map(|site| record(tags, instances, Some(site))));
    }
    records
}

fn record(tags: &[&str], instances: &[InstanceDocument], site: Option<&str>) -> (String, Value) {
    let here: Vec<_> = instances.iter().filter(|it| site.is_none() || it.site.as_deref() == site).collect();
    let total: u64 = here.iter().filter(|it| it.available).map(|it| u64::from(it.weight)).sum();

    let (mut texts, mut shares) = (Vec::new(), Vec::new());
    for tag in tags.iter().map(Some).chain([None]) {
        let group: Vec<_> =
            here.iter().filter(|it| tags.iter().find(|tag| has_tag(it, tag)) == tag).collect();
        if group.is_empty() && tag.is_none() {
            continue;
        }

        let weights: Vec<_> = group.iter().filter(|it| it.available).map(|it| u64::from(it.weight)).collect();
        let percent = rounded(100.0 * weights.iter().sum::<u64>() as f64 / total.max(1) as f64);
        let (available, all) = (weights.len(), group.len());
        texts.push(format!("{} {percent}% ({available} of {all} available)", tag.unwrap_or(&"others")));
        shares.push(json!({"tag": tag, "percent": percent, "available": available, "instances": all}));
    }

    let place = site.map(|site| format!(" in {site}")).unwrap_or_default();
    (escape_control(format!("Shares{place}: {}", texts.join(", "))), json!({"site": site, "shares": shares}))
}
