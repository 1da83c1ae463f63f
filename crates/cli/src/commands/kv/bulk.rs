//! What the verbs for many keys have in common: progress, checks, copies and the lines of a dry run.

use std::pin::pin;
use std::time::{Duration, Instant};

use serfdom::StateError;
use serfdom_client::Client;
use serfdom_client::remote::values;
use serfdom_client::remote::values::{Durability, Status, describe_wait};
use tokio::time::timeout;

use super::{call_failed, reason};
use crate::command::Result;
use crate::output::{Output, error_line, escape_control};

/// Long work reports its progress at this interval.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Waits for one long call, and reports the time that has passed.
pub(super) async fn with_progress<T>(activity: &str, work: impl Future<Output = T>) -> T {
    let start = Instant::now();
    let mut work = pin!(work);
    loop {
        match timeout(PROGRESS_INTERVAL, work.as_mut()).await {
            Ok(result) => return result,
            Err(_) => error_line(&format!("{activity} ({} s)...", start.elapsed().as_secs())),
        }
    }
}

/// Fails unless the agent's values are confirmed. `None` from an agent of Serfdom 0.1.
pub(super) async fn confirmed_status(agent: &Client) -> Result<Option<Status>> {
    let status = values::status(agent).await.map_err(call_failed)?;
    if status.as_ref().is_some_and(|status| status.off) {
        return Err(format!("Error: {}", StateError::ValuesOff).into());
    }
    if let Some(status) = &status
        && !status.confirmed
    {
        let wait = describe_wait(&status.awaited, status.withheld);
        return Err(format!("Error: the agent has not caught up with its cluster yet: {wait}").into());
    }
    Ok(status)
}

/// Why confirmed values may differ from those of the other members.
pub(super) fn doubt(status: &Status) -> Option<&'static str> {
    if status.apart {
        Some("at least half of the live members have the values of another cluster")
    } else {
        status.lag_seconds.is_some().then_some("the agent lags behind its peers")
    }
}

/// Fails before the first write if [`wait_for_copies`] cannot succeed.
pub(super) async fn check_copies(agent: &Client, durability: Durability) -> Result {
    values::check_copies(agent, durability).await.map_err(|error| match durability {
        Durability::Copies(_) => format!(
            "Error: {}
Nothing was changed.",
            reason(&error)
        )
        .into(),
        _ => call_failed(error),
    })
}

/// Like [`check_copies`], but only for a number of copies that was asked for. A dry run needs no right to write.
pub(super) async fn check_given_copies(agent: &Client, durability: Durability) -> Result {
    if matches!(durability, Durability::Copies(2..)) { check_copies(agent, durability).await } else { Ok(()) }
}

pub(super) async fn wait_for_copies(agent: &Client, durability: Durability) -> Result {
    let result = with_progress("Waiting for copies", values::flush(agent, durability)).await;
    result.map_err(|error| {
        format!(
            "Error: {}
All changes were still applied on this agent.",
            reason(&error)
        )
        .into()
    })
}

/// Prints a line for each key: the action, a tab and the key.
pub(super) fn print_keys(out: &mut Output, action: &str, keys: &[String]) {
    if !keys.is_empty() {
        let lines: Vec<_> = keys.iter().map(|key| format!("{action}\t{}", escape_control(key))).collect();
        out.line_unless_json(lines.join("\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_that_lags_or_is_apart_is_doubted() {
        for (lag_seconds, apart, is_doubted) in
            [(None, false, false), (Some(5), false, true), (None, true, true)]
        {
            let mut status = Status::default();
            status.lag_seconds = lag_seconds;
            status.apart = apart;
            assert_eq!(doubt(&status).is_some(), is_doubted);
        }
    }
}
