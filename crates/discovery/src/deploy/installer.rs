//! Takes one instance through a deploy: out of rotation, the script, the checks, and back.
//!
//! An instance that is in rotation only leaves it when `serf deploy` asks. Otherwise a whole site would restart at once
//! after a partition. Until its script starts, it keeps asking the [rule](super::rule), and returns if that says no. One that
//! is out of rotation anyway installs the service's version by itself, unless a rollback has only failed with that version.
//! So does one that has just crashed, once the target of a rollback has served elsewhere for its healthy time.
//!
//! The deploy is stored as failed *before* the script starts, and as successful once the checks pass. So
//! after a power failure, a half-installed version is never taken for a good one. Once the script has succeeded,
//! the instance returns when it is healthy, even if that is too late for the deploy, unless its agent stops before the verdict.

use std::mem;
use std::time::Duration;

use serfdom_proto::serf::Certainty;
use serfdom_proto::swim::Instant;
use serfdom_proto::text::go_duration;

use super::deployment::{Deployment, Stage};
use super::intent::{Intent, Kind};
use super::plan::Release;
use super::standing::{Course, Standing};
use super::surroundings::{Consent, Surroundings};
use super::work::{Failure, LEFTOVERS, Progress, Record, Request, Settings, Work};

const INTERRUPTED: &str = "its agent stopped in the middle of it";
const INTERRUPTED_AGAIN: &str =
    "its agent stopped in the middle of it again, perhaps because its script restarts the agent or reboots";
/// The pause before another try to install the service's version. It doubles after each failure.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
/// The pause before another look at a port that has not opened in time.
const PORT_PAUSE: Duration = Duration::from_secs(10);
/// How long after an installation the agent watches its ports closely at most. A trial may stay unfinished for days.
const CLOSE_WATCH_MAX: Duration = Duration::from_secs(3600);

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
    /// Whether it was out of rotation at the last call of [`Self::advance`].
    is_out: bool,
    /// When the instance's drain time ends, so that its traffic is over. `None` while it is in rotation.
    drained_at: Option<Instant>,
    /// The end of what the last script has printed. It may explain why the checks fail afterwards.
    output: String,
    /// The bridge's line about what the last script has left running, until `serf deploy` has got it as a step.
    leftovers: Option<String>,
    /// When a failed installation of the service's version is repeated.
    retry_at: Instant,
    retry_pause: Duration,
    /// The release with which it was serving, as long as it can still return to that.
    former: Option<Release>,
    /// The request that it has put off, and why, until `serf deploy` has learnt that.
    postponed: Option<(Release, String)>,
    /// Whether it was out of rotation before it got its version.
    was_out: bool,
    /// See [`Standing::is_rejected`].
    is_rejected: bool,
    /// Since when the target of a rollback has been serving well elsewhere.
    served_since: Option<Instant>,
    course: Course,
    /// When its last installation has succeeded.
    installed_at: Option<Instant>,
}

