//! Asks the deploy bridge whether it would run a release's scripts, so that no instance leaves the rotation in vain.
//!
//! On a busy server, the bridge may take longer than `serf deploy` waits for one call. So a check goes on across the calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared};
use serfdom_discovery::deploy::{AWAITS_BRIDGE, Failure, Progress, Release};
use serfdom_discovery::service::Service;
use serfdom_support::bridge::{self, Installation};
use tokio::time::{Instant, timeout};

/// How long one call waits for the result. `serf deploy` gives up on a call after 5 seconds.
const CALL_WAIT: Duration = Duration::from_secs(2);
/// A check without a call for this long belongs to an interrupted deploy. The next attempt must not get its old result.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// See [`Local::root_scripts_needed`](serfdom_discovery::local::state::Local::root_scripts_needed).
type Scripts = Vec<(String, Service, Duration)>;
type Outcome = Shared<BoxFuture<'static, Result<(), Failure>>>;

/// The checks that are under way, by the name of their service in lower case.
#[derive(Default)]
pub(super) struct BridgeChecks(Mutex<BTreeMap<String, Check>>);

struct Check {
    release: Release,
    outcome: Outcome,
    asked_at: Instant,
}

impl BridgeChecks {
    /// `None` once the bridge has accepted all scripts. Otherwise, the answer for `serf deploy`.
    pub(super) async fn obstacle(
        &self,
        service: &str,
        release: &Release,
        scripts: Scripts,
    ) -> Option<Progress> {
        if scripts.is_empty() {
            return None;
        }

        let service = service.to_ascii_lowercase();
        let outcome = self.join_or_start(&service, release, scripts);
        let Ok(result) = timeout(CALL_WAIT, outcome).await else {
            return Some(Progress::Working(AWAITS_BRIDGE.to_owned()));
        };

        self.lock().retain(|name, check| *name != service || check.release != *release);
        result.err().map(Progress::Failed)
    }

    fn join_or_start(&self, service: &str, release: &Release, scripts: Scripts) -> Outcome {
        let mut checks = self.lock();
        let earlier = checks.remove(service);
        let earlier = earlier.filter(|it| it.release == *release && it.asked_at.elapsed() < ABANDONED_AFTER);

        let outcome = match earlier {
            Some(earlier) => earlier.outcome,
            None => check_scripts(scripts, release.version.clone()).boxed().shared(),
        };
        let check = Check { release: release.clone(), outcome: outcome.clone(), asked_at: Instant::now() };
        checks.insert(service.to_owned(), check);
        outcome
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Check>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn check_scripts(scripts: Scripts, version: String) -> Result<(), Failure> {
    let mut checked = BTreeSet::new();
    for (script, service, limit) in scripts {
        // The values of an instance that the configuration has accepted can't be the cause, so each script is checked once.
        if !checked.insert(script.clone()) {
            continue;
        }

        if let Err(error) = bridge::check(&script, Installation::new(&service, &version), limit).await {
            let (id, error) = (&service.id, error.to_string());
            log::warn!(target: "agent", "cannot deploy service '{id}': version={version} error={error:?}");
            return Err(Failure::new(error));
        }
    }
    Ok(())
}
