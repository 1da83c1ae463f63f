//! Joins a cluster in the background, for as long as the agent runs.

mod seeds;

use std::collections::HashSet;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use serfdom::{Address, Error, JoinFailure, Joined, Member, NodeState, Serf, Status};
use tokio::sync::watch;

use self::seeds::Seeds;
use crate::config::Config;
use crate::config::duration::GoDuration;
use crate::core::join::{join, join_quietly, on_one_line};
use crate::support::text::{logged_name, printable};

/// The longest pause between two attempts to rejoin the cluster, unless `retry_interval` is longer.
const REJOIN_INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);
/// Number of calls to unreached addresses by the whole cluster per `retry_interval`. By default one every 10 seconds.
const UNREACHED_ATTEMPTS: f64 = 3.0;

/// Calls the addresses that did not answer the first join, until all have answered or the node leaves.
pub(crate) async fn retry_unreached(serf: Serf, failed: Vec<JoinFailure>, interval: Duration, replay: bool) {
    let mut seeds = Seeds::new(&serf, replay);
    seeds.note_failures(&failed);
    let mut unreached = failed_addresses(failed);
    while !unreached.is_empty() {
        seeds.wait(interval).await;
        if serf.state() != NodeState::Alive {
            return;
        }
        call_unreached(&serf, &mut unreached, replay).await;
    }
}

fn failed_addresses(failures: Vec<JoinFailure>) -> Vec<String> {
    let address = |failure| match failure {
        JoinFailure::Resolve { address, .. } => Some(address),
        JoinFailure::Contact { address, .. } => Some(address.to_string()),
        _ => None,
    };
    failures.into_iter().filter_map(address).collect()
}

/// Calls a random one of the configured addresses that have not answered since the agent started. Removes those that
/// answer or that a member has. The probability falls with the number of members, because each of them does the same.
///
/// The addresses may belong to another part of a split cluster. After a restart of one part, neither has the other in
/// its member list. A member that fails later needs no such calls: the node itself tries to reconnect to it.
async fn call_unreached(serf: &Serf, unreached: &mut Vec<String>, replay: bool) {
    if unreached.is_empty() {
        return;
    }

    let members = serf.members();
    let known: HashSet<String> = members.iter().map(|member| member.addr.to_string()).collect();
    unreached.retain(|address| !known.contains(address));

    let alive = members.iter().filter(|member| member.status == Status::Alive).count();
    if unreached.is_empty() || random() * alive as f64 > UNREACHED_ATTEMPTS {
        return;
    }

    let at = (random() * unreached.len() as f64) as usize;
    match join_quietly(serf, &[&unreached[at]], replay).await {
        Ok(_) => {
            let address = unreached.swap_remove(at);
            log::info!(target: "agent", "joined {} in the background", printable(&address));
        }
        Err(error) => log::debug!(target: "agent", "error joining: {}", on_one_line(&error)),
    }
}

/// Joins the members of `retry_join` in the background.
///
/// The first join is retried every `retry_interval`, until an address answers or `retry_max_attempts` retries have
/// failed. After that, the addresses are joined again with growing pauses whenever no other member is alive. This
/// includes the case that only this node itself answered. [`Seeds`] finds a returning seed between the attempts.
pub(crate) struct RetryJoin {
    serf: Serf,
    replay: bool,
    interval: Duration,
    /// As in HashiCorp's Serf, 0 and negative numbers mean no limit.
    attempts_max: i64,
    /// Whether an address has answered.
    has_joined: bool,
}

impl RetryJoin {
    pub(crate) fn new(serf: &Serf, config: &Config) -> Self {
        Self {
            serf: serf.clone(),
            replay: config.settings.replay_on_join,
            interval: config.settings.retry_interval.to_std(),
            attempts_max: config.settings.retry_max_attempts,
            has_joined: false,
        }
    }

    /// Returns when the first join is given up; the agent must end then. A new address list takes effect at once.
    pub(crate) async fn run(mut self, mut lists: watch::Receiver<Vec<String>>) {
        loop {
            let addresses = lists.borrow_and_update().clone();
            tokio::select! {
                () = self.keep_joined(&addresses), if !addresses.is_empty() => return,
                Ok(()) = lists.changed() => {}
                else => pending().await,
            }
        }
    }

    /// Returns only if it gives up.
    async fn keep_joined(&mut self, addresses: &[String]) {
        // After a reload, the list may have new addresses.
        let mut unreached = addresses.to_vec();
        let mut seeds = Seeds::new(&self.serf, self.replay);

        if !self.has_joined {
            let Some(joined) = self.join_first(addresses, &mut seeds).await else { return };
            self.has_joined = true;
            unreached = failed_addresses(joined.failed);
            seeds.wait(self.interval).await;
        }
        self.rejoin_when_alone(addresses, unreached, &mut seeds).await;

        // The cause of the node's end also ends the agent, with its own exit code.
        pending().await
    }