/// The steps of a deploy. In every phase but `Running`, the instance is held out of rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    Waiting,
    Draining,
    Installing,
    Checking {
        until: Instant,
    },
    Storing,
    /// With `look_at`, the script has succeeded, so that only the health of the instance is lacking.
    Failed {
        look_at: Option<Instant>,
    },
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
            is_out: false,
            drained_at: None,
            output: String::new(),
            leftovers: None,
            retry_at: Instant::ZERO,
            retry_pause: RETRY_PAUSE_MIN,
            former: None,
            postponed: None,
            was_out: false,
            is_rejected: false,
            served_since: None,
            course: Course::default(),
            installed_at: None,
        }
    }

    pub(crate) fn restore(&mut self, Record { version, order, error, is_installed }: Record, now: Instant) {
        self.release = Some(Release { version, order });
        if let Some(error) = error {
            // The script itself may restart the agent or the machine, which would then never stay up.
            let pause = if error == INTERRUPTED_AGAIN { RETRY_PAUSE_MAX } else { Duration::ZERO };
            self.failure = Some(Failure::new(error));
            self.phase = Phase::Failed { look_at: is_installed.then_some(now) };
            self.retry_at = now + pause;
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

    /// Takes a rejected instance without a check out of rotation until its port is open again.
    pub(crate) fn await_port(&mut self, now: Instant) {
        if self.is_rejected && !self.is_held() && !self.is_busy {
            self.phase = Phase::Checking { until: now };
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

    /// The deploy that has updated it, while that may still go on.
    fn open_deploy<'a>(&self, around: &Surroundings<'a>) -> Option<&'a Intent> {
        let own = self.release.as_ref()?;
        around.intent.filter(|intent| intent.is_open(around.wanted()) && intent.has_updated(own))
    }

    pub(crate) fn needs_close_watch(&self, around: &Surroundings<'_>, now: Instant) -> bool {
        self.open_deploy(around).is_some()
            && self.installed_at.is_some_and(|time| now < time + CLOSE_WATCH_MAX)
    }

    /// How it has fared, with the time at which that changes by itself. Outside a deploy, nobody needs to know.
    pub(crate) fn standing(&self, around: &Surroundings<'_>, now: Instant) -> (Standing, Option<Instant>) {
        let Some(intent) = self.open_deploy(around) else { return (Standing::default(), None) };

        let healthy_time = intent.terms.as_ref().map_or(Duration::ZERO, |terms| terms.healthy_time);
        let (has_failed, end) = match self.phase {
            Phase::Running => {
                (self.course.has_failed(healthy_time, now), self.course.end_of_failure(healthy_time, now))
            }
            _ => (false, None),
        };
        let was_out = self.was_out && intent.kind != Kind::Forward;
        (Standing { was_out, has_failed, is_rejected: self.is_rejected }, end)
    }

    /// Whether its next steps depend on [`Surroundings::answer`].
    pub(crate) fn has_question(&self, around: &Surroundings<'_>) -> bool {
        let Some(own) = &self.release else { return false };
        (around.plan.outdates(own) && around.is_wanted_in_doubt())
            || self.requested.as_ref().is_some_and(|next| around.governs(own, next))
            || self.former.as_ref().is_some_and(|former| around.governs(former, own))
    }

    /// Lets the next request begin anew, once `serf deploy` knows that the last one was put off.
    pub(crate) fn end_postponement(&mut self) {
        self.postponed = None;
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

    /// Whether a request would start an installation, instead of following one.
    pub(crate) fn is_new_work(&self, release: &Release, request: &Request) -> bool {
        let is_known = [&self.release, &self.requested].iter().any(|known| known.as_ref() == Some(release));
        !matches!(request, Request::Reject(_)) && !is_known && !self.can_join(release, request)
    }

    /// Whether the command was run again, and joins the deploy that it began before.
    fn can_join(&self, release: &Release, request: &Request) -> bool {
        let has_version = self.release.as_ref().is_some_and(|own| own.version == release.version);
        has_version && self.failure.is_none() && !self.is_rejected && *request == Request::Install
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

        if let Some((_, reason)) = self.postponed.as_ref().filter(|(postponed, _)| postponed == release) {
            return Progress::postponed(reason.clone());
        }

        let has_release = self.release.as_ref() == Some(release);
        if let Request::Reject(reason) = request {
            log::info!(target: "agent::private", "the deploy of {} has failed here: reason={reason:?}", release.version);
            self.is_rejected |= has_release;
        } else if self.can_join(release, request) {
            self.is_unsaved |= !has_release && self.is_complete();
            (self.release, self.requested) = (Some(release.clone()), None);
        } else if !has_release {
            (self.requested, self.is_forced) = (Some(release.clone()), *request == Request::Reinstall);
            return Progress::Working("taking it out of rotation".to_owned());
        }

        if let Some(leftovers) = self.leftovers.take() {
            return Progress::Working(leftovers);
        }
        Progress::Working(match (self.phase, &self.failure) {
            (Phase::Running, _) => return Progress::Done,
            // No test looks at an instance that is held, so its healthy time must not begin yet.
            (Phase::Waiting, _) => "waiting for its agent to catch up with the cluster".to_owned(),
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
        let is_going_back = around.open_rollback().is_some();
        // The version that a rollback replaces may cause errors on all servers, as by overloading their database. So
        // going back, only a crash of a server that has been up is held against the target.
        let is_excused = is_going_back && !around.is_broken && self.course != Course::Starting;
        let is_failing = around.failing_check.is_some() && !is_excused;
        let has_node_failure = around.has_node_failure && !self.was_out;
        let former_course = self.course;
        self.course.observe(is_failing || has_node_failure, around.id, now);
        let is_first_pass = former_course == Course::Starting && self.course != Course::Starting;

        // The drain that has kept an outdated instance out may have ended since the last call.
        let is_out = mem::replace(&mut self.is_out, around.is_out) || around.is_out;
        let outdated_by =
            around.wanted().filter(|_| self.release.as_ref().is_none_or(|own| around.plan.outdates(own)));
        // A supervisor may bring a crashed server back at once. So it only uses that gap once others can take over.
        let may_go_back = self.is_target_proven(around, now) && around.is_broken;
        if (is_out || may_go_back) && outdated_by.is_some() && self.may_catch_up(around) != Some(false) {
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
            self.reconsider(around, is_first_pass, now);
        }
        self.ask_again(around);
        self.follow_traffic(around, now);
        let work = self.next_work(around, now);
        self.is_busy = work.is_some();

        debug_assert!(
            self.former.is_none() || self.phase == Phase::Draining,
            "it can only return before its script"
        );
        debug_assert!(self.failure.is_none() || self.is_held(), "a failed installation gets no traffic");
        debug_assert!(
            self.release.is_some() || self.phase == Phase::Waiting,
            "only a new machine has no release"
        );
        work
    }

    /// Whether the target of an open rollback has served for its healthy time. It also updates `served_since`.
    fn is_target_proven(&mut self, around: &Surroundings<'_>, now: Instant) -> bool {
        let terms = around.open_rollback().and_then(|intent| intent.terms.as_ref());
        let is_served = terms.is_some() && around.answer.is_some_and(|answer| answer.is_served);
        self.served_since = is_served.then(|| self.served_since.unwrap_or(now));
        self.served_since.zip(terms).is_some_and(|(since, terms)| now.since(since) >= terms.healthy_time)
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

    /// Whether it may replace its version with the service's by itself. `None` until the answer is there.
    fn may_catch_up(&self, around: &Surroundings<'_>) -> Option<bool> {
        // A new machine has nothing else to serve.
        if self.release.is_none() || !around.is_wanted_in_doubt() {
            return Some(true);
        }
        around.answer.map(|answer| answer.may_catch_up)
    }

    /// The release with which it serves, or would still serve without the present drain. A suspect may serve too.
    fn serving(&self, around: &Surroundings<'_>) -> Option<&Release> {
        let is_serving = !self.is_held() && !around.is_out;
        self.former.as_ref().or_else(|| self.release.as_ref().filter(|_| is_serving))
    }

    /// Whether it may go on from its former release to the present one.
    fn consent(&self, around: &Surroundings<'_>) -> Consent {
        let releases = self.former.as_ref().zip(self.release.as_ref());
        releases.map_or(Consent::Given, |(former, own)| around.consent(former, own))
    }

    /// Returns to the rotation as soon as the rule says no, because that may be when the others need it most.
    fn ask_again(&mut self, around: &Surroundings<'_>) {
        if let Consent::Refused(obstacle) = self.consent(around) {
            log::info!(target: "agent", "put off a deploy, because {obstacle}");
            self.postponed = mem::replace(&mut self.release, self.former.take()).zip(Some(obstacle));
            self.phase = Phase::Running;
        }
    }

    fn choose_release(&mut self, around: &Surroundings<'_>, outdated_by: Option<&Release>, now: Instant) {
        let serving = self.serving(around).cloned();
        if let Some(next) = &self.requested {
            if serving.as_ref().is_none_or(|own| around.consent(own, next) != Consent::Pending) {
                self.begin(next.clone(), serving);
            }
            return;
        }

        let may_install = around.may_install();
        match (self.phase, outdated_by, around.wanted()) {
            (Phase::Waiting, Some(wanted), _) if may_install => match self.may_catch_up(around) {
                Some(true) => self.begin(wanted.clone(), None),
                Some(false) => self.phase = Phase::Running,
                None => {}
            },
            (Phase::Waiting, None, _) if around.certainty == Certainty::Confirmed => {
                self.phase = Phase::Running
            }
            // It has waited in vain for its cluster, and serves the version that it has.
            (Phase::Waiting, None, _) if around.certainty.is_whole() && self.release.is_some() => {
                self.phase = Phase::Running;
            }
            // Retry with the service's version. But if a later deploy has failed here, the operator must
            // resolve that.
            (Phase::Failed { .. }, _, Some(wanted)) if may_install => {
                let own = self.release.clone().unwrap_or_default();
                let is_wanted = own == *wanted || around.open_rollback().is_some_and(|it| it.release == own);
                if wanted.order > own.order {
                    self.begin(wanted.clone(), None);
                } else if is_wanted && self.retry_at <= now {
                    self.begin(own, None);
                }
            }
            _ => {}
        }
    }

    /// `serving` is the release with which it was in rotation, if it was.
    fn begin(&mut self, release: Release, serving: Option<Release>) {
        if self.release.as_ref().is_none_or(|own| own.version != release.version) {
            self.was_out = serving.is_none();
        }
        if self.release.as_ref() != Some(&release) {
            (self.failure, self.retry_pause) = (None, RETRY_PAUSE_MIN);
        }
        (self.former, self.requested, self.leftovers) = (serving, None, None);
        (self.release, self.phase) = (Some(release), Phase::Draining);
    }

    fn may_start_script(&self, around: &Surroundings<'_>, now: Instant) -> bool {
        let is_settled = self.requested.is_none() && self.consent(around) == Consent::Given;
        self.is_drained(now) && !around.is_script_taken && is_settled
    }

    /// Gives an installed version another chance when its checks first pass. Only a job can tell whether its port is
    /// open or its record can be stored, so that waits for the next look.
    fn reconsider(&mut self, around: &Surroundings<'_>, is_first_pass: bool, now: Instant) {
        if let Phase::Failed { look_at: Some(look_at) } = self.phase
            && around.failing_check.is_none()
            && (is_first_pass || look_at <= now)
        {
            self.phase = Phase::Checking { until: now };
        }
    }

    fn next_work(&mut self, around: &Surroundings<'_>, now: Instant) -> Option<Work> {
        match (self.phase, &around.failing_check) {
            // Store an empty record, so that the instance may serve after a restart even if it can't reach
            // its cluster.
            (Phase::Running, _) if self.release.is_none() => {
                (self.release, self.is_unsaved) = (Some(Release::default()), true);
            }
            (Phase::Draining, _) if self.may_start_script(around, now) => {
                (self.phase, self.former, self.is_rejected) = (Phase::Installing, None, false);
                let is_repeated = self.failure.as_ref().is_some_and(|it| it.error.starts_with(INTERRUPTED));
                return Some(Work {
                    record: self.record(Some(if is_repeated { INTERRUPTED_AGAIN } else { INTERRUPTED })),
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
                let note = output.rfind(LEFTOVERS).and_then(|start| output[start..].lines().next());
                self.leftovers = note.map(|line| line.trim_end_matches(']').to_owned());
                (self.output, self.course) = (output, Course::Starting);
                self.phase = Phase::Checking { until: now + self.settings.health_timeout };
                return true;
            }
            // The service may have got another version in the meantime.
            (Phase::Storing, Ok(_)) => {
                (self.phase, self.installed_at) = (Phase::Waiting, Some(now));
                self.failure = None;
            }
            (Phase::Installing | Phase::Storing, Err(failure)) => self.fail(failure, now),
            _ => {}
        }
        false
    }

    /// When [`Self::advance`] may have something to do, if nothing else happens.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        let times = match self.phase {
            Phase::Draining => [self.drained_at, None],
            Phase::Checking { until } => [Some(until), None],
            Phase::Failed { look_at } => [look_at, Some(self.retry_at)],
            _ => return None,
        };
        times.into_iter().flatten().filter(|time| *time > now).min()
    }

    /// Whether `release` is completely installed.
    fn is_complete(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Waiting | Phase::Storing)
    }

    fn fail(&mut self, failure: Failure, now: Instant) {
        // A failed look must not put off the next retry, nor store the same failure again.
        if self.retry_at <= now || self.failure.is_none() {
            (self.retry_at, self.is_unsaved) = (now + self.retry_pause, true);
            self.retry_pause = (2 * self.retry_pause).min(RETRY_PAUSE_MAX);
        }
        self.phase = Phase::Failed { look_at: (self.phase != Phase::Installing).then(|| now + PORT_PAUSE) };
        (self.failure, self.leftovers) = (Some(failure), None);
    }

    fn record(&self, error: Option<&str>) -> Record {
        let Release { version, order } = self.release.clone().unwrap_or_default();
        let is_installed = matches!(self.phase, Phase::Failed { look_at: Some(_) });
        Record { version, order, error: error.map(str::to_owned), is_installed }
    }
}
