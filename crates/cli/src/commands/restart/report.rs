//! The result of a restart, and the output of `-cluster`: one record for each member.

use std::time::Duration;

use serde_json::{Value, json};
use serfdom_client::remote::maintenance::{ErrorKind, MaintenanceError};

use crate::command::{Failure, Result};
use crate::output::{Output, escape_control, first_of, warn};

/// The number of names in a line of progress, a warning or an error.
pub(super) const NAMES_SHOWN: usize = 5;

/// What has happened to one agent.
pub(super) enum Outcome {
    /// A new run answers. `not_ready` is what it waits for, if the old run waited for the same.
    Restarted {
        old: String,
        new: String,
        run_id: u64,
        not_ready: Option<String>,
    },
    /// The command runs in a handler of the agent, which restarts after its handlers.
    Accepted {
        old: String,
    },
    Failed(String),
    /// The member cannot be restarted this way.
    Skipped(MaintenanceError),
    /// The command has stopped before the member's turn.
    NotRestarted,
}

const NOT_RESTARTED: &str = "an earlier member has failed";

impl Outcome {
    /// The outcome for a member that has not accepted the restart.
    pub(super) fn of_error(error: MaintenanceError) -> Self {
        match error.kind {
            ErrorKind::Unsupported | ErrorKind::Gone | ErrorKind::Disabled => Self::Skipped(error),
            _ => Self::Failed(error.message),
        }
    }

    fn status(&self) -> &'static str {
        match self {
            Self::Restarted { .. } | Self::Accepted { .. } => "ok",
            Self::Failed(_) => "failed",
            Self::Skipped(_) => "skipped",
            Self::NotRestarted => "not-restarted",
        }
    }

    /// Why the command has not waited until the agent is ready.
    fn note(&self) -> Option<String> {
        match self {
            Self::Restarted { not_ready: Some(reason), .. } => {
                Some(format!("not ready, as before: {reason}"))
            }
            Self::Accepted { .. } => Some("the restart follows the end of this event handler".to_owned()),
            _ => None,
        }
    }

    /// The text after the status. It is not escaped.
    pub(super) fn details(&self, took: Duration) -> String {
        let details = match self {
            Self::Restarted { old, new, .. } => {
                format!(" in {:.1}s: version {old} -> {new}", took.as_secs_f64())
            }
            Self::Accepted { old } => format!(": version {old}"),
            Self::Failed(reason) | Self::Skipped(MaintenanceError { message: reason, .. }) => {
                format!(": {reason}")
            }
            Self::NotRestarted => format!(": {NOT_RESTARTED}"),
        };
        match self.note() {
            Some(note) => format!("{details}; {note}"),
            None => details,
        }
    }

    pub(super) fn document(&self, took: Duration) -> Value {
        let mut document = json!({"status": self.status(), "seconds": took.as_millis() as f64 / 1e3});
        match self {
            Self::Restarted { old, new, .. } => {
                document["old_version"] = json!(old);
                document["new_version"] = json!(new);
            }
            Self::Accepted { old } => document["old_version"] = json!(old),
            Self::Failed(reason) => document["reason"] = json!(reason),
            Self::Skipped(error) => document["reason"] = json!(error.message),
            Self::NotRestarted => document["reason"] = json!(NOT_RESTARTED),
        }

        if let Some(note) = self.note() {
            document["note"] = json!(note);
        }
        document
    }
}

/// Prints and counts the outcomes.
#[derive(Default)]
pub(super) struct Report {
    total: usize,
    ok: usize,
    failed: usize,
    skipped: usize,
    not_restarted: usize,
    /// What is wrong with a member that already has its record.
    pub(super) late_failure: Option<Failure>,
    /// Whether `-node` names each member.
    has_names: bool,
    /// The skipped members that are alive, but cannot restart in place.
    unsupported: Vec<String>,
    /// The skipped members that have `disable_remote_maintenance`, or that the sender's role may not maintain.
    disabled: Vec<String>,
}

impl Report {
    pub(super) fn new(total: usize, has_names: bool) -> Self {
        Self { total, has_names, ..Self::default() }
    }

    pub(super) fn has_failure(&self) -> bool {
        self.failed > 0 || self.late_failure.is_some()
    }

    /// Counts a member and prints its record.
    pub(super) fn print(&mut self, node: &str, outcome: &Outcome, took: Duration, out: &mut Output) {
        match outcome {
            Outcome::Restarted { .. } | Outcome::Accepted { .. } => self.ok += 1,
            Outcome::Failed(_) => self.failed += 1,
            Outcome::Skipped(error) => self.count_skipped(node, error.kind),
            Outcome::NotRestarted => self.not_restarted += 1,
        }

        let number = self.ok + self.failed + self.skipped + self.not_restarted;
        let text = format!("[{number}/{}] {node} {}{}", self.total, outcome.status(), outcome.details(took));

        let mut document = outcome.document(took);
        document["node"] = json!(node);
        out.record(escape_control(text), &document);
    }

    fn count_skipped(&mut self, node: &str, cause: ErrorKind) {
        self.skipped += 1;
        match cause {
            ErrorKind::Unsupported => self.unsupported.push(node.to_owned()),
            ErrorKind::Disabled => self.disabled.push(node.to_owned()),
            _ => {}
        }
    }

    /// Prints the totals. Fails if a member has failed, if all were skipped, or if a skipped member is named or has
    /// `disable_remote_maintenance`.
    pub(super) fn finish(&self, out: &mut Output) -> Result {
        let Self { ok, failed, skipped, not_restarted, .. } = self;
        out.line_unless_json(format!(
            "{ok} ok, {failed} failed, {skipped} skipped, {not_restarted} not restarted"
        ));

        if !self.unsupported.is_empty() {
            let names = first_of(&self.unsupported, NAMES_SHOWN);
            warn(&format!(
                "these members are still running their old agent: {names}; stop and start it on each machine"
            ));
        }

        if let Some(failure) = &self.late_failure {
            return Err(escape_control(format!("Error: {failure}; no further agent was restarted")).into());
        }
        if self.has_failure() {
            return Err(Failure::Exit(1));
        }
        if self.ok == 0 {
            return Err("Error: no agent was restarted".into());
        }
        if !self.disabled.is_empty() {
            let names = escape_control(first_of(&self.disabled, NAMES_SHOWN));
            let remedy = "run `serf restart` on their machines, or use an admin machine if this one's role lacks the right";
            return Err(
                format!("Error: these members do not allow remote restarts: {names}; {remedy}").into()
            );
        }
        if self.has_names && self.skipped > 0 {
            return Err("Error: a member that you named with -node was skipped".into());
        }
        Ok(())
    }
}
