//! The intent of a deploy: which release it sets out to install, and whether it is a rollback.
//!
//! A deploy stores its intent before it changes anything, and is unfinished until the service's version has
//! reached the intent's order. The intent has a key of its own because the later write of a key wins. If it
//! shared a key with the version, an agent that lags behind would write an older version back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::trust::PLAN_PREFIX;

use super::deployment::{Deployment, Stage};
use super::plan::{Plan, Release, check_version, release_key};
use crate::shell::{shell_argument, shell_word};

/// The format of the stored value. Later releases only add fields.
const FORMAT: u32 = 1;

/// The intent of each service, by its name in lower case.
pub type Intents = BTreeMap<String, Intent>;

/// The target of one run of `serf deploy`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Intent {
    #[serde(flatten)]
    pub release: Release,
    pub kind: Kind,
    /// Whether an instance that has the version from an earlier run installs it again.
    #[serde(rename = "force")]
    pub is_forced: bool,
    /// `None` if a command or an agent before 0.6.0 has stored the intent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<Terms>,
}

/// What the agents need to know of a run in order to apply the [rule](super::rule).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Terms {
    /// The order of the deploy's first run. [`ServiceState`] sets it.
    pub began: u64,
    /// Whether it has replaced a rollback that never finished. [`ServiceState`] sets this too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_rollback: bool,
    /// Whether it only catches up with the version of a finished rollback. [`ServiceState`] sets this too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_rollback: bool,
    /// [`Plan::forced`] when the run began. [`ServiceState`] sets this too.
    #[serde(skip)]
    pub forced: u64,
    /// `-healthy-time`.
    pub healthy_time: Duration,
    #[serde(rename = "allow_outage")]
    pub allows_outage: bool,
    /// The members that `-skip` names.
    #[serde(rename = "skip")]
    pub skipped: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Kind {
    /// A return to an earlier version. That version becomes the service's at once.
    Rollback,
    /// A deploy of the service's own version, to the instances that are behind.
    CatchUp,
    /// A deploy of a new or forced version, which has yet to prove that it works.
    #[serde(other)]
    Forward,
}

#[derive(Deserialize, Serialize)]
struct IntentValue {
    format: u32,
    #[serde(flatten)]
    intent: Intent,
}

/// Why `-rollback` has no target.
#[derive(Debug, PartialEq, Eq)]
pub enum NoRollback {
    NoEarlierVersion,
    /// A deploy of the previous version is unfinished, and has stored no intent. It may be a rollback or a second try.
    UnknownDirection {
        current: String,
        previous: String,
    },
}

/// All that the cluster knows about the versions of one service.
pub struct ServiceState<'a> {
    pub plan: &'a Plan,
    pub intent: Option<&'a Intent>,
    pub deployments: Vec<&'a Deployment>,
}

/// The `serf deploy` command that a message suggests. Each of the `flags` has a space in front.
pub fn deploy_command(service: &str, flags: &str, version: &str) -> String {
    format!("serf deploy{flags} {} {version}", shell_argument(service, "SERVICE"))
}

/// The command that goes back to a version. Unlike a bare `-rollback`, it is safe to repeat.
pub fn rollback_command(service: &str, version: &str) -> String {
    deploy_command(service, " -rollback", version)
}

/// A `-skip` for each member, with a space in front.
pub fn skip_flags<'a>(members: impl IntoIterator<Item = &'a String>) -> String {
    members.into_iter().map(|member| format!(" -skip={}", shell_word(member))).collect()
}

pub fn intent_key(service: &str) -> String {
    format!("{PLAN_PREFIX}deploy/{}", service.to_ascii_lowercase())
}

/// Reads the intents from the keys and values under [`PLAN_PREFIX`]. It ignores what is invalid.
pub fn read_intents<'a>(values: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Intents {
    let read = |(key, bytes): (&str, &[u8])| {
        let name = key.strip_prefix(PLAN_PREFIX)?.strip_prefix("deploy/")?;
        Some((name.to_owned(), Intent::parse(bytes)?))
    };
    values.into_iter().filter_map(read).collect()
}

