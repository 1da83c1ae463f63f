//! Joins a cluster: once, or in the background for as long as the agent runs.

use std::collections::HashSet;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use serfdom::{Error, ExchangeError, JoinFailure, JoinFailures, Joined, NodeState, Serf, Status};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::config::Config;
use crate::config::duration::GoDuration;
use crate::text::printable;

/// Default port for RPC.
const DEFAULT_RPC_PORT: u16 = 7373;
/// The longest pause between two attempts to rejoin the cluster, unless `retry_interval` is longer.
const REJOIN_INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);

/// Number of calls to unreached addresses by the whole cluster per `retry_interval`. By default one every 10
/// seconds.
const UNREACHED_ATTEMPTS: f64 = 3.0;

/// Joins the members at these addresses.
///
/// # Errors
/// No address answers, or the node has left.
pub(crate) async fn join(serf: &Serf, addresses: &[String], replay: bool) -> Result<Joined, Error> {
    log::info!(target: "agent", "joining: [{}] replay: {replay}", printable(&addresses.join(" ")));
    let result = if replay { serf.join_and_replay(addresses).await } else { serf.join(addresses).await };
    let result = result.map_err(with_hints);
    match &result {
        Ok(joined) => log::info!(target: "agent", "joined: {} nodes", joined.contacted.len()),
        Err(error) => log::warn!(target: "agent", "error joining: {}", on_one_line(error)),
    }
    result
}

/// Configured addresses that have not answered since the agent started.
///
/// Members at these addresses may belong to another part of a split cluster. After a restart of one part,
/// neither part has the other in its member list. So one address is called from time to time, until it
/// answers or a member has it. A member that fails later needs no such calls: the node itself tries to
/// reconnect to it.
#[derive(Debug)]
struct Unreached(Vec<String>);

impl Unreached {
    fn new(failures: Vec<JoinFailure>) -> Self {
        let address = |failure| match failure {
            JoinFailure::Resolve { address, .. } => Some(address),
            JoinFailure::Contact { address, .. } => Some(address.to_string()),
            _ => None,
        };
        Self(failures.into_iter().filter_map(address).collect())
    }

    /// Calls one address at random. The probability falls with the number of members, because each of them
    /// does the same.
    async fn try_one(&mut self, serf: &Serf) {
        if self.0.is_empty() {
            return;
        }
        let members = serf.members();
        let known: HashSet<String> = members.iter().map(|member| member.addr.to_string()).collect();
        self.0.retain(|address| !known.contains(address));
        let present = members.iter().filter(|member| member.status == Status::Alive).count();
        if random() * present as f64 > UNREACHED_ATTEMPTS {
            return;
        }
        let at = (random() * self.0.len() as f64) as usize;
        let Some(address) = self.0.get(at) else { return };
        match serf.join([address]).await {
            Ok(_) => {
                log::info!(target: "agent", "joined {} in the background", printable(address));
                self.0.swap_remove(at);
            }
            Err(error) => log::debug!(target: "agent", "error joining: {}", on_one_line(&error)),
        }
    }
}

/// Calls the addresses that did not answer the first join, until all have answered or the node leaves.
pub(crate) async fn retry_unreached(serf: Serf, failed: Vec<JoinFailure>, interval: Duration) {
    let mut unreached = Unreached::new(failed);
    while !unreached.0.is_empty() {
        sleep(interval).await;
        if serf.state() != NodeState::Alive {
            return;
        }
        unreached.try_one(&serf).await;
    }
}

/// Escapes the texts of other members, and adds a hint to failures at the RPC port, where agents close gossip
/// connections without an answer.
fn with_hints(mut error: Error) -> Error {
    if let Error::NotJoined(JoinFailures(failures)) = &mut error {
        for failure in failures {
            let JoinFailure::Contact { address, reason } = failure else { continue };
            let text = printable(&reason.to_string());
            let is_rpc = address.port == DEFAULT_RPC_PORT && !text.starts_with("dial ");
            let hint =
                if is_rpc { " (7373 is the RPC port; join a member at its gossip port, 7946)" } else { "" };
            *reason = ExchangeError::Io(text + hint);
        }
    }
    error
}

/// Formats an error on one line, for the log: `2 errors occurred: failed to join ...; failed to join ...`.
pub(crate) fn on_one_line(error: &Error) -> String {
    let Error::NotJoined(JoinFailures(failures)) = error else { return printable(&error.to_string()) };
    let reasons: Vec<String> = failures.iter().map(|failure| printable(&failure.to_string())).collect();
    let head = match reasons.len() {
        1 => "1 error occurred".to_owned(),
        n => format!("{n} errors occurred"),
    };
    format!("{head}: {}", reasons.join("; "))
}

