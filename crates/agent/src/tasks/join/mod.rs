//! Joins a cluster: once, or in the background for as long as the agent runs.

mod seeds;

use std::collections::HashSet;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use serfdom::{Error, ExchangeError, JoinFailure, JoinFailures, Joined, NodeState, Serf, Status};
use tokio::sync::watch;

use self::seeds::Seeds;
use crate::config::Config;
use crate::config::duration::GoDuration;
use crate::support::text::printable;

/// The longest pause between two attempts to rejoin the cluster, unless `retry_interval` is longer.
const REJOIN_INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);
/// Number of calls to unreached addresses by the whole cluster per `retry_interval`. By default one every 10 seconds.
const UNREACHED_ATTEMPTS: f64 = 3.0;

/// Joins the members at these addresses. Fails if no address answers, or the node has left.
pub(crate) async fn join(serf: &Serf, addresses: &[String], replay: bool) -> Result<Joined, Error> {
    log::info!(target: "agent", "joining: [{}] replay: {replay}", printable(&addresses.join(" ")));
    let result = if replay { serf.join_and_replay(addresses).await } else { serf.join(addresses).await };
    result
        .map_err(with_hints)
        .inspect(|joined| log::info!(target: "agent", "joined: {} nodes", joined.contacted.len()))
        .inspect_err(|error| log::warn!(target: "agent", "error joining: {}", on_one_line(error)))
}

/// Joins one address without a line in the log.
async fn join_quietly(serf: &Serf, address: &str, replay: bool) -> Result<Joined, Error> {
    if replay { serf.join_and_replay([address]).await } else { serf.join([address]).await }
}

/// Escapes the texts of other members, and adds a hint to failures at the default RPC port, where agents close gossip
/// connections without an answer.
fn with_hints(mut error: Error) -> Error {
    let Error::NotJoined(JoinFailures(failures)) = &mut error else { return error };
    for failure in failures {
        let JoinFailure::Contact { address, reason } = failure else { continue };
        let mut text = printable(&reason.to_string());
        if address.port == 7373 && !text.starts_with("dial ") {
            text += " (7373 is the RPC port; join a member at its gossip port, 7946)";
        }
        *reason = ExchangeError::Io(text);
    }
    error
}

/// Formats an error on one line, for the log: `2 errors occurred: failed to join ...; failed to join ...`.
pub(crate) fn on_one_line(error: &Error) -> String {
    let Error::NotJoined(JoinFailures(failures)) = error else { return printable(&error.to_string()) };
    let reasons: Vec<String> = failures.iter().map(JoinFailure::to_string).collect();
    let errors = if reasons.len() == 1 { "error" } else { "errors" };
    printable(&format!("{} {errors} occurred: {}", reasons.len(), reasons.join("; ")))
}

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
    match join_quietly(serf, &unreached[at], replay).await {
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
    pub(crate) fn new(serf: &Serf, Config { settings, .. }: &Config) -> Self {
        let (replay, attempts_max) = (settings.replay_on_join, settings.retry_max_attempts);
        let interval = settings.retry_interval.to_std();
        Self { serf: serf.clone(), replay, interval, attempts_max, has_joined: false }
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

    async fn keep_joined(&mut self, addresses: &[String]) {
        // After a reload, the list may have new addresses.
        let mut unreached = addresses.to_vec();
        let mut seeds = Seeds::new(&self.serf, self.replay);
        let mut failures = 0;
        while !self.has_joined {
            log::info!(target: "agent", "Joining cluster...(replay: {})", self.replay);
            let result = join(&self.serf, addresses, self.replay).await;
            seeds.note(&result);
            match result {
                Ok(joined) => {
                    log_joined(&joined);
                    (unreached, self.has_joined) = (failed_addresses(joined.failed), true);
                }
                Err(error @ Error::NotJoined(_)) => {
                    failures += 1;
                    let is_last = self.attempts_max > 0 && failures > self.attempts_max;
                    // A node that has live peers continues: a wrong address list in a reload must not end it.
                    if is_last && !is_any_alive(&self.others()) {
                        return log::error!(target: "agent", "maximum retry join attempts made, exiting");
                    }
                    log_failed(&error, self.interval);
                }
                // The node is leaving.
                Err(_) => pending().await,
            }
            if self.has_joined {
                seeds.wait(self.interval).await;
            } else {
                seeds.wait_for_answer(self.interval).await;
            }
        }
        let (mut pause, mut isolation) = (self.interval, Isolation::default());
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
                Ok(_) => {
                    let wait = GoDuration::from(wait);
                    log::info!(target: "agent", "only this node itself answered, retrying in {wait}");
                }
                Err(error @ Error::NotJoined(_)) => log_failed(&error, wait),
                Err(_) => break,
            }
            seeds.wait(wait).await;
            pause = (pause * 2).min(REJOIN_INTERVAL_MAX.max(self.interval));
        }
        // The cause of the node's end also ends the agent, with its own exit code.
        pending().await
    }

    /// The states of the other members.
    fn others(&self) -> Vec<Status> {
        self.serf.members().iter().filter(|it| it.name != *self.serf.name()).map(|it| it.status).collect()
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
    use serfdom::Address;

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

    #[test]
    fn join_failure_is_escaped_and_names_the_gossip_port() {
        let error_text = |port, reason: &str| {
            let address = Address::new(&[127, 0, 0, 1], port);
            let failure = JoinFailure::Contact { address, reason: ExchangeError::Io(reason.into()) };
            with_hints(Error::NotJoined(JoinFailures(vec![failure]))).to_string()
        };
        assert!(error_text(7373, "EOF").contains("EOF (7373 is the RPC port; join "));
        assert!(
            !error_text(7373, "dial tcp 127.0.0.1:7373: connect: connection refused").contains("RPC port")
        );
        assert!(!error_text(7946, "EOF").contains("RPC port"));
        assert!(error_text(7946, "remote error: \u{1b}[2J\nx").contains(r"remote error: \x1b[2J\nx"));
    }

    #[test]
    fn join_errors_are_formatted_on_one_line() {
        let failure = |port, reason: &str| JoinFailure::Contact {
            address: Address::new(&[127, 0, 0, 1], port),
            reason: ExchangeError::Io(reason.into()),
        };
        let error = Error::NotJoined(JoinFailures(vec![failure(1, "refused"), failure(2, "a\nb")]));
        assert_eq!(
            on_one_line(&error),
            "2 errors occurred: failed to join 127.0.0.1:1: refused; failed to join 127.0.0.1:2: a\\nb"
        );
    }
}