impl Intent {
    /// Reads the value of [`intent_key`].
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let IntentValue { intent, .. } = serde_json::from_slice(bytes).ok()?;
        check_version(&intent.release.version).is_ok().then_some(intent)
    }

    /// For messages, such as `rollback to v17`.
    pub fn name(&self) -> String {
        let what = if self.kind == Kind::Rollback { "rollback to" } else { "deploy of" };
        format!("{what} {}", self.release.version)
    }

    /// The command that finishes this deploy, with further `flags`. For a new version it has no `-force`, which would
    /// restart the servers that are about to show a fault.
    pub fn command(&self, service: &str, plan: &Plan, flags: &str) -> String {
        let is_own = plan.release.as_ref().is_some_and(|own| own.version == self.release.version);
        let rollback = if self.kind == Kind::Rollback { " -rollback" } else { "" };
        let force = if self.is_forced && is_own { " -force" } else { "" };
        let skipped = skip_flags(self.terms.iter().flat_map(|terms| &terms.skipped));
        deploy_command(service, &format!("{rollback}{force}{skipped}{flags}"), &self.release.version)
    }

    pub fn skips(&self, member: &str) -> bool {
        self.terms.as_ref().is_some_and(|terms| terms.skipped.contains(member))
    }

    /// Whether an instance has got its release from this deploy, in any of its runs. A new version has to prove itself
    /// on every instance that has it, wherever it came from.
    pub fn has_updated(&self, release: &Release) -> bool {
        let is_new = self.kind == Kind::Forward && !self.is_forced;
        release.version == self.release.version && (is_new || release.order >= self.began())
    }

    fn began(&self) -> u64 {
        self.terms.as_ref().map_or(self.release.order, |terms| terms.began)
    }

    /// Whether the deploy may still go on, if the service has this release. A catch-up has no end.
    pub fn is_open(&self, stored: Option<&Release>) -> bool {
        let stored = stored.map_or(0, |release| release.order);
        self.release.order > stored || (self.kind == Kind::CatchUp && self.release.order == stored)
    }

    /// Whether the service's release is that of a rollback that has never finished.
    pub fn doubts(&self, stored: Option<&Release>) -> bool {
        let follows_rollback = self.terms.as_ref().is_some_and(|terms| terms.follows_rollback);
        self.is_open(stored) && (self.kind == Kind::Rollback || follows_rollback)
    }

    /// Whether this deploy has nothing left to do on an instance.
    pub fn is_met_by(&self, deployment: &Deployment) -> bool {
        deployment.runs(&self.release.version) && !self.repeats(&deployment.release)
    }

    /// Whether an instance has this deploy's version, but from before a forced deploy.
    pub(super) fn repeats(&self, own: &Release) -> bool {
        let forced = match &self.terms {
            _ if self.is_forced => self.release.order,
            Some(terms) => terms.forced,
            None => 0,
        };
        own.version == self.release.version && own.order < forced
    }

    /// The keys and values to write, in this order, before the deploy changes any instance.
    ///
    /// # Errors
    ///
    /// The release of a later deploy, which has begun or finished in the meantime.
    pub fn writes<'a>(
        &self,
        service: &str,
        plan: &'a Plan,
        stored: Option<&'a Self>,
    ) -> Result<Vec<(String, Vec<u8>)>, &'a Release> {
        let mut known = stored.map(|stored| &stored.release).into_iter().chain(&plan.release);
        if let Some(later) = known.find(|known| self.release.yields_to(known)) {
            return Err(later);
        }

        let value = serde_json::to_vec(&IntentValue { format: FORMAT, intent: self.clone() });
        let mut writes = vec![(intent_key(service), value.unwrap_or_default())];
        let order = match self.kind {
            Kind::Forward => return Ok(writes),
            Kind::CatchUp => self.release.order,
            // One order below the intent outdates all other versions, but leaves the rollback unfinished.
            Kind::Rollback => self.release.order.saturating_sub(1),
        };
        writes.push((release_key(service), plan.finish(&Release { order, ..self.release.clone() }, false)?));
        Ok(writes)
    }
}

