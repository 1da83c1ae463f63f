//! What an installer knows of its node and its cluster, and what that allows it to do.

use serfdom_proto::serf::Certainty;

use super::intent::{Intent, Kind};
use super::plan::{Plan, Release};
use super::rule::Answer;

/// What an installer needs to know of its node.
pub(crate) struct Surroundings<'a> {
    /// The ID of its service, for the log.
    pub(crate) id: &'a str,
    /// What the cluster has stored for the service. `certainty` tells how far it can be trusted.
    pub(crate) plan: &'a Plan,
    pub(crate) certainty: Certainty,
    /// The latest deploy, and what the listing says about it. That answer follows the installer's question.
    pub(crate) intent: Option<&'a Intent>,
    pub(crate) answer: Option<&'a Answer>,
    /// Whether a drain or a check keeps the instance out of rotation.
    pub(crate) is_out: bool,
    /// A drained machine is under maintenance, so nothing starts there by itself.
    pub(crate) is_node_drained: bool,
    /// Describes a check of the service that doesn't pass, if there is one.
    pub(crate) failing_check: Option<String>,
    /// Whether a check of the node counts as a failure.
    pub(crate) has_node_failure: bool,
    /// Whether a check of the service has really failed, and doesn't just wait for its first result, or its port is closed.
    pub(crate) is_broken: bool,
    /// Whether the script of another instance of the service runs. They often share a checkout or a package manager.
    pub(crate) is_script_taken: bool,
}

/// Whether an instance may replace its version.
#[derive(PartialEq, Eq)]
pub(super) enum Consent {
    Given,
    Pending,
    Refused(String),
}

impl<'a> Surroundings<'a> {
    /// The service's release.
    pub(super) fn wanted(&self) -> Option<&'a Release> {
        self.plan.release.as_ref()
    }

    /// The rollback that has stored the service's version, and has not finished.
    pub(super) fn open_rollback(&self) -> Option<&Intent> {
        self.intent.filter(|intent| intent.kind == Kind::Rollback && intent.is_open(self.wanted()))
    }

    /// Whether the service's version is the target of a rollback that has never finished, so that it may be broken.
    pub(super) fn is_wanted_in_doubt(&self) -> bool {
        self.intent.is_some_and(|intent| intent.doubts(self.wanted()))
    }

    /// Whether an instance that serves `former` has to ask the rule before it takes `next`. One that counts already
    /// doesn't, or nothing could be installed over a broken release.
    pub(super) fn governs(&self, former: &Release, next: &Release) -> bool {
        let has_requested =
            |it: &Intent| it.release.version == next.version && next.order <= it.release.order;
        self.intent.is_some_and(|it| it.terms.is_some() && has_requested(it) && !it.has_updated(former))
    }

    pub(super) fn consent(&self, former: &Release, next: &Release) -> Consent {
        match self.answer {
            _ if !self.governs(former, next) => Consent::Given,
            Some(Answer { unwell: Some(unwell), .. }) => {
                Consent::Refused(format!("{} is not healthy on {unwell}", next.version))
            }
            // An instance that fails itself can't stand in for its spare.
            Some(answer) if !answer.has_spare && !self.is_broken => {
                Consent::Refused("too few other instances are healthy".to_owned())
            }
            Some(_) => Consent::Given,
            None => Consent::Pending,
        }
    }

    /// Whether an instance may install the service's version by itself.
    pub(super) fn may_install(&self) -> bool {
        self.certainty.is_whole() && !self.is_node_drained
    }
}
