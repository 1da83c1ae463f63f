//! Takes one instance through a deploy: out of rotation, the script, the checks, and back.
//!
//! An instance that is in rotation only leaves it when `serf deploy` asks. Otherwise a whole site would restart at once
//! after a partition. One that is out of rotation anyway installs the service's version by itself, before it returns.
//!
//! The deploy is stored as failed *before* the script starts, and as successful once the checks pass. So
//! after a power failure, a half-installed version is never taken for a good one.

use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::Certainty;
use serfdom_proto::swim::Instant;
use serfdom_proto::text::go_duration;

use super::deployment::{Deployment, Stage};
use super::plan::Release;

const INTERRUPTED: &str = "its agent stopped in the middle of it";
/// The pause before another try to install the service's version. It doubles after each failure.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);

/// The `deploy` setting of a service.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct Settings {
    #[debug(skip)] // It may have a secret.
    pub run: String,
    pub drain_time: Duration,
    pub timeout: Duration,
    pub health_timeout: Duration,
}

/// What is stored about an instance: its release, and the error if the deploy has not succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Record {
    pub version: String,
    pub order: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Failure {
    /// The reason of the failure, which all members see.
    pub error: String,
    /// The end of what the script has printed. It may be secret, so only `serf deploy` and the log get it.
    pub output: String,
}

/// The caller must store the record, then run the script if there is one, and report the result.
#[derive(Debug)]
pub struct Work {
    pub record: Record,
    pub script: Option<Settings>,
    /// Present if the record is that of a success. An instance that was reachable before may take this long to be so again.
    pub time_left: Option<Duration>,
}

/// What `serf deploy` asks of an instance about a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Install it, unless the instance has its version.
    Install,
    /// Install it, even if the instance has its version from an earlier run.
    Reinstall,
    /// Count it as failed, because the instance didn't stay healthy with it.
    Reject(String),
}

/// The answer to a request for a release.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// The deploy is under way. The text describes its current step.
    Working(String),
    Done,
    Failed(Failure),
    /// A later deploy has begun, which installs the version in this field.
    Superseded(String),
}

/// What an installer needs to know of its node.
pub(crate) struct Surroundings<'a> {
    /// The release that the cluster has stored for the service. `certainty` tells how far it can be trusted.
    pub(crate) wanted: Option<&'a Release>,
    pub(crate) certainty: Certainty,
    /// Whether a drain or a check keeps the instance out of rotation.
    pub(crate) is_out: bool,
    /// A drained machine is under maintenance, so nothing starts there by itself.
    pub(crate) is_node_drained: bool,
    /// Describes a check of the service that doesn't pass, if there is one.
    pub(crate) failing_check: Option<String>,
    /// Whether such a check has really failed, and doesn't just wait for its first result.
    pub(crate) is_broken: bool,
    /// Whether the script of another instance of the service runs. They often share a checkout or a package manager.
    pub(crate) is_script_taken: bool,
}

pub(crate) struct Installer {
    pub(crate) settings: Settings,
    /// The release that is installed or being installed. `None` on a new machine, until it has learnt whether
    /// the service has a version.
    release: Option<Release>,
    /// The last failure. It stays during automatic retries, so that the problem doesn't come and go.
    failure: Option<Failure>,
    phase: Phase,
    /// A request that waits for the current work to end.
    requested: Option<Release>,
    /// Whether `requested` interrupts a running script even if that installs the same version.
    is_forced: bool,
    is_busy: bool,
    is_unsaved: bool,
    was_out: bool,
    /// When the instance's drain time ends, so that its traffic is over. `None` while it is in rotation.
    drained_at: Option<Instant>,
    /// The end of what the last script has printed. It may explain why the checks fail afterwards.
    output: String,
    retry_pause: Duration,
}

/// The steps of a deploy. In every phase but `Running`, the instance is held out of rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    Waiting,
    Draining,
    Installing,
    Checking { until: Instant },
    Storing,
    Failed { retry_at: Instant },
}

impl Failure {
    pub fn new(error: impl Into<String>) -> Self {
        Self { error: error.into(), output: String::new() }
    }
}

impl Surroundings<'_> {
    /// Whether an instance may install the service's version by itself.
    fn may_install(&self) -> bool {
        self.certainty.is_whole() && !self.is_node_drained
    }
}

impl Installer {
    /// `is_serving` is whether the instance may be in rotation already, as at a reload.
    pub(crate) fn new(settings: Settings, is_serving: bool) -> Self {
        Self {
            settings,
            release: None,
            failure: None,
            phase: if is_serving { Phase::Running } else { Phase::Waiting },
            requested: None,
            is_forced: false,
            is_busy: false,
            is_unsaved: false,
            was_out: false,
            drained_at: None,
            output: String::new(),
            retry_pause: RETRY_PAUSE_MIN,
        }
    }

