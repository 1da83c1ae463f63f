//! The actions that agents report to each other, and how a report replaces what a node has observed itself.

use std::time::Duration;

use super::entry::{Change, Entry, Topic};

/// How far apart a sender's report and an observation of the same action can be. A long series is reported once a minute.
const REPORT_LAG_MAX: Duration = Duration::from_secs(120);

/// The topic of a change that agents announce. `None` for all other changes.
pub fn announced_topic(change: Change) -> Option<Topic> {
    Some(match change {
        Change::Query => Topic::Query,
        Change::Event => Topic::Event,
        Change::WeightChanged => Topic::Weight,
        Change::Reloaded | Change::ReloadRejected => Topic::Reload,
        Change::RoleChanged | Change::Invited | Change::Revoked | Change::KeyRotated => Topic::Security,
        Change::Removed | Change::ServiceDeregistered => Topic::Prune,
        _ => return None,
    })
}

/// Removes the observations that their senders have reported too. A report takes over the payload.
pub fn merge_observations(entries: &mut Vec<Entry>) {
    let mut observations: Vec<_> = entries.extract_if(.., |entry| entry.topic == Topic::Observed).collect();
    let is_report = |entry: &&mut Entry| {
        matches!(entry.topic, Topic::Query | Topic::Event | Topic::Weight) && !entry.is_deploy()
    };
    let mut reports: Vec<_> = entries.iter_mut().filter(is_report).collect();

    observations.retain(|observation| {
        let mut is_reported = false;
        for report in &mut reports {
            is_reported |= absorb(report, observation);
        }
        !is_reported
    });
    entries.extend(observations);
}

/// Returns whether the report covers the observed action. If both are equal, the report takes the payload.
fn absorb(report: &mut Entry, observation: &Entry) -> bool {
    let (Some(sent), Some(seen)) = (&mut report.action, &observation.action) else { return false };
    let is_anonymous = seen.sender.is_none() && observation.change != Change::WeightChanged;
    if report.change != observation.change || !is_anonymous && report.subject.node != observation.subject.node
    {
        return false;
    }

    let is_equal = sent.fingerprint == seen.fingerprint;
    let may_share_name = sent.name == seen.name || sent.name.is_none() || seen.name.is_none();
    let is_match = is_equal || may_share_name && (sent.is_busy || seen.is_busy && sent.name == seen.name);
    let is_near = || match observation.time.duration_since(report.time) {
        Ok(later) => later <= sent.span() + REPORT_LAG_MAX,
        Err(earlier) => earlier.duration() <= REPORT_LAG_MAX,
    };
    if !is_match || !is_near() {
        return false;
    }

    if is_equal {
        sent.payload.clone_from(&seen.payload);
    }
    true
}
