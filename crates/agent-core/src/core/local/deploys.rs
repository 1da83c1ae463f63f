//! The I/O of [deploys](serfdom_discovery::deploy): `deploys.json`, the script, and the plans in the shared values.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use serfdom::proto::serf::trust::PLAN_PREFIX;
use serfdom::{Serf, StateError};
use serfdom_discovery::deploy::{Failure, Plans, Record, read_plans};
use serfdom_discovery::local::services::{DeployJob, DeployRecords};
use serfdom_support::files::{self, FileError};
use serfdom_support::shell::{self, CommandError};
use serfdom_support::task::unblock;

use super::error::ReadError;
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
}

impl DeployFile {
    /// Without a readable file, each instance installs its service's version again.
    pub(super) fn open(data_dir: Option<&Path>, unused: &mut Vec<UnusedFile>) -> Result<Self, ReadError> {
        let path = data_dir.map(|directory| directory.join(NAME));
        let mut content = Content { format: FORMAT, services: DeployRecords::new() };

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

    fn write(&self, key: String, record: Record) -> Result<(), FileError> {
        let Some(path) = &self.path else { return Ok(()) };
        let mut content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
        content.services.insert(key, record);

        let bytes = serde_json::to_vec_pretty(&*content).expect("all keys are strings");
        serfdom::files::replace(path, &bytes).map_err(FileError::of("write", path))
    }
}

/// Returns the ID of the service, and the result. Dropping the future kills the script.
pub(super) async fn run(job: DeployJob, file: Arc<DeployFile>) -> (String, Result<(), Failure>) {
    let result = store_and_run(&job, file).await;
    if let Err(Failure { error, output }) = &result {
        let (id, version) = (&job.service.id, &job.work.record.version);
        log::warn!(target: "agent", "failed to deploy service '{id}': version={version} error={error:?} output={output:?}");
    }
    (job.service.id.into(), result)
}

async fn store_and_run(job: &DeployJob, file: Arc<DeployFile>) -> Result<(), Failure> {
    let (key, record) = (job.key(), job.work.record.clone());
    let stored = unblock(move || file.write(key, record).map_err(|error| error.to_string())).await;
    stored
        .unwrap_or_else(|interrupted| Err(interrupted.to_string()))
        .map_err(|output| Failure { error: "its agent cannot store the version".to_owned(), output })?;

    let Some(script) = &job.work.script else { return Ok(()) };
    let variables = [
        ("SERF_DEPLOY_VERSION", job.work.record.version.clone()),
        ("SERF_SERVICE_NAME", job.service.name.to_string()),
        ("SERF_SERVICE_ID", job.service.id.to_string()),
        ("SERF_SERVICE_PORT", job.service.port.to_string()),
    ];
    let result = shell::run_with(&script.run, &variables, script.timeout).await;
    result.map_err(|(error, output)| {
        let error = match error {
            CommandError::Timeout(_) => format!("its command {error}"),
            _ => error.to_string(),
        };
        Failure { error, output }
    })
}

/// The plans of all services, as this node has them now.
pub(crate) fn plans_of(serf: &Serf) -> Result<Plans, StateError> {
    let values = serf.values().list(PLAN_PREFIX)?;
    Ok(read_plans(values.iter().map(|value| (value.key.as_str(), &value.bytes[..]))))
}

/// Passes the plans to the installers until the node has shut down.
pub(super) async fn follow_plans(shared: Arc<Shared>, serf: Serf) {
    let mut watch = serf.values().watch(PLAN_PREFIX);
    let mut has_waited = pin!(serf.wait_for_values().fuse());
    let mut is_confirmed = pin!(serf.caught_up().fuse());
    loop {
        // The certainty is read first. It must not vouch for older values.
        let certainty = serf.knowledge().values;
        if let Ok(plans) = plans_of(&serf) {
            shared.change(|local, _| local.set_plans(plans, certainty));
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
    fn format_1_survives_a_write_for_another_service() {
        let directory = Directory::new();
        let file = open(FORMAT_1, &directory).0.expect("it is valid");
        let record = Record { version: "1.0".into(), order: 1, error: None };
        file.write("db/db".into(), record).expect("the directory is writable");

        let text = std::fs::read_to_string(file.path.expect("it has a directory")).expect("it is written");
        let records = open(&text, &directory).0.expect("it is valid").records();
        assert_eq!(Vec::from_iter(records.values().map(|it| it.version.as_str())), ["v18", "1.0", "v17"]);
        assert_eq!(records["api/api-1"].error.as_deref(), Some("exit status 3"));
    }

    #[test]
    fn damaged_file_is_set_aside_and_a_later_format_is_refused() {
        let directory = Directory::new();
        let (damaged, unused) = open(&FORMAT_1[..40], &directory);
        assert_eq!((damaged.expect("it starts").records().len(), unused), (0, 1));

        assert!(matches!(open(r#"{"format": 2}"#, &directory).0, Err(ReadError::Format { found: 2, .. })));
    }
}
