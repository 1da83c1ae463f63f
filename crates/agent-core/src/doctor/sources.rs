//! The seed sources in a join list. Any client may ask for a diagnosis, so no command runs here.

use std::time::Duration;

use futures_util::future::join_all;
use serfdom::SeedSource;
use serfdom_client::message::Finding;
use serfdom_config::seeds::{JoinList, Source};

use super::{Fault, finding};

/// How long the failure of a command is reported on a node with peers. Such a node seldom runs it again.
const REPORTED_FOR: Duration = Duration::from_secs(5 * 60);

/// Returns the addresses of a list with those of its sources, and a finding for each source that has none.
/// `is_needed` is false if the members are examined instead of the addresses.
pub(super) async fn addresses(list: &JoinList, is_needed: bool) -> (Vec<String>, Vec<Finding>) {
    let results = join_all(list.sources().iter().map(|source| listed(source, is_needed))).await;

    let mut addresses = list.addresses().to_vec();
    let mut findings = Vec::new();
    for (source, result) in list.sources().iter().zip(results) {
        match result {
            Ok(listed) => addresses.extend(listed),
            Err(fault) => findings.push(finding(&fault, b"", source.name())),
        }
    }
    (addresses, findings)
}

async fn listed(source: &Source, is_needed: bool) -> Result<Vec<String>, Fault> {
    if !source.is_command() {
        return source.ask().await.map_err(|error| Fault::NoSrvRecords { error: error.to_string() });
    }

    let Some(last) = source.last_answer() else {
        return if is_needed { Err(Fault::CommandNotRun) } else { Ok(Vec::new()) };
    };
    let ago = last.time.elapsed();
    if !is_needed && ago > REPORTED_FOR {
        return Ok(Vec::new());
    }
    last.result.map_err(|error| Fault::CommandFailed { error: error.to_string(), ago: ago.as_secs() })
}
