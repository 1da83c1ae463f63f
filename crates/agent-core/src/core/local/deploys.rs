//! The I/O of [deploys](serfdom_discovery::deploy): `deploys.json`, the script, and the plans in the shared values.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::mem;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use serfdom::proto::serf::trust::PLAN_PREFIX;
use serfdom::{Name, Serf, StateError, Status};
use serfdom_discovery::deploy::{Failure, Intents, Plans, Record, read_intents, read_plans};
use serfdom_discovery::local::services::{DeployJob, DeployRecords};
use serfdom_support::bridge::{self, Installation};
use serfdom_support::files::{self, FileError};
use serfdom_support::shell::{self, CommandError, TERMINATION_GRACE};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use super::deploy_log::DeployLog;
use super::deploy_reserve;
use super::error::ReadError;
use super::listening::{is_listening, require_listening, require_reachable};
use super::loopback;
use super::shared::Shared;
use super::unused::UnusedFile;

const NAME: &str = "deploys.json";
const FORMAT: u32 = 1;

/// The versions that this machine has. The copy of a disk has them too, so a clone keeps this file.
pub(super) struct DeployFile {
    /// `None` without a data directory. No service has a `deploy` command then.
    path: Option<PathBuf>,
    content: Mutex<Content>,
}

#[derive(Deserialize, Serialize)]
struct Content {
    format: u32,
    #[serde(default)]
    services: DeployRecords,
    /// The instances that accepted connections at their announced address before a deploy that has not succeeded yet.
    /// It is stored, or repeating a failed deploy would get its release onto one more server each time.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    reachable: BTreeSet<String>,
    /// The instances without a check that have accepted connections before any deploy. Their port stands in for a check.
    /// They stay after a success, because a release may crash later, and would then excuse the next one.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    listening: BTreeSet<String>,
}

/// What a job knows about its instance. Only one with a script looks at the port.
#[derive(Clone, Copy, Default)]
struct Observed {
    has_checks: bool,
    is_reachable: bool,
    is_listening: bool,
}

impl DeployFile {
    /// Without a readable file, each instance installs its service's version again.
    pub(super) fn open(data_dir: Option<&Path>, unused: &mut Vec<UnusedFile>) -> Result<Self, ReadError> {
        let path = data_dir.map(|directory| directory.join(NAME));
        let mut content = Content {
            format: FORMAT,
            services: DeployRecords::new(),
            reachable: BTreeSet::new(),
            listening: BTreeSet::new(),
        };

        if let Some(path) = &path {
            match files::read_own(path).map(|bytes| serde_json::from_slice::<Content>(&bytes)) {
                Ok(Ok(Content { format: found, .. })) if found != FORMAT => {
                    return Err(ReadError::Format { path: path.clone(), found, known: FORMAT });
                }
                Ok(Ok(stored)) => content = stored,
                Ok(Err(source)) => {
                    let error = ReadError::Damaged { path: path.clone(), source };
                    unused.push(UnusedFile::damaged(path, &error.to_string()));
                }
                Err(error) if error.source.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(ReadError::File(error)),
            }
        }
        Ok(Self { path, content: Mutex::new(content) })
    }

    pub(super) fn records(&self) -> DeployRecords {
        self.content.lock().unwrap_or_else(PoisonError::into_inner).services.clone()
    }

    fn was_reachable(&self, key: &str) -> bool {
        self.content.lock().unwrap_or_else(PoisonError::into_inner).reachable.contains(key)
    }

    pub(super) fn was_listening(&self, key: &str) -> bool {
        self.content.lock().unwrap_or_else(PoisonError::into_inner).listening.contains(key)
    }

    fn write(&self, key: String, record: Record, observed: Observed) -> Result<(), FileError> {
        let Some(path) = &self.path else { return Ok(()) };
        let mut content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
        if record.error.is_none() {
            content.reachable.remove(&key);
        } else if observed.is_reachable {
            content.reachable.insert(key.clone());
        }
        if observed.has_checks {
            content.listening.remove(&key);
        } else if observed.is_listening {
            content.listening.insert(key.clone());
        }
        content.services.insert(key, record);

        let bytes = serde_json::to_vec_pretty(&*content).expect("all keys are strings");
        let result = serfdom::files::replace(path, &bytes).or_else(|error| match error.kind() {
            // A bad release may have filled the disk, and the file's own blocks are enough to go back. If this write is
            // torn, the next start finds a damaged file, and installs the service's version again.
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded if path.exists() => {
                serfdom::files::overwrite(path, &bytes)
            }
            _ => Err(error),
        });
        deploy_reserve::keep(files::directory_of(path));
        result.map_err(FileError::of("write", path))
    }
}

/// The jobs that are under way. Dropping this kills their scripts.
pub(super) struct Jobs {
    file: Arc<DeployFile>,
    serf: Serf,
    running: FuturesUnordered<BoxFuture<'static, Ended>>,
    /// By the ID of the service. Dropping one stops its script, or its wait for the listener.
    scripts: BTreeMap<String, oneshot::Sender<()>>,
}

