//! Collects the faults of this agent from its parts, its disk and its clients.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use futures_util::future::join;
use serfdom_client::remote::problems::ContainerReport;
use serfdom_client::remote::reload::ReloadReport;
use serfdom_discovery::history::entry::shortened_reason;
use serfdom_discovery::local::services::RedirectedCheck;
use serfdom_discovery::problems::Facts;
use serfdom_templates::failures::REPORT_LIFETIME;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::core::local::service_files::copied_services;
use crate::core::{Core, data_dir};
use crate::problems::{Fault, Reports, Source};

/// A list doesn't wait longer for a slow disk, and has the faults of the last look instead.
const DISK_WAIT: Duration = Duration::from_secs(1);
/// Limits for the clients with one token.
const ENGINES_MAX: usize = 16;
const CONTAINERS_MAX: usize = 100;

/// The digest of the values when the files last had no fault. It is locked while a thread reads them.
pub(in crate::core) type SoundDisk = Arc<Mutex<Option<u64>>>;

impl Core {
    /// Where the parts of the agent report their faults.
    pub fn reports(&self) -> &Reports {
        self.telemetry.reports()
    }

    /// The facts that the agent has about itself. They read no member.
    pub(super) fn own_facts(&self) -> Facts {
        let stats = self.serf.stats();
        Facts {
            gauges: stats.gauges,
            reached_limit: (stats.gossip.refused_claims > 0).then_some(self.members_max),
            reported: self.own_faults(),
            onsets: self.reports().onsets(),
            ..Facts::new(self.name().clone(), SystemTime::now())
        }
    }

    fn own_faults(&self) -> Vec<Fault> {
        let mut faults = self.reports().faults();
        for RedirectedCheck { name, owner, target } in self.local.redirected_checks() {
            faults.push(Fault::CheckRedirected { check: name, owner, target });
        }
        faults.extend(self.template_failures.faults());
        faults.extend(self.restarts.failure().map(|error| Fault::RestartFailed { error }));
        faults.extend(
            self.history.write_failure().map(|error| Fault::WriteFailed { what: "its history", error }),
        );
        let excluded = self.rotations.incomplete_exclusion().now_or_never().unwrap_or_default();
        if !excluded.is_empty() && !self.rotations.is_under_way() {
            faults.push(Fault::KeysLocked);
        }
        faults
    }

    /// Looks at the files if they had a fault, or the node has written values or failed to. So an idle agent reads none.
    pub(super) async fn review_disk(&self) {
        let _ = timeout(DISK_WAIT, join(self.examine_disk(false), self.find_copied_services())).await;
    }

    async fn find_copied_services(&self) {
        let (Some(directory), reports) = (self.data_dir.clone(), self.reports().clone()) else { return };
        let fault = |path: PathBuf| Fault::CopiedServices { file: path.display().to_string() };
        let _ =
            spawn_blocking(move || reports.set(Source::Copy, copied_services(&directory).map(fault))).await;
    }

    pub(in crate::core) async fn examine_disk(&self, is_forced: bool) {
        let Some(sound) = self.sound_disk.clone() else { return };
        let mut sound = sound.lock_owned().await;
        let digest = self.serf.values().digest();
        if !is_forced && *sound == Some(digest) && !self.serf.has_failing_disk() {
            return;
        }

        // Reading the services can take long, and a write of values doesn't change them.
        let directory = self.data_dir.clone().filter(|_| is_forced || sound.is_none());
        let (serf, reports) = (self.serf.clone(), self.reports().clone());
        let examine = move || {
            let problems = data_dir::problems(&serf, directory.as_deref());
            *sound = problems.is_empty().then_some(digest);
            reports.set(Source::DataDir, problems.into_iter().map(|problem| Fault::DataDir { problem }));
        };
        let _ = spawn_blocking(examine).await;
    }

    /// Returns false if the token has reported too many engines.
    pub(crate) fn report_containers(&self, token: Option<String>, report: &ContainerReport) -> bool {
        let source = Source::Containers { token: token.clone(), engine: shortened_reason(&report.engine) };
        let is_sibling = |other: &Source| {
            *other != source && matches!(other, Source::Containers { token: its, .. } if *its == token)
        };
        if self.reports().count_sources(is_sibling) >= ENGINES_MAX {
            return false;
        }

        let split = |text: &String| {
            <[&str; 2]>::from(text.split_once(": ").unwrap_or(("a problem", text))).map(shortened_reason)
        };
        let errors =
            report.errors.iter().map(split).map(|[subject, error]| Fault::Containers { subject, error });
        let warnings = report
            .warnings
            .iter()
            .map(split)
            .map(|[subject, error]| Fault::ContainerLabels { subject, error });
        self.reports().set_for(REPORT_LIFETIME, source, errors.chain(warnings).take(CONTAINERS_MAX));
        true
    }

    /// Replaces the problems of the last reload, and adds this one to the history.
    pub fn report_reload(&self, report: &ReloadReport) {
        let rejected = report.errors.iter().cloned().map(|error| Fault::ReloadRejected { error });
        let doomed = report.next_start_errors.iter().cloned().map(|error| Fault::NextStartFails { error });
        let pending = (!report.restart_for.is_empty())
            .then(|| Fault::RestartNeeded { keys: report.restart_for.join(", ") });
        self.reports().set(Source::Reload, rejected.take(1).chain(doomed.take(1)).chain(pending));

        let mut changed = report.changed.clone();
        changed.extend(report.restart_for.iter().map(|key| format!("{key}: needs a restart")));
        self.history.record_reload(&changed, !report.errors.is_empty());
    }
}
