//! The one rule that stops a deploy: how are the instances doing that it has updated?
//!
//! Going forward, none may be unwell. Going back, one may be, or fewer than are well, because each server that a
//! rollback leaves behind keeps serving the bad version. The listing alone answers that, so repeating a command or
//! running it elsewhere can't get around it, and each agent can ask too.

use std::collections::BTreeMap;
use std::fmt;

use super::deployment::Stage;
use super::intent::{Intent, Kind};
use super::listing::{Listed, Listing, Presence};
use crate::names::{NAMES_SHOWN, first_of};

/// The state of an updated instance, from the best to the worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Well,
    UnderWay,
    Unwell(Cause),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Cause {
    #[error("it has just failed a check")]
    Recent,
    #[error("its checks were not tested: {0}")]
    Untested(String),
    #[error("{0}")]
    Check(String),
    #[error("it is unreachable")]
    Unreachable,
    #[error("its installation makes no progress")]
    Overdue,
    #[error("it has failed its turn")]
    Turn,
    #[error("its installation has failed")]
    Installation,
    #[error("it is down")]
    Down,
}

/// The members that are unwell, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unwell(pub BTreeMap<String, Cause>);

/// The members that count. Each is as well as its worst instance, so one broken machine counts once.
#[derive(Default)]
pub struct Tally(BTreeMap<String, Health>);

/// What an agent concludes from its own listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The members that are in the way, if the rule says no.
    pub unwell: Option<Unwell>,
    /// Whether the service can do without this member.
    pub has_spare: bool,
    /// Whether the service's version may replace another one without a command.
    pub may_catch_up: bool,
    /// Whether the rule says yes, and a server that is well serves the service's version.
    pub is_served: bool,
}

impl Health {
    pub fn of(instance: &Listed) -> Self {
        let cause = match (instance.presence, instance.deployment.stage, instance.standing.has_failed) {
            (Presence::Down, ..) => Cause::Down,
            (_, Stage::Failed, _) => Cause::Installation,
            (Presence::Unreachable, ..) => Cause::Unreachable,
            (_, Stage::Deploying | Stage::Waiting, _) => return Self::UnderWay,
            (_, Stage::Running, _) if instance.standing.is_rejected => Cause::Turn,
            (_, Stage::Running, has_failed) => match (&instance.failing_check, has_failed) {
                (Some(check), _) => Cause::Check(check.clone()),
                (None, true) => instance.failing_node_check.clone().map_or(Cause::Recent, Cause::Check),
                (None, false) => return Self::Well,
            },
        };
        Self::Unwell(cause)
    }
}

impl Cause {
    /// Whether the next run installs the version again there, instead of waiting.
    pub fn needs_installation(&self) -> bool {
        matches!(self, Self::Installation | Self::Turn)
    }
}

impl Intent {
    /// Whether an instance needs no turn.
    pub(super) fn is_done_with(&self, instance: &Listed) -> bool {
        self.is_met_by(&instance.deployment) && !instance.standing.is_rejected
    }

    /// Whether the state of an instance says something about this deploy's version.
    pub fn counts(&self, instance: &Listed) -> bool {
        // A machine that was broken before is no reason to leave the bad version on the others.
        let is_excused = self.kind != Kind::Forward && instance.standing.was_out;
        self.concerns(instance) && self.has_updated(&instance.deployment.release) && !is_excused
    }

    /// Whether no operator has taken the instance's member out of this deploy.
    pub(super) fn concerns(&self, instance: &Listed) -> bool {
        !matches!(instance.presence, Presence::Drained | Presence::Gone) && !self.skips(&instance.member)
    }
}

impl Tally {
    /// `instances` are those that [count](Intent::counts). `health` is [`Health::of`], unless the caller knows more than
    /// the listing.
    pub fn of<'a>(instances: impl Iterator<Item = &'a Listed>, health: impl Fn(&Listed) -> Health) -> Self {
        let mut members = BTreeMap::new();
        for instance in instances {
            let worst = members.entry(instance.member.clone()).or_insert(Health::Well);
            *worst = health(instance).max(worst.clone());
        }
        Self(members)
    }

    /// The rule: whether another server may be taken out. It leaves aside those that are under way.
    pub fn allows(&self, kind: Kind) -> bool {
        let unwell = self.unwell().0.len();
        unwell == 0
            || (kind != Kind::Forward && (unwell == 1 || unwell < self.members(&Health::Well).count()))
    }

    /// Whether all that count are unwell. Such a version must not replace another one unless the rule allows it.
    pub fn has_only_failed(&self) -> bool {
        !self.0.is_empty() && self.0.values().all(|health| matches!(health, Health::Unwell(_)))
    }

    pub fn unwell(&self) -> Unwell {
        let unwell = self.0.iter().filter_map(|(member, health)| match health {
            Health::Unwell(cause) => Some((member.clone(), cause.clone())),
            _ => None,
        });
        Unwell(unwell.collect())
    }

    pub fn members<'a>(&'a self, wanted: &'a Health) -> impl Iterator<Item = &'a String> {
        self.0.iter().filter(move |(_, health)| *health == wanted).map(|(member, _)| member)
    }
}

impl fmt::Display for Unwell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<_> = self.0.iter().map(|(member, cause)| format!("{member} ({cause})")).collect();
        f.write_str(&first_of(&members, NAMES_SHOWN))
    }
}

impl Answer {
    /// `None` without an intent. `has_spare` is whether the service can do without the member that asks.
    pub fn new(Listing { plan, intent, listed: listing, .. }: &Listing, has_spare: bool) -> Option<Self> {
        let intent = intent.as_ref()?;
        let tally = Tally::of(listing.iter().filter(|it| intent.counts(it)), Health::of);
        let allows_outage = intent.terms.as_ref().is_some_and(|terms| terms.allows_outage);
        let serves_stored = |it: &Listed| {
            it.is_serving() && plan.release.as_ref().is_some_and(|own| it.deployment.runs(&own.version))
        };

        Some(Self {
            unwell: (!tally.allows(intent.kind)).then(|| tally.unwell()),
            has_spare: allows_outage || has_spare,
            may_catch_up: match intent.kind {
                Kind::Forward => listing.iter().any(serves_stored),
                _ => !tally.has_only_failed(),
            },
            is_served: tally.allows(intent.kind)
                && listing.iter().any(|it| serves_stored(it) && Health::of(it) == Health::Well),
        })
    }
}