/// The ID of the service, and the end of the script's output.
type Ended = (String, Result<String, Failure>);

impl Jobs {
    pub(super) fn new(file: Arc<DeployFile>, serf: Serf) -> Self {
        Self { file, serf, running: FuturesUnordered::new(), scripts: BTreeMap::new() }
    }

    pub(super) fn start(&mut self, job: DeployJob, root_script: Option<String>) {
        let (sender, stop) = oneshot::channel();
        if job.work.script.is_some() || job.work.time_left.is_some() {
            self.scripts.insert(job.service.id.to_string(), sender);
        }
        self.running.push(run(job, root_script, self.file.clone(), self.serf.clone(), stop).boxed());
    }

    pub(super) fn stop_script(&mut self, id: &str) {
        self.scripts.remove(id);
    }

    /// `None` without any job.
    pub(super) async fn next(&mut self) -> Option<Ended> {
        self.running.next().await
    }

    /// Returns when no script runs. The disk says already that their deploys were interrupted.
    pub(super) async fn stop_all(&mut self) {
        self.scripts.clear();
        // A write to a disk that hangs must not keep the agent from stopping.
        let _ = timeout(2 * TERMINATION_GRACE, mem::take(&mut self.running).count()).await;
    }
}

async fn run(
    job: DeployJob,
    root_script: Option<String>,
    file: Arc<DeployFile>,
    serf: Serf,
    stop: oneshot::Receiver<()>,
) -> Ended {
    let result = store_and_run(&job, root_script, file, &serf, stop).await;
    if let Err(Failure { error, output }) = &result {
        let (id, version) = (&job.service.id, &job.work.record.version);
        log::warn!(target: "agent::private", "failed to deploy service '{id}': version={version} error={error:?} output={output:?}");
    }
    (job.service.id.into(), result)
}

async fn store_and_run(
    job: &DeployJob,
    root_script: Option<String>,
    file: Arc<DeployFile>,
    serf: &Serf,
    mut stop: oneshot::Receiver<()>,
) -> Result<String, Failure> {
    let data_dir = file.path.as_deref().map(|path| files::directory_of(path).to_owned());
    let (key, record) = (job.key(), job.work.record.clone());
    if let Some(limit) = job.work.time_left {
        tokio::select! {
            biased;
            result = require_port(job, &file, serf, limit) => result?,
            _ = &mut stop => return Err(Failure::new("it was stopped before it accepted connections")),
        }
    }

    let observed = observe(job, serf).await;
    store(move || file.write(key, record, observed)).await?;

    let (Some(settings), Some(data_dir)) = (&job.work.script, data_dir) else { return Ok(String::new()) };
    let mut log = DeployLog::begin(&data_dir, &job.service.id, &job.work.record.version).await;
    let (installation, stop) = (Installation::new(&job.service, &job.work.record.version), stop.map(drop));
    let result = match root_script {
        Some(name) => bridge::run(&name, installation, &mut log, settings.timeout, stop).await,
        None => {
            shell::run_logged(&settings.run, &installation.variables(), &mut log, settings.timeout, stop)
                .await
        }
    };
    let output = log.tail();

    match result {
        Ok(()) => Ok(output),
        Err(error @ (CommandError::Timeout(_) | CommandError::Stopped)) => {
            Err(Failure { error: format!("its command {error}"), output })
        }
        Err(error) => Err(Failure { error: error.to_string(), output }),
    }
}

async fn observe(job: &DeployJob, serf: &Serf) -> Observed {
    let mut observed = Observed { has_checks: job.has_checks, ..Observed::default() };
    if job.work.script.is_none() {
        return observed;
    }

    if let Some(endpoint) = loopback::endpoint(&job.service, serf) {
        observed.is_reachable = loopback::accepts(endpoint).await;
    }
    observed.is_listening =
        !job.has_checks && (observed.is_reachable || is_listening(&job.service, serf).await);
    observed
}

/// Waits until the instance accepts connections as it did before its script.
async fn require_port(
    job: &DeployJob,
    file: &DeployFile,
    serf: &Serf,
    limit: Duration,
) -> Result<(), Failure> {
    let (key, end) = (job.key(), Instant::now() + limit);
    if file.was_reachable(&key) {
        require_reachable(&job.service, serf, end).await?;
    }
    if !job.has_checks && file.was_listening(&key) {
        require_listening(&job.service, serf, end).await?;
    }
    Ok(())
}

/// The cause names a path, so only `serf deploy` and the log get it.
async fn store(work: impl FnOnce() -> Result<(), FileError> + Send + 'static) -> Result<(), Failure> {
    spawn_blocking(move || work().map_err(|error| error.to_string()))
        .await
        .unwrap_or_else(|interrupted| Err(interrupted.to_string()))
        .map_err(|output| Failure { error: "its agent cannot store the version".to_owned(), output })
}