impl ServiceState<'_> {
    /// The service's version.
    pub fn version(&self) -> Option<&str> {
        self.plan.release.as_ref().map(|release| release.version.as_str())
    }

    /// The release of the latest deploy, whether it has finished or not.
    pub fn latest(&self) -> Option<&Release> {
        self.releases().chain(&self.plan.release).max_by_key(|it| (it.order, &it.version))
    }

    /// The deploy that has begun and not succeeded.
    pub fn unfinished(&self) -> Option<Intent> {
        match self.without_intent() {
            Some(release) => {
                Some(Intent { release: release.clone(), kind: Kind::Forward, is_forced: false, terms: None })
            }
            None => self.intent.filter(|intent| intent.release.order > self.finished_order()).cloned(),
        }
    }

    /// The version that all instances should end up with. `unfinished` is the result of [`Self::unfinished`].
    pub fn target<'a>(&'a self, unfinished: Option<&'a Intent>) -> Option<&'a str> {
        unfinished.map(|intent| intent.release.version.as_str()).or_else(|| self.version())
    }

    /// Whether an instance has neither the service's version nor that of the unfinished deploy, or has missed a forced deploy.
    pub fn is_outdated(&self, unfinished: Option<&Intent>, deployment: &Deployment) -> bool {
        let own = &deployment.release;
        self.version().is_some_and(|version| version != own.version || own.order < self.plan.forced)
            && unfinished.is_none_or(|intent| intent.release.version != own.version)
    }

    /// The version to go back to from an unfinished deploy of `version`. That is the service's, unless a rollback has
    /// failed to get it running anywhere. Then it is the one that most instances still run.
    pub fn way_back(&self, version: &str) -> Option<&str> {
        let own = self.plan.version_before(version)?;
        let running = self.deployments.iter().filter(|it| it.stage == Stage::Running);
        let running: Vec<&str> = running.filter_map(|it| it.version()).filter(|it| *it != version).collect();
        if !self.is_version_in_doubt() || running.contains(&own) {
            return Some(own);
        }
        running.iter().copied().max_by_key(|it| running.iter().filter(|other| *other == it).count())
    }

    fn is_version_in_doubt(&self) -> bool {
        self.intent.is_some_and(|intent| intent.doubts(self.plan.release.as_ref()))
    }

    /// Whether the last deploy was a rollback, and has finished. Catching up with it changes nothing about that.
    pub fn is_rolled_back(&self) -> bool {
        let is_finished = |intent: &Intent| self.plan.release.as_ref() == Some(&intent.release);
        let is_rollback = |it: &Intent| {
            it.kind == Kind::Rollback || it.terms.as_ref().is_some_and(|terms| terms.keeps_rollback)
        };
        self.intent.is_some_and(|intent| is_rollback(intent) && is_finished(intent))
            && self.unfinished().is_none()
    }

    /// Whether a bare `-rollback` with this intent would undo the rollback that has just finished, as when a job is retried.
    pub fn undoes_rollback(&self, intent: &Intent) -> bool {
        self.is_rolled_back() && self.version() != Some(intent.release.version.as_str())
    }

    /// Whether a rollback to this version is no typo, as far as the cluster can tell. A service without a version has
    /// none to lose.
    pub fn is_known_target(&self, version: &str) -> bool {
        self.version().is_none_or(|own| own == version)
            || self.plan.previous.as_deref() == Some(version)
            || self.intent.is_some_and(|it| it.kind == Kind::Rollback && it.release.version == version)
            || self.deployments.iter().any(|it| it.runs(version))
    }

    /// Whether a new deploy only installs the service's version, and replaces no deploy that has to be finished or undone.
    pub fn is_repair(&self, intent: &Intent) -> bool {
        let is_own = |it: &Intent| self.version() == Some(&it.release.version);
        is_own(intent) && self.unfinished().is_none_or(|it| it.kind != Kind::Rollback && is_own(&it))
    }

    /// The intent of a deploy that names its version. `now` is in microseconds since 1970.
    pub fn deploy(&self, version: &str, is_forced: bool, now: u64) -> Intent {
        let kind = if is_forced || self.version() != Some(version) {
            Kind::Forward
        } else if self.unfinished().is_some() {
            Kind::Rollback
        } else {
            Kind::CatchUp
        };
        self.begin(version, kind, is_forced, now)
    }

    /// The intent of `-rollback` with a version.
    pub fn go_back(&self, version: &str, is_forced: bool, now: u64) -> Intent {
        self.begin(version, Kind::Rollback, is_forced, now)
    }

    /// The intent of a bare `-rollback`. It continues a rollback that is unfinished, or whose target one of the `live`
    /// instances lacks. It undoes any other deploy.
    pub fn roll_back(&self, live: &[&Deployment], is_forced: bool, now: u64) -> Result<Intent, NoRollback> {
        let (current, previous) = (self.version(), self.plan.previous.as_deref());
        if let (Some(current), Some(previous)) = (current, previous)
            && self.without_intent().is_some_and(|release| release.version == previous)
        {
            return Err(NoRollback::UnknownDirection { current: current.into(), previous: previous.into() });
        }

        let lacks_version = |it: &&Deployment| current.is_some_and(|version| !it.runs(version));
        let unfinished = self.unfinished();
        let version = match &unfinished {
            Some(intent) if intent.kind == Kind::Rollback => Some(intent.release.version.as_str()),
            Some(_) => current,
            None if self.is_rolled_back() && live.iter().any(lacks_version) => current,
            None => previous,
        };
        Ok(self.go_back(version.ok_or(NoRollback::NoEarlierVersion)?, is_forced, now))
    }

    fn begin(&self, version: &str, kind: Kind, is_forced: bool, now: u64) -> Intent {
        let mut release = self.plan.begin(version, &self.releases().collect::<Vec<_>>(), now);
        if kind == Kind::Rollback {
            // A rollback takes two orders: see `Intent::writes`.
            release.order += 1;
        }

        let is_repeated =
            |it: &&Intent| it.release.version == version && it.is_open(self.plan.release.as_ref());
        let began = self.intent.filter(is_repeated).map_or(release.order, Intent::began);
        let follows_rollback = kind == Kind::Forward && self.is_version_in_doubt();
        let keeps_rollback = kind == Kind::CatchUp && self.is_rolled_back();
        Intent {
            release,
            kind,
            is_forced,
            terms: Some(Terms {
                began,
                follows_rollback,
                keeps_rollback,
                forced: self.plan.forced,
                ..Terms::default()
            }),
        }
    }

    /// The release of an unfinished deploy without a stored intent, as a command or an agent of 0.4.0 leaves
    /// it. Only the announcements of its instances show it.
    fn without_intent(&self) -> Option<&Release> {
        let stored = self.intent.map_or(0, |intent| intent.release.order).max(self.finished_order());
        let is_new =
            |it: &&&Deployment| it.release.order > stored && self.version().is_none_or(|own| !it.runs(own));
        self.deployments.iter().filter(is_new).map(|it| &it.release).max_by_key(|it| (it.order, &it.version))
    }

    fn finished_order(&self) -> u64 {
        self.plan.release.as_ref().map_or(0, |release| release.order)
    }

    fn releases(&self) -> impl Iterator<Item = &Release> {
        self.deployments.iter().map(|it| &it.release).chain(self.intent.map(|intent| &intent.release))
    }
}