/// Joins the members of `retry_join` in the background.
///
/// The first join is retried every `retry_interval`, until an address answers or `retry_max_attempts` retries
/// have failed. After that, the addresses are joined again whenever no other member is alive, with growing
/// pauses. This includes the case that only this node itself answered.
pub(crate) struct RetryJoin {
    serf: Serf,
    replay: bool,
    interval: Duration,
    attempts_max: u64,
    /// Whether an address has answered.
    has_joined: bool,
}

/// Decides whether to join again, from the states of the other members since the address list was set.
#[derive(Debug, Default)]
struct Isolation {
    was_joined: bool,
    /// The other members left on purpose, so there is no cluster to rejoin.
    is_dissolved: bool,
}

impl Isolation {
    fn needs_join(&mut self, others: &[Status]) -> bool {
        if is_any_alive(others) {
            *self = Self { was_joined: true, is_dissolved: false };
            return false;
        }
        // Members that left are removed from the member list after a time. That changes nothing.
        if !others.is_empty() {
            self.is_dissolved = self.was_joined && !others.contains(&Status::Failed);
        }
        !self.is_dissolved
    }
}

fn is_any_alive(members: &[Status]) -> bool {
    members.iter().any(|status| matches!(status, Status::Alive | Status::Leaving))
}

impl RetryJoin {
    pub(crate) fn new(serf: &Serf, config: &Config) -> Self {
        Self {
            serf: serf.clone(),
            replay: config.settings.replay_on_join,
            interval: config.settings.retry_interval.to_std(),
            // As in HashiCorp's Serf, a negative number means no limit.
            attempts_max: config.settings.retry_max_attempts.try_into().unwrap_or(0),
            has_joined: false,
        }
    }

    /// Returns when the first join is given up. The agent must end then. A new address list takes effect at
    /// once, even during a join.
    pub(crate) async fn run(mut self, mut lists: watch::Receiver<Vec<String>>) {
        loop {
            let addresses = lists.borrow_and_update().clone();
            tokio::select! {
                () = self.keep_joined(&addresses) => return,
                Ok(()) = lists.changed() => {}
            }
        }
    }

    async fn keep_joined(&mut self, addresses: &[String]) {
        if addresses.is_empty() {
            return pending().await;
        }
        // After a reload, the list may have new addresses.
        let mut unreached = Unreached(addresses.to_vec());
        if !self.has_joined {
            let Some(joined) = self.join_first(addresses).await else { return };
            unreached = Unreached::new(joined.failed);
            self.has_joined = true;
            sleep(self.interval).await;
        }
        let mut pause = self.interval;
        let mut isolation = Isolation::default();
        while self.serf.state() == NodeState::Alive {
            if !isolation.needs_join(&self.others()) {
                unreached.try_one(&self.serf).await;
                pause = self.interval;
                sleep(pause).await;
                continue;
            }
            let wait = with_jitter(pause);
            log::info!(target: "agent", "no other member is alive, joining again");
            match join(&self.serf, addresses, self.replay).await {
                Ok(joined) if is_any_alive(&self.others()) => log_joined(&joined),
                Ok(_) => {
                    let wait = GoDuration::from(wait);
                    log::info!(target: "agent", "only this node itself answered, retrying in {wait}");
                }
                Err(error @ Error::NotJoined(_)) => log_failed(&error, wait),
                Err(_) => break,
            }
            sleep(wait).await;
            pause = (pause * 2).min(REJOIN_INTERVAL_MAX.max(self.interval));
        }
        // The cause of the node's end also ends the agent, with its own exit code.
        pending().await
    }

    /// Joins until an address answers. Returns `None` if it gives up.
    async fn join_first(&self, addresses: &[String]) -> Option<Joined> {
        let mut failures = 0;
        loop {
            log::info!(target: "agent", "Joining cluster...(replay: {})", self.replay);
            match join(&self.serf, addresses, self.replay).await {
                Ok(joined) => {
                    log_joined(&joined);
                    return Some(joined);
                }
                Err(error @ Error::NotJoined(_)) => {
                    failures += 1;
                    // A node that has live peers continues: a wrong address list in a reload must not end it.
                    if self.attempts_max > 0 && failures > self.attempts_max && !is_any_alive(&self.others())
                    {
                        log::error!(target: "agent", "maximum retry join attempts made, exiting");
                        return None;
                    }
                    log_failed(&error, self.interval);
                    sleep(self.interval).await;
                }
                // The node is leaving.
                Err(_) => return pending().await,
            }
        }
    }

    /// The states of the other members.
    fn others(&self) -> Vec<Status> {
        let members = self.serf.members();
        members.iter().filter(|member| member.name != *self.serf.name()).map(|member| member.status).collect()
    }
}

fn log_joined(joined: &Joined) {
    let contacted = joined.contacted.len();
    log::info!(target: "agent", "Join completed. Synced with {contacted} initial agents");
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
    let pause = pause.mul_f64(1.0 - 0.5 * random());
    Duration::from_millis(u64::try_from(pause.as_millis()).unwrap_or(u64::MAX))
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