/// The plans of all services, as this node has them now.
pub(crate) fn plans_of(serf: &Serf) -> Result<Plans, StateError> {
    let values = serf.values().list(PLAN_PREFIX)?;
    Ok(read_plans(values.iter().map(|value| (value.key.as_str(), &value.bytes[..]))))
}

/// Like [`plans_of`], for the latest deploy of each service.
pub(crate) fn intents_of(serf: &Serf) -> Result<Intents, StateError> {
    let values = serf.values().list(PLAN_PREFIX)?;
    Ok(read_intents(values.iter().map(|value| (value.key.as_str(), &value.bytes[..]))))
}

/// How long each failed member has been so.
pub(crate) fn down_times(serf: &Serf) -> BTreeMap<Name, Duration> {
    let failed = serf.conditions().into_iter().filter(|(member, _)| member.status == Status::Failed);
    failed.map(|(member, it)| (member.name, it.since.elapsed().unwrap_or_default())).collect()
}

/// Passes the plans and the intents to the installers until the node has shut down.
pub(super) async fn follow_plans(shared: Arc<Shared>, serf: Serf) {
    let mut watch = serf.values().watch(PLAN_PREFIX);
    let mut has_waited = pin!(serf.wait_for_values().fuse());
    let mut is_confirmed = pin!(serf.caught_up().fuse());
    loop {
        // The certainty is read first. It must not vouch for older values.
        let certainty = serf.knowledge().values;
        // A rollback writes its intent before its version, so this order never finds that version without the intent.
        if let (Ok(plans), Ok(intents)) = (plans_of(&serf), intents_of(&serf)) {
            shared.change(|local, _| {
                local.set_plans(plans, certainty);
                local.set_intents(intents);
            });
        }

        tokio::select! {
            changes = watch.changed() => if changes.is_err() { return },
            _ = &mut has_waited => {}
            _ = &mut is_confirmed => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    const FORMAT_1: &str = r#"{"format": 1, "services": {
        "api/api-1": {"version": "v18", "order": 1798832000000000, "error": "exit status 3"},
        "web/web": {"version": "v17", "order": 1798831000000000}}}"#;

    fn open(text: &str, directory: &Directory) -> (Result<DeployFile, ReadError>, usize) {
        let (path, mut unused) = (directory.write(NAME, text), Vec::new());
        (DeployFile::open(path.parent(), &mut unused), unused.len())
    }

    #[test]
    fn format_1_tells_whether_the_script_of_a_failed_deploy_has_succeeded() {
        let text = r#"{"format": 1, "services": {
            "api/api": {"version": "v18", "order": 2, "error": "not healthy after 2m0s", "installed": true},
            "web/web": {"version": "v18", "order": 2, "error": "not healthy after 2m0s"}}}"#;
        let records = open(text, &Directory::new()).0.expect("it is valid").records();

        assert_eq!(["api/api", "web/web"].map(|key| records[key].is_installed), [true, false]);
    }

    #[test]
    fn format_1_survives_a_write_for_another_service() {
        let directory = Directory::new();
        let file = open(FORMAT_1, &directory).0.expect("it is valid");
        let record = Record { version: "1.0".into(), order: 1, ..Record::default() };
        file.write("db/db".into(), record, Observed::default()).expect("the directory is writable");

        let text = std::fs::read_to_string(file.path.expect("it has a directory")).expect("it is written");
        let records = open(&text, &directory).0.expect("it is valid").records();
        assert_eq!(records.values().map(|it| it.version.as_str()).collect::<Vec<_>>(), ["v18", "1.0", "v17"]);
        assert_eq!(records["api/api-1"].error.as_deref(), Some("exit status 3"));
    }

    #[test]
    fn port_stands_in_for_a_check_across_successes_and_restarts_until_the_service_has_one() {
        let directory = Directory::new();
        let file = open(r#"{"format": 1, "listening": ["web/web"]}"#, &directory).0.expect("it is valid");
        let write = |key: &str, observed: Observed| {
            file.write(key.to_owned(), Record::default(), observed).expect("the directory is writable");
            let stored = DeployFile::open(Some(directory.path()), &mut Vec::new()).expect("it is valid");
            stored.was_listening(key)
        };

        assert!(write("web/web", Observed::default()));
        assert!(!write("web/web", Observed { has_checks: true, ..Observed::default() }));
        assert!(!write("worker/worker", Observed::default()));
        assert!(write("api/api", Observed { is_listening: true, ..Observed::default() }));
    }

    #[test]
    fn damaged_file_is_set_aside_and_a_later_format_is_refused() {
        let directory = Directory::new();
        let (damaged, unused) = open(&FORMAT_1[..40], &directory);
        assert_eq!((damaged.expect("it starts").records().len(), unused), (0, 1));

        assert!(matches!(open(r#"{"format": 2}"#, &directory).0, Err(ReadError::Format { found: 2, .. })));
    }
}
