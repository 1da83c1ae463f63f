//! Does the work that `Local` returns. The task sleeps without a timer while there is none.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom::proto::serf::Readiness;
use serfdom::{NodeState, Serf, Tags};
use serfdom_config::Config;
use serfdom_discovery::check::Check;
use serfdom_discovery::local::actions::{Action, CheckKey, Target, Write, WriteError};
use serfdom_discovery::local::handover::HandedLocal;
use serfdom_discovery::local::state::{Local, Restored};
use serfdom_discovery::local::tags::LocalTags;
use serfdom_discovery::service::announcement::Records;
use serfdom_discovery::service::placement::{PartChange, place};
use serfdom_discovery::tags::fit;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::attempts::Attempts;
use super::deploys::{self, DeployFile};
use super::error::{NoRoomForDrain, ReadError};
use super::files::Files;
use super::handle::LocalNode;
use super::shared::{Shared, Work};
use super::unused::UnusedFile;
use crate::history::History;
use crate::problems::{Fault, Source};
use crate::telemetry::Telemetry;

/// The time between the starts of two checks. Thousands of them would otherwise connect at once, in each interval.
const START_PAUSE: Duration = Duration::from_millis(1);

/// How long a failed write counts as a problem. One that is still needed is repeated sooner.
const FAILURE_LIFETIME: Duration = Duration::from_secs(15);

/// The first step of a start: the tags and the drain of the last run.
pub struct RestoredTags {
    files: Files,
    tags: LocalTags,
    unused: Vec<UnusedFile>,
}

/// The second step: the checks run, but the node does not. Nothing is written. Dropping this stops the checks.
pub struct StartingNode {
    worker: Worker,
    unused: Vec<UnusedFile>,
    /// False after a handover, which has the results.
    awaits_results: bool,
}

/// The task of a node that runs. Dropping this stops it, and the checks.
pub struct LocalTask {
    node: LocalNode,
    _task: JoinSet<()>,
}

struct Worker {
    shared: Arc<Shared>,
    files: Arc<Files>,
    deploy_file: Arc<DeployFile>,
    /// The task of each check that makes attempts.
    attempts: BTreeMap<CheckKey, JoinSet<()>>,
    /// The earliest time for the first attempt of the next check.
    next_start: Instant,
    /// Whether the agent has what it needs to answer its clients.
    agent_answers: watch::Sender<bool>,
}

impl RestoredTags {
    pub fn read(config: &Config) -> Result<Self, NoRoomForDrain> {
        let files = Files::of(config);
        let mut unused = Vec::new();
        let tags = files.read_tags(config, &mut unused)?;
        Ok(Self { files, tags, unused })
    }

    /// Starts the checks of the node, of the configured services, and of those that the last run has stored or handed over.
    pub fn start_checks(
        self,
        config: &Config,
        handover: Option<HandedLocal>,
        telemetry: Telemetry,
        history: History,
    ) -> Result<StartingNode, ReadError> {
        let Self { mut files, tags, mut unused } = self;
        let awaits_results = handover.is_none();
        let stored = files.read_services(&mut unused)?;
        let deploy_file = DeployFile::open(config.node.data_dir.as_deref(), &mut unused)?;
        let restored =
            Restored { files: files.targets(), tags, stored, report_age: files.read_report_age(), handover };

        let shared = Arc::new(Shared::new(config, restored, telemetry, history));
        shared.change(|local, now| {
            local.restore_deploys(deploy_file.records(), RandomState::new().hash_one(0) as u32, now)
        });
        let mut worker = Worker {
            shared,
            files: Arc::new(files),
            deploy_file: Arc::new(deploy_file),
            attempts: BTreeMap::new(),
            next_start: Instant::now(),
            agent_answers: watch::Sender::new(false),
        };
        for action in worker.shared.poll().actions {
            // A starting node has no other work.
            if let Action::StartCheck(key, check) = action {
                let due = worker.shared.next_attempt(&key);
                let agent_answers = awaits_results.then(|| worker.agent_answers.subscribe());
                worker.start_check(key, check, due, agent_answers);
            }
        }
        Ok(StartingNode { worker, unused, awaits_results })
    }
}

impl StartingNode {
    /// Whether a check makes attempts, so that [`Self::first_results`] may take time.
    pub fn has_attempts(&self) -> bool {
        self.awaits_results && !self.worker.attempts.is_empty()
    }

    /// Waits until no check fails only for lack of a result. After a handover, it returns at once.
    pub async fn first_results(&self) {
        if self.awaits_results {
            self.worker.shared.first_results().await;
        }
    }

    /// The checks that fail only for lack of a result. Those of services are named `ID/NAME`.
    pub fn pending(&self) -> Vec<String> {
        self.worker.shared.read(|local| local.pending().collect())
    }

    /// The tags with which the node must start.
    pub fn first_tags(&self) -> Tags {
        self.worker.shared.change(|local, _| local.first_tags())
    }

    /// See [`Local::deploy_run`].
    pub fn deploy_run(&self) -> Option<u32> {
        self.worker.shared.read(Local::deploy_run)
    }

    /// The member state with which the node must start, as changes of an empty one.
    pub fn first_member_state(&self) -> Vec<PartChange> {
        self.worker.shared.read(Local::first_member_state)
    }

