//! One join, with its log lines and hints. Clients and the tasks that join by themselves share it.

use std::cell::LazyCell;

use serfdom::address::SourceEntry;
use serfdom::text::{clean, with_causes};
use serfdom::{Error, ExchangeError, JoinFailure, JoinFailures, Joined, ResolveError, Serf};
use serfdom_config::seeds::resolver_flaw;
use serfdom_support::text::printable;

/// Maximum number of addresses in the join of a client. Joins run one after another, so a long list would delay all
/// others. One address that answers is enough to learn about all members.
const ADDRESSES_MAX: usize = 256;
/// The default port for RPC. Agents close a gossip connection to it without an answer.
const RPC_PORT: u16 = 7373;

/// Why the join of a client has failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("too many addresses for one join: {0}; the limit is {ADDRESSES_MAX}")]
    TooManyAddresses(usize),
    #[error(
        "a client cannot join exec= or dnssrv+; name an address, or add the entry to 'retry_join' and reload"
    )]
    Source,
    #[error("{}", as_list(.0))]
    Node(#[from] Error),
}

pub(super) async fn join_for_client(
    serf: &Serf,
    addresses: &[String],
    replay: bool,
) -> Result<usize, JoinError> {
    if addresses.len() > ADDRESSES_MAX {
        return Err(JoinError::TooManyAddresses(addresses.len()));
    }
    // The node would reject them too, but only after a log line with the whole command.
    if addresses.iter().any(|address| SourceEntry::parse(clean(address)).is_some()) {
        return Err(JoinError::Source);
    }

    let joined = join(serf, addresses, replay).await?;
    Ok(joined.contacted.len())
}

/// Joins the members at these addresses. Fails if no address answers, or the node has left.
pub async fn join(serf: &Serf, addresses: &[String], replay: bool) -> Result<Joined, Error> {
    log_attempt(addresses, replay);
    let result = if replay { serf.join_and_replay(addresses).await } else { serf.join(addresses).await };

    let result = result.map_err(with_hints);
    match &result {
        Ok(joined) => log_contacted(joined),
        Err(error) => log_error(error),
    }
    result
}

pub fn log_attempt(addresses: &[String], replay: bool) {
    log::info!(target: "agent", "joining: [{}] replay: {replay}", printable(&addresses.join(" ")));
}

pub fn log_contacted(joined: &Joined) {
    log::info!(target: "agent", "joined: {} nodes", joined.contacted.len());
}

pub fn log_error(error: &Error) {
    log::warn!(target: "agent", "error joining: {}", on_one_line(error));
}

/// Escapes the texts of other members, and adds a hint to failed lookups, to closed connections and to failures at [`RPC_PORT`].
pub fn with_hints(mut error: Error) -> Error {
    let Error::NotJoined(JoinFailures(failures)) = &mut error else { return error };

    let flaw = LazyCell::new(resolver_flaw);
    for failure in failures {
        if let JoinFailure::Resolve { reason: ResolveError::Lookup { reason, .. }, .. } = failure
            && let Some(flaw) = &*flaw
            // A lookup of SRV records has already named the flaw.
            && !reason.contains(flaw)
        {
            *reason += &format!("; {flaw}");
        }

        let JoinFailure::Contact { address, reason } = failure else { continue };
        let mut text = printable(&reason.to_string());
        if address.port == RPC_PORT && !reason.is_dial() {
            text += " (7373 is the RPC port; join a member at its gossip port, 7946)";
        } else if *reason == ExchangeError::Closed {
            text += " (it closed the connection; check that both sides have the same gossip.label)";
        }
        *reason = ExchangeError::Io(text);
    }
    error
}

/// The text of HashiCorp's agent, which has a line for each address.
pub fn as_list(error: &Error) -> String {
    describe(error, |reasons| format!("\n\t* {}\n\n", reasons.join("\n\t* ")))
}

/// Formats an error on one line, for the log: `2 errors occurred: failed to join ...; failed to join ...`.
pub fn on_one_line(error: &Error) -> String {
    printable(&describe(error, |reasons| format!(" {}", reasons.join("; "))))
}

fn describe(error: &Error, list: fn(&[String]) -> String) -> String {
    let Error::NotJoined(JoinFailures(failures)) = error else { return error.to_string() };

    let reasons: Vec<_> = failures.iter().map(|failure| with_causes(failure)).collect();
    let errors = if reasons.len() == 1 { "error" } else { "errors" };
    format!("{} {errors} occurred:{}", reasons.len(), list(&reasons))
}

#[cfg(test)]
mod tests {
    use serfdom::Address;

    use super::*;

    #[test]
    fn join_failure_is_escaped_and_names_the_gossip_port() {
        let error_text = |port, reason: &str| {
            let address = Address::new(&[127, 0, 0, 1], port);
            let failure = JoinFailure::Contact { address, reason: ExchangeError::Io(reason.into()) };
            as_list(&with_hints(Error::NotJoined(JoinFailures(vec![failure]))))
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