    /// Repeats the join until an address answers. Returns `None` after `retry_max_attempts`.
    async fn join_first(&self, addresses: &[String], seeds: &mut Seeds) -> Option<Joined> {
        let mut failures = 0;
        loop {
            log::info!(target: "agent", "Joining cluster...(replay: {})", self.replay);
            let result = join(&self.serf, addresses, self.replay).await;
            seeds.note(&result);
            let error = match result {
                Ok(joined) => {
                    log_joined(&joined);
                    return Some(joined);
                }
                Err(error @ Error::NotJoined(_)) => error,
                // The node is leaving.
                Err(_) => pending().await,
            };

            failures += 1;
            let is_last = self.attempts_max > 0 && failures > self.attempts_max;
            // A node that has live peers continues: a wrong address list in a reload must not end it.
            if is_last && !is_any_alive(&self.others()) {
                log::error!(target: "agent", "maximum retry join attempts made, exiting");
                return None;
            }
            log_failed(&error, self.interval);
            seeds.wait_for_answer(self.interval).await;
        }
    }

    /// Joins again whenever no other member is alive. Returns when the node leaves or shuts down.
    async fn rejoin_when_alone(&self, addresses: &[String], mut unreached: Vec<String>, seeds: &mut Seeds) {
        let mut pause = self.interval;
        let mut isolation = Isolation::default();

        while self.serf.state() == NodeState::Alive {
            if !isolation.needs_join(&self.others()) {
                call_unreached(&self.serf, &mut unreached, self.replay).await;
                pause = self.interval;
                seeds.wait(pause).await;
                continue;
            }

            let wait = with_jitter(pause);
            log::info!(target: "agent", "no other member is alive, joining again");
            let result = join(&self.serf, addresses, self.replay).await;
            seeds.note(&result);
            match result {
                Ok(joined) if is_any_alive(&self.others()) => log_joined(&joined),
                Ok(joined) => {
                    let reason = self.why_still_alone(&joined);
                    log::info!(target: "agent", "{reason}, retrying in {}", GoDuration::from(wait));
                }
                Err(error @ Error::NotJoined(_)) => log_failed(&error, wait),
                Err(_) => return,
            }

            seeds.wait(wait).await;
            pause = (pause * 2).min(REJOIN_INTERVAL_MAX.max(self.interval));
        }
    }

    /// Why no other member is alive after a join that a node has answered.
    fn why_still_alone(&self, joined: &Joined) -> String {
        let has_answered = |member: &Member| {
            let is_its_address =
                |address: &Address| address.same_host(&member.addr) && address.port == member.addr.port;
            joined.contacted.iter().any(is_its_address)
        };

        let members = self.serf.members();
        match members.iter().find(|member| member.name != *self.serf.name() && has_answered(member)) {
            Some(Member { name, status, .. }) => {
                format!(
                    "the address of '{}' answered, but that member is still {status}",
                    logged_name(name.as_bytes())
                )
            }
            None => "only this node itself answered".to_owned(),
        }
    }

    /// The states of the other members.
    fn others(&self) -> Vec<Status> {
        let members = self.serf.members();
        let others = members.iter().filter(|member| member.name != *self.serf.name());
        others.map(|member| member.status).collect()
    }
}

/// Decides whether to join again, from the states of the other members since the address list was set.
#[derive(Default)]
struct Isolation {
    was_joined: bool,
    /// The other members left on purpose, so there is no cluster to rejoin.
    is_dissolved: bool,
}

impl Isolation {
    fn needs_join(&mut self, others: &[Status]) -> bool {
        let has_peers = is_any_alive(others);
        self.was_joined |= has_peers;
        // Members that left are removed from the member list after a time. That changes nothing.
        if !others.is_empty() {
            self.is_dissolved = self.was_joined && !has_peers && !others.contains(&Status::Failed);
        }
        !has_peers && !self.is_dissolved
    }
}

fn is_any_alive(members: &[Status]) -> bool {
    members.iter().any(|status| matches!(status, Status::Alive | Status::Leaving))
}

fn log_joined(joined: &Joined) {
    log::info!(target: "agent", "Join completed. Synced with {} initial agents", joined.contacted.len());
}

fn log_failed(error: &Error, wait: Duration) {
    log::warn!(target: "agent", "Join failed: {}, retrying in {}", on_one_line(error), GoDuration::from(wait));
}

/// Returns a random number from 0 (included) to 1 (excluded).
fn random() -> f64 {
    f64::from(RandomState::new().hash_one(0) as u32) / (f64::from(u32::MAX) + 1.0)
}

/// Shortens a pause at random by up to a half, so that separated nodes do not all retry at the same time.
fn with_jitter(pause: Duration) -> Duration {
    Duration::from_millis((pause.as_millis() as f64 * (1.0 - 0.5 * random())) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_rejoins_unless_others_left_gracefully() {
        use Status::{Alive, Failed, Left};
        for (history, needs_join) in [
            (&[&[][..]][..], true),
            (&[&[Alive]], false),
            (&[&[Alive], &[Failed, Left]], true),
            (&[&[Alive], &[Failed], &[]], true),
            (&[&[Alive], &[Left]], false),
            (&[&[Alive], &[Left], &[]], false),
            (&[&[Alive], &[Failed], &[Left]], false),
            (&[&[Alive], &[Left], &[Alive, Left], &[Failed]], true),
            // The address list is new, and names another cluster.
            (&[&[Left]], true),
        ] {
            let mut isolation = Isolation::default();
            let last = history.iter().map(|others| isolation.needs_join(others)).last();
            assert_eq!(last, Some(needs_join), "{history:?}");
        }
    }

    #[test]
    fn pauses_are_shortened_by_up_to_a_half() {
        for _ in 0..100 {
            let pause = with_jitter(Duration::from_secs(10));
            assert!((5_000..=10_000).contains(&pause.as_millis()), "{pause:?}");
        }
    }
}
