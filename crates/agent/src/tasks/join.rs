//! Joins a cluster in the background, for as long as the agent runs. The library decides when to join. This module
//! adds the reload of the addresses, and the agent's log lines.

use std::future::pending;
use std::time::Duration;

use serfdom::{JoinFailure, JoinFailures, JoinProgress, Joined, Member, ResolveError, RetryJoin, Serf};
use serfdom_agent_core::core::Core;
use serfdom_agent_core::core::join::{log_attempt, log_contacted, log_error, on_one_line, with_hints};
use serfdom_agent_core::doctor::has_seed;
use serfdom_agent_core::problems::{Fault, Reports, Source};
use serfdom_config::Config;
use serfdom_config::duration::GoDuration;
use serfdom_config::seeds::JoinList;
use serfdom_support::text::{logged_name, printable};
use tokio::sync::watch;

/// The background joins of an agent with this configuration.
pub(crate) fn retry_join(core: &Core, config: &Config) -> RetryJoin {
    let replay = config.settings.replay_on_join;
    let interval = config.settings.retry_interval.to_std();
    // As in HashiCorp's Serf, 0 and negative numbers mean no limit.
    let retries_max = u64::try_from(config.settings.retry_max_attempts).unwrap_or(0);

    let (node, reports) = (core.node().clone(), core.reports().clone());
    let mut retry = core.node().retry_join(interval, retries_max, replay, move |progress| {
        report_progress(&reports, interval, progress);
        log_progress(&node, replay, progress);
    });

    let node = core.node().clone();
    retry.set_seed_probe(move |address, entry| {
        let node = node.clone();
        async move { has_seed(&node, &address, &entry).await }
    });
    retry
}

/// Joins the members of `retry_join`. Returns when the first join is given up; the agent must end then. A new address
/// list takes effect at once.
pub(crate) async fn follow_addresses(mut retry: RetryJoin, mut lists: watch::Receiver<JoinList>) {
    loop {
        let list = lists.borrow_and_update().clone();
        retry.set_sources(list.sources().iter().map(|source| source.clone() as _).collect());
        tokio::select! {
            () = retry.keep_joined(list.addresses()), if !list.is_empty() => return,
            Ok(()) = lists.changed() => {}
            else => pending().await,
        }
    }
}

fn report_progress(reports: &Reports, interval: Duration, progress: JoinProgress<'_>) {
    let fault = match progress {
        JoinProgress::SeedFailed(error) => return report_moved_names(reports, interval, error),
        JoinProgress::Failed(error, _) => Some(Fault::JoinFailing { error: on_one_line(error) }),
        JoinProgress::Joined(_) | JoinProgress::StillAlone(..) | JoinProgress::SeedJoined(_) => None,
        _ => return,
    };
    reports.set(Source::Join, fault);
}

/// Only a few members look the names up in each interval, so a report lasts for several.
fn report_moved_names(reports: &Reports, interval: Duration, error: &serfdom::Error) {
    let serfdom::Error::NotJoined(JoinFailures(failures)) = error else { return };
    for failure in failures {
        if let JoinFailure::Resolve { address, reason: ResolveError::Moved { member, found } } = failure {
            let fault = Fault::SeedMoved {
                name: printable(address),
                member: member.to_string(),
                found: found.to_string(),
            };
            reports.set_for(interval.saturating_mul(3), Source::Seed(address.clone()), [fault]);
        }
    }
}

fn log_progress(serf: &Serf, replay: bool, progress: JoinProgress<'_>) {
    match progress {
        JoinProgress::Joining(addresses) => {
            log::info!(target: "agent", "Joining cluster...(replay: {replay})");
            log_attempt(addresses, replay);
        }
        JoinProgress::Rejoining(addresses) => {
            log::info!(target: "agent", "no other member is alive, joining again");
            log_attempt(addresses, replay);
        }
        JoinProgress::Joined(joined) => {
            log_contacted(joined);
            log::info!(target: "agent", "Join completed. Synced with {} initial agents", joined.contacted.len());
        }
        JoinProgress::StillAlone(joined, wait) => {
            log_contacted(joined);
            let reason = why_still_alone(serf, joined);
            log::info!(target: "agent", "{reason}, retrying in {}", GoDuration::from(wait));
        }
        JoinProgress::Failed(error, wait) => {
            let shown = with_hints(error.clone());
            log_error(&shown);
            log::warn!(target: "agent", "Join failed: {}, retrying in {}", on_one_line(&shown), GoDuration::from(wait));
            warn_of_invitation(serf, error);
        }
        JoinProgress::GaveUp(error) => {
            log_error(&with_hints(error.clone()));
            log::error!(target: "agent", "maximum retry join attempts made, exiting");
        }
        JoinProgress::Interrupted(error) => log_error(&with_hints(error.clone())),
        JoinProgress::SeedJoined(address) => {
            log::info!(target: "agent", "joined {} in the background", printable(address));
        }
        JoinProgress::SeedFailed(error) => {
            log::debug!(target: "agent", "error joining: {}", on_one_line(error))
        }
    }
}

/// The error of a wrong key does not mention invitations, which are its usual cause. A seed that refuses to hand over
/// the key gives its reason, so that error needs no hint.
fn warn_of_invitation(serf: &Serf, error: &serfdom::Error) {
    let serfdom::Error::NotJoined(failures) = error else { return };
    let is_key_mismatch = |failure: &JoinFailure| matches!(failure, JoinFailure::Contact { reason, .. } if reason.is_key_mismatch());
    if failures.0.iter().any(is_key_mismatch) && serf.trust().status().is_some() {
        log::warn!(
            target: "agent",
            "no member has handed over the encryption key, so the invitation may be revoked or for another cluster: \
             check `serf trust list` on a member"
        );
    }
}

/// Why no other member is alive after a join that a node has answered.
fn why_still_alone(serf: &Serf, joined: &Joined) -> String {
    let has_answered =
        |member: &Member| joined.contacted.iter().any(|address| address.same_socket(&member.addr));

    let members = serf.members();
    match members.iter().find(|member| member.name != *serf.name() && has_answered(member)) {
        Some(Member { name, status, .. }) => {
            format!(
                "the address of '{}' answered, but that member is still {status}",
                logged_name(name.as_bytes())
            )
        }
        None => "only this node itself answered".to_owned(),
    }
}