    pub(crate) fn restore(&mut self, Record { version, order, error }: Record, now: Instant) {
        self.release = Some(Release { version, order });
        if let Some(error) = error {
            self.failure = Some(Failure::new(error));
            self.phase = Phase::Failed { retry_at: now };
            self.drained_at = Some(now);
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.phase != Phase::Running
    }

    pub(crate) fn is_installing(&self) -> bool {
        matches!(self.phase, Phase::Draining | Phase::Installing | Phase::Checking { .. } | Phase::Storing)
    }

    pub(crate) fn runs_script(&self) -> bool {
        self.phase == Phase::Installing
    }

    /// Whether the work is for something that is no longer wanted. It may take long, so the caller must end it.
    pub(crate) fn is_superseded(&self) -> bool {
        let is_other = |(next, own): (&Release, &Release)| next.version != own.version || self.is_forced;
        matches!(self.phase, Phase::Installing | Phase::Storing)
            && self.requested.as_ref().zip(self.release.as_ref()).is_some_and(is_other)
    }

    /// Takes the instance out of rotation until it is known to have the right version.
    pub(crate) fn hold(&mut self) {
        if !self.is_held() {
            self.phase = Phase::Waiting;
        }
    }

    pub(crate) fn deployment(&self) -> Deployment {
        let stage = match self.phase {
            _ if self.failure.is_some() => Stage::Failed,
            Phase::Running => Stage::Running,
            Phase::Waiting => Stage::Waiting,
            _ => Stage::Deploying,
        };
        Deployment { stage, release: self.release.clone().unwrap_or_default() }
    }

    /// Why the instance is held out of rotation.
    pub(crate) fn reason(&self) -> Option<String> {
        let Deployment { stage, release: Release { version, .. } } = self.deployment();
        match (stage, &self.failure) {
            (_, Some(failure)) => Some(format!("the deploy of {version} failed: {}", failure.error)),
            (Stage::Running, _) => None,
            (Stage::Waiting, _) => Some("waiting to deploy the service's version".to_owned()),
            _ => Some(format!("deploying {version}")),
        }
    }

    /// Asks for a release. The caller repeats the request to learn its progress, also across a restart of the agent.
    pub(crate) fn request(
        &mut self,
        release: &Release,
        request: &Request,
        wanted: Option<&Release>,
        now: Instant,
    ) -> Progress {
        let known = [wanted, self.release.as_ref(), self.requested.as_ref()];
        if let Some(later) = known.into_iter().flatten().find(|known| release.yields_to(known)) {
            return Progress::Superseded(later.version.clone());
        }

        let has_release = self.release.as_ref() == Some(release);
        let has_version = self.release.as_ref().is_some_and(|own| own.version == release.version);
        if let Request::Reject(error) = request {
            if has_release && matches!(self.phase, Phase::Running | Phase::Waiting) {
                self.fail(Failure { error: error.clone(), output: self.output.clone() }, now);
            }
        } else if has_version && self.failure.is_none() && *request == Request::Install {
            // The command was run again, and joins the deploy that it began before.
            self.is_unsaved |= !has_release && self.is_complete();
            (self.release, self.requested) = (Some(release.clone()), None);
        } else if !has_release {
            (self.requested, self.is_forced) = (Some(release.clone()), *request == Request::Reinstall);
            return Progress::Working("taking it out of rotation".to_owned());
        }

        Progress::Working(match (self.phase, &self.failure) {
            (Phase::Running | Phase::Waiting, _) => return Progress::Done,
            (Phase::Failed { .. }, Some(failure)) => return Progress::Failed(failure.clone()),
            (Phase::Draining, _) if self.is_drained(now) => {
                "waiting for the deploy command of another instance".to_owned()
            }
            (Phase::Draining, _) => {
                format!("waiting {} for its traffic to end", go_duration(self.settings.drain_time))
            }
            (Phase::Installing, _) => "running the deploy command".to_owned(),
            _ => "waiting for its checks".to_owned(),
        })
    }

    /// Takes the steps that are due. Call it after each change of the surroundings.
    pub(crate) fn advance(&mut self, around: &Surroundings<'_>, now: Instant) -> Option<Work> {
        // The drain that has kept an outdated instance out may have ended since the last call.
        let is_out = mem::replace(&mut self.was_out, around.is_out) || around.is_out;
        let outdated_by =
            around.wanted.filter(|wanted| self.release.as_ref().is_none_or(|own| own.is_outdated_by(wanted)));
        if is_out && outdated_by.is_some() {
            self.hold();
        }
        // A rollback has overtaken the deploy that is at work here.
        if self.is_installing() && around.may_install() && self.requested.is_none() {
            self.requested = outdated_by.cloned();
        }
        if self.is_busy {
            return None;
        }

        if !self.is_unsaved {
            self.choose_release(around, outdated_by, now);
        }
        self.follow_traffic(around, now);
        let work = self.next_work(around, now);
        self.is_busy = work.is_some();
        work
    }

    /// Updates `drained_at`. The drain time counts from when the instance left the rotation, for whatever
    /// reason. An instance with a failed check needs no drain time.
    fn follow_traffic(&mut self, around: &Surroundings<'_>, now: Instant) {
        let drained_at = self.drained_at.unwrap_or(now + self.settings.drain_time);
        let drained_at = if around.is_broken { drained_at.min(now) } else { drained_at };
        self.drained_at = (self.is_held() || around.is_out).then_some(drained_at);
    }

    fn is_drained(&self, now: Instant) -> bool {
        self.drained_at.is_some_and(|time| time <= now)
    }

    fn choose_release(&mut self, around: &Surroundings<'_>, outdated_by: Option<&Release>, now: Instant) {
        if let Some(release) = self.requested.take() {
            return self.begin(release);
        }

        let may_install = around.may_install();
        match (self.phase, outdated_by, around.wanted) {
            (Phase::Waiting, Some(wanted), _) if may_install => self.begin(wanted.clone()),
            (Phase::Waiting, None, _) if around.certainty == Certainty::Confirmed => {
                self.phase = Phase::Running
            }
            // It has waited in vain for its cluster, and serves the version that it has.
            (Phase::Waiting, None, _) if around.certainty.is_whole() && self.release.is_some() => {
                self.phase = Phase::Running;
            }
            // Retry with the service's version. But if a later deploy has failed here, the operator must
            // resolve that.
            (Phase::Failed { retry_at }, _, Some(wanted)) if may_install => {
                let own = self.release.as_ref().map_or(0, |own| own.order);
                if wanted.order > own || (wanted.order == own && retry_at <= now) {
                    self.begin(wanted.clone());
                }
            }
            _ => {}
        }
    }

    fn begin(&mut self, release: Release) {
        if self.release.as_ref() != Some(&release) {
            (self.failure, self.retry_pause) = (None, RETRY_PAUSE_MIN);
        }
        (self.release, self.phase) = (Some(release), Phase::Draining);
    }

    fn next_work(&mut self, around: &Surroundings<'_>, now: Instant) -> Option<Work> {
        match (self.phase, &around.failing_check) {
            // Store an empty record, so that the instance may serve after a restart even if it can't reach
            // its cluster.
            (Phase::Running, _) if self.release.is_none() => {
                (self.release, self.is_unsaved) = (Some(Release::default()), true);
            }
            (Phase::Draining, _) if self.is_drained(now) && !around.is_script_taken => {
                self.phase = Phase::Installing;
                return Some(Work {
                    record: self.record(Some(INTERRUPTED)),
                    script: Some(self.settings.clone()),
                    time_left: None,
                });
            }
            (Phase::Checking { until }, None) => {
                self.phase = Phase::Storing;
                return Some(Work {
                    record: self.record(None),
                    script: None,
                    time_left: Some(until.since(now)),
                });
            }
            (Phase::Checking { until }, Some(check)) if until <= now => {
                let limit = go_duration(self.settings.health_timeout);
                let error = format!("not healthy after {limit}: {check}");
                self.fail(Failure { error, output: self.output.clone() }, now);
            }
            _ => {}
        }

        let error = self.failure.as_ref().map(|failure| failure.error.as_str());
        mem::take(&mut self.is_unsaved).then(|| Work {
            record: self.record(error),
            script: None,
            time_left: None,
        })
    }

    /// Takes the result of the last work, with the end of the script's output. Returns whether the script has just succeeded.
    pub(crate) fn end_work(&mut self, result: Result<String, Failure>, now: Instant) -> bool {
        self.is_busy = false;
        match (self.phase, result) {
            (Phase::Installing, Ok(output)) => {
                self.output = output;
                self.phase = Phase::Checking { until: now + self.settings.health_timeout };
                return true;
            }
            // The service may have got another version in the meantime.
            (Phase::Storing, Ok(_)) => (self.phase, self.failure) = (Phase::Waiting, None),
            (Phase::Installing | Phase::Storing, Err(failure)) => self.fail(failure, now),
            _ => {}
        }
        false
    }

    /// When [`Self::advance`] may have something to do, if nothing else happens.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::Draining => self.drained_at,
            Phase::Checking { until } | Phase::Failed { retry_at: until } => Some(until),
            _ => None,
        }
    }

    /// Whether `release` is completely installed.
    fn is_complete(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Waiting | Phase::Storing)
    }

    fn fail(&mut self, failure: Failure, now: Instant) {
        self.phase = Phase::Failed { retry_at: now + self.retry_pause };
        self.retry_pause = (2 * self.retry_pause).min(RETRY_PAUSE_MAX);
        (self.failure, self.is_unsaved) = (Some(failure), true);
    }

    fn record(&self, error: Option<&str>) -> Record {
        let Release { version, order } = self.release.clone().unwrap_or_default();
        Record { version, order, error: error.map(str::to_owned) }
    }
}
