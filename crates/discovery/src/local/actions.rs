//! The work that follows from a change of the local node.

use std::collections::BTreeSet;

use serfdom_proto::serf::Tags;

use super::error::Cause;
use super::stored::Stored;
use crate::check::Check;
use crate::definition::NODE_ID;
use crate::service::announcement::Records;

/// One piece of work for the caller.
#[derive(Debug)]
pub enum Action {
    /// Make the attempts of a check, in place of an earlier one with this key.
    StartCheck(CheckKey, Box<Check>),
    StopCheck(CheckKey),
    StopAllChecks,
    /// Write, and report the result. Each target has one write at a time.
    Write(Write),
}

/// What has happened to the services and checks, for the metrics, the history and the list of problems.
#[derive(Debug)]
pub enum Event {
    /// A service or the node now has exactly these checks, each with whether it fails. See
    /// [`CheckKey::service`].
    Checks { service: Option<String>, checks: Vec<(String, bool)> },
    /// An attempt or a report, and the state of the check after it.
    Result { check: CheckKey, has_failed: bool, is_failing: bool },
    /// The latest error of a check of the node, with the output of its command. Only this node may show it.
    Output { check: String, error: String },
    /// `remove_after` is about to remove the service with this ID, which nobody has drained.
    Expired(String),
    /// The agent could not restore something at its start, for this reason. `None` once it is set again.
    Omitted(Omission, Option<String>),
}

/// What the last run had, and a start could not restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Omission {
    /// The registered service with this ID.
    Service(String),
    /// The checks that clients have added to the configured service with this ID, or to the node.
    Checks(String),
    Tags,
    Drain,
}

/// Identifies a check on this node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckKey {
    /// The ID of its service, or [`NODE_ID`] for a node check in Consul's format. `None` for a check from the
    /// setting `checks`.
    pub service: Option<String>,
    pub name: String,
}

/// A file or an announcement that a part of the node's state is written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    ServicesFile,
    TagsFile,
    DrainFile,
    LastReportFile,
    /// The member state is written before the tags, because longer tags may leave the node unable to withdraw
    /// its services.
    MemberState,
    Tags,
}

/// The content of a target. Of the services, it has only those that have changed since the last successful write.
#[derive(Debug)]
pub enum Write {
    ServicesFile(Stored),
    TagsFile(Tags),
    /// Whether the file must exist.
    DrainFile(bool),
    /// Only the time of this write is stored.
    LastReportFile,
    MemberState(Records),
    Tags(Tags),
}

/// Why a write has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    /// The text names the file and the error of the system.
    #[error("{0}")]
    File(String),
    #[error(transparent)]
    Node(Cause),
}

/// The work that changes of the services and checks require. It collects here until `Local` takes it.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// The largest change of the announcement.
    pub(super) announcement: Change,
    /// The IDs of the services whose announcement has changed.
    pub(super) unannounced: BTreeSet<String>,
    /// The IDs of the services in which only the output of one of Consul's checks has changed.
    pub(super) new_outputs: BTreeSet<String>,
    /// The IDs of the services whose stored state may have changed.
    pub(super) unsaved: BTreeSet<String>,
    /// Whether a `ttl` has begun anew, by a report or with a new check.
    pub(super) renews_ttl: bool,
    /// The checks to start and to stop.
    pub(super) checks: Vec<Action>,
}

/// How much the announcement has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    #[default]
    None,
    /// Only the text of an error.
    Text,
    /// A service, or the status of a check.
    Status,
}

impl Write {
    pub fn target(&self) -> Target {
        match self {
            Self::ServicesFile(_) => Target::ServicesFile,
            Self::TagsFile(_) => Target::TagsFile,
            Self::DrainFile(_) => Target::DrainFile,
            Self::LastReportFile => Target::LastReportFile,
            Self::MemberState(_) => Target::MemberState,
            Self::Tags(_) => Target::Tags,
        }
    }
}

impl Effects {
    pub(super) fn announce(&mut self, change: Change) {
        self.announcement = self.announcement.max(change);
    }

    pub(super) fn announce_service(&mut self, id: &str, change: Change) {
        self.announce(change);
        self.unannounced.insert(id.to_owned());
    }

    pub(super) fn save_service(&mut self, id: &str) {
        self.unsaved.insert(id.to_owned());
    }

    pub(super) fn start_check(&mut self, service: Option<&str>, check: &Check) {
        self.checks.push(Action::StartCheck(CheckKey::new(service, &check.name), Box::new(check.clone())));
    }

    pub(super) fn stop_check(&mut self, service: Option<&str>, name: &str) {
        self.checks.push(Action::StopCheck(CheckKey::new(service, name)));
    }
}

impl CheckKey {
    /// The ID of its service, or [`NODE_ID`].
    pub fn owner(&self) -> &str {
        self.service.as_deref().unwrap_or(NODE_ID)
    }

    pub(super) fn new(service: Option<&str>, name: &str) -> Self {
        Self { service: service.map(str::to_owned), name: name.to_owned() }
    }
}