    /// Announces the services on a node that has just started.
    pub async fn attach(self, serf: &Serf) -> LocalTask {
        let Self { worker, unused, .. } = self;
        for file in unused {
            file.set_aside(serf.has_locked_data_dir());
        }
        worker.shared.change(Local::attach);

        let (has_stopped_checks, receiver) = watch::channel(false);
        let files = worker.files.clone();
        let (shared, deploy_file) = (worker.shared.clone(), worker.deploy_file.clone());
        let node = LocalNode::new(shared, files.clone(), deploy_file, serf.clone(), receiver);
        let mut task = JoinSet::new();
        task.spawn(deploys::follow_plans(worker.shared.clone(), serf.clone()));
        task.spawn(worker.run(serf.clone(), has_stopped_checks));

        // The node may be joining already, so its services do not wait for the disk.
        node.announced().await;
        if serf.has_locked_data_dir() {
            files.merge_services().await;
        }
        LocalTask { node, _task: task }
    }
}

impl LocalTask {
    pub fn node(&self) -> &LocalNode {
        &self.node
    }
}

impl Worker {
    async fn run(mut self, serf: Serf, has_stopped_checks: watch::Sender<bool>) {
        let mut writes = FuturesUnordered::new();
        let mut deploy_jobs = deploys::Jobs::new(self.deploy_file.clone(), serf.clone());
        let mut is_ready = pin!(has_state(&serf));
        loop {
            let Work { actions, jobs, superseded, deadline } = self.shared.poll();
            jobs.into_iter().for_each(|(job, root_script)| deploy_jobs.start(job, root_script));
            superseded.iter().for_each(|id| deploy_jobs.stop_script(id));
            for action in actions {
                match action {
                    Action::StartCheck(key, check) => self.start_check(key, check, None, None),
                    Action::StopCheck(key) => _ = self.attempts.remove(&key),
                    Action::StopAllChecks => {
                        // The next agent must not find a script of this one still running.
                        tokio::join!(deploy_jobs.stop_all(), self.stop_all_checks());
                        has_stopped_checks.send_replace(true);
                    }
                    Action::Write(content) => writes.push(write(content, self.files.clone(), &serf)),
                }
            }

            tokio::select! {
                () = self.shared.changed() => {}
                () = &mut is_ready, if !*self.agent_answers.borrow() => {
                    self.agent_answers.send_replace(true);
                }
                Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
                Some((id, result)) = deploy_jobs.next() => {
                    self.shared.change(|local, now| local.finish_deploy_job(&id, result, now));
                }
                Some((target, result)) = writes.next() => {
                    // A write that fails because the node has left needs no warning and no repetition.
                    if serf.state() != NodeState::Alive {
                        self.shared.change(|local, now| local.stop(now));
                    }
                    self.shared.change(|local, now| local.end_write(target, &result, now));
                    self.report_write(target, &result);
                    if matches!(target, Target::MemberState | Target::Tags) {
                        self.shared.announcements.send_replace(());
                    }
                }
            }
        }
    }

    fn report_write(&self, target: Target, result: &Result<(), WriteError>) {
        let what = match target {
            Target::ServicesFile => "its services",
            Target::TagsFile => "its tags",
            Target::DrainFile => "its drain",
            Target::LastReportFile => "the time of the last heartbeat",
            Target::MemberState | Target::Tags => return,
        };
        let fault = result.as_ref().err().map(|error| Fault::WriteFailed { what, error: error.to_string() });

        let reports = self.shared.telemetry.reports();
        match target {
            // This write is not repeated, so the file stays wrong until the next one.
            Target::DrainFile => reports.set(Source::Write(what), fault),
            _ => reports.set_for(FAILURE_LIFETIME, Source::Write(what), fault),
        }
    }

    /// `due` is the time of the first attempt, for a check that continues the interval of the last agent.
    fn start_check(
        &mut self,
        key: CheckKey,
        check: Box<Check>,
        due: Option<Instant>,
        agent_answers: Option<watch::Receiver<bool>>,
    ) {
        let earliest = self.next_start.max(Instant::now());
        self.next_start = earliest + START_PAUSE;
        let start = due.map_or(earliest, |due| due.max(earliest));

        let mut task = JoinSet::new();
        task.spawn(
            Attempts { shared: self.shared.clone(), key: key.clone(), check, earliest }
                .run(start, agent_answers),
        );
        self.attempts.insert(key, task);
    }

    /// Returns when the commands of the checks are killed.
    async fn stop_all_checks(&mut self) {
        self.attempts.values_mut().for_each(JoinSet::abort_all);
        for mut task in mem::take(&mut self.attempts).into_values() {
            task.shutdown().await;
        }
    }
}

/// Waits until the node has the services of its cluster, and a moment for the values.
async fn has_state(serf: &Serf) {
    // A node that exchanges no state has nothing to wait for.
    let _ = serf.member_states().caught_up().await;
    serf.wait_for_readiness(Readiness::HasState).await;
}

async fn write(content: Write, files: Arc<Files>, serf: &Serf) -> (Target, Result<(), WriteError>) {
    let target = content.target();
    let not_announced = |error: serfdom::Error| WriteError::Node(Arc::new(error));
    let result = match content {
        Write::ServicesFile(stored) => files.write_services(stored).await,
        Write::TagsFile(tags) => files.write_tags(tags).await,
        Write::DrainFile(is_drained) => files.write_drain(is_drained).await,
        Write::LastReportFile => files.write_last_report().await,
        Write::MemberState(records) => announce(&records, serf).await.map_err(not_announced),
        // Only checks that a reload has removed can exceed the room. The removal of their names announces all tags.
        Write::Tags(tags) if !fit(&tags) => Ok(()),
        Write::Tags(tags) => serf.set_tags(tags).await.map_err(not_announced),
    };
    (target, result)
}

async fn announce(records: &Records, serf: &Serf) -> Result<(), serfdom::Error> {
    let changes = place(&serf.member_states().local(), records);
    if changes.is_empty() { Ok(()) } else { serf.member_states().update_parts(changes).await }
}
