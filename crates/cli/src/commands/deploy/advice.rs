//! How a deploy explains its end. People follow such advice word for word, so none of it may spread a bad version.

use std::collections::BTreeSet;

use serfdom_client::remote::deploys::Stage;
use serfdom_discovery::deploy::run::{Listed, Stop};
use serfdom_discovery::deploy::{Kind, deploy_command};
use serfdom_discovery::shell::shell_argument;

use super::Job;
use super::state::State;
use super::turn::Ending;
use crate::command::Failure;
use crate::output::{escape_control, first_of};
use crate::rolling::NAMES_SHOWN;
use crate::rolling::wait::Obstacle;

pub(super) struct Advice<'a> {
    job: &'a Job<'a>,
    finish_command: String,
    /// The version to go back to. For a rollback, it is one that still serves.
    former: Option<String>,
    /// Whether any instance has the new version.
    has_spread: bool,
    /// Whether the version works on some server, and has stopped working on none.
    is_proven: bool,
    /// The members that had a fault before they got this version.
    were_broken: BTreeSet<String>,
    /// The members that have not passed in this run.
    failed: Vec<String>,
    /// Those of them that may be in rotation.
    unconfirmed: BTreeSet<String>,
}

pub(super) fn gave_way(version: &str) -> Failure {
    escape_control(format!("Error: a deploy of {version} has begun since this one, and takes its place"))
        .into()
}

impl<'a> Advice<'a> {
    pub(super) fn new(job: &'a Job<'a>) -> Self {
        Self {
            job,
            finish_command: String::new(),
            former: None,
            has_spread: false,
            is_proven: false,
            were_broken: BTreeSet::new(),
            failed: Vec::new(),
            unconfirmed: BTreeSet::new(),
        }
    }

    pub(super) fn follow(&mut self, state: &State, listing: &[Listed]) {
        let Job { intent, service, .. } = self.job;
        let version = self.job.version();
        let (new, old): (Vec<_>, Vec<_>) =
            listing.iter().partition(|it| it.deployment.version() == Some(version));

        self.finish_command = intent.command(service, state.versions().plan);
        self.has_spread |= !new.is_empty();
        self.is_proven = new.iter().any(|it| it.is_in_rotation)
            && new.iter().all(|it| it.deployment.stage != Stage::Running || it.failing_check.is_none());
        self.former = match intent.kind {
            Kind::Forward => state.version_before(version),
            _ => old
                .iter()
                .filter(|it| it.is_in_rotation)
                .find_map(|it| it.deployment.version())
                .map(str::to_owned),
        };
    }

    pub(super) fn begin(&mut self, member: &str, state: &State) {
        if state.is_broken_without(member, self.job.version()) {
            self.were_broken.insert(member.to_owned());
        }
    }

    pub(super) fn record(&mut self, member: &str, ending: &Ending) {
        self.has_spread = true;
        if !matches!(ending, Ending::Passed) {
            self.failed.push(member.to_owned());
        }
        if let Ending::Unconfirmed(_) = ending {
            self.unconfirmed.insert(member.to_owned());
        }
    }

    pub(super) fn nothing_to_do(&self) -> String {
        let which = if self.job.selector.is_empty() { "All" } else { "The selected" };
        let hint =
            if self.job.intent.kind == Kind::CatchUp { " To install it again, add -force." } else { "" };
        format!("{which} instances already run {}.{hint}", self.job.version())
    }

    /// After a deploy to some machines.
    pub(super) fn unfinished(&self) -> String {
        let finish = format!("Run `{}` to finish it{}.", self.finish_command, self.undo());
        format!("The {} stays unfinished.\n{}", self.job.intent.name(), escape_control(finish))
    }

    pub(super) fn cause(&self, stop: &Stop) -> String {
        let (noun, version) = (self.job.noun(), self.job.version());
        match stop {
            Stop::Failed(members) => {
                let ending = match members.len() {
                    _ if members.iter().any(|member| self.unconfirmed.contains(member)) => "",
                    1 => ", which stays out of rotation",
                    _ => ", which stay out of rotation",
                };
                format!("the {noun} failed on {}{ending}", first_of(members, NAMES_SHOWN))
            }
            Stop::FailedInARow(members) => {
                format!(
                    "the {noun} failed on {}, so {version} itself may be broken",
                    first_of(members, NAMES_SHOWN)
                )
            }
            Stop::FailedBefore(member) => format!("{version} has failed on {member}, which is not selected"),
            Stop::Unhealthy { member, reason } => {
                format!("{member} has {version}, and is not healthy: {reason}")
            }
        }
    }

    pub(super) fn stopped(&self, stop: &Stop) -> Failure {
        let noun = self.job.noun();
        let remedy = match stop {
            Stop::Failed(members) => format!("{}{}", self.repeat(), self.way_past(members)),
            Stop::FailedInARow(_) => {
                let former = self.former.as_deref().unwrap_or("VERSION");
                let command = deploy_command(&self.job.service, "", former);
                format!(
                    "The {noun} only goes on once one of them is repaired. To give it up, run `{command}`."
                )
            }
            Stop::FailedBefore(member) => {
                let flag = format!(" -node={}", shell_argument(member, "NODE"));
                let command = deploy_command(&self.job.service, &flag, self.job.version());
                format!("Run `{command}` to try again there{}.", self.undo())
            }
            Stop::Unhealthy { member, .. } => {
                let version = self.job.version();
                format!(
                    "{version} itself may be broken, so the {noun} only goes on once {member} passes.\n{}",
                    self.repeat()
                )
            }
        };
        error(&self.cause(stop), &remedy)
    }

    /// After a wait that has lasted too long.
    pub(super) fn blocked(&self, obstacle: &Obstacle) -> Failure {
        let cause = match obstacle {
            Obstacle::Outage(outage) => format!("{outage}. To go ahead anyway, add -allow-outage"),
            other => other.to_string(),
        };
        error(&cause, &format!("{}{}", self.repeat(), self.way_past(&self.failed)))
    }

    fn repeat(&self) -> String {
        format!("Run the command again to finish the {}{}.", self.job.noun(), self.undo())
    }

    fn undo(&self) -> String {
        let undo = |former| format!(", or `{}` to go back", deploy_command(&self.job.service, "", former));
        self.former
            .as_deref()
            .filter(|_| self.has_spread && self.job.intent.kind == Kind::Forward)
            .map(undo)
            .unwrap_or_default()
    }

    /// Only with a sign that the version is not to blame. Otherwise the next server would fail too.
    fn way_past(&self, members: &[String]) -> String {
        let is_at_fault = |member: &&String| {
            self.is_proven || self.job.intent.kind != Kind::Forward || self.were_broken.contains(*member)
        };
        let mut confirmed = members.iter().filter(|member| !self.unconfirmed.contains(*member));
        let Some(member) = confirmed.find(is_at_fault) else { return String::new() };
        let command = format!("serf drain -node={}", shell_argument(member, "NODE"));
        format!("\nIf {member} is broken, leave it out with `{command}`.")
    }
}

fn error(cause: &str, remedy: &str) -> Failure {
    let lines: Vec<String> = remedy.lines().map(escape_control).collect();
    format!("Error: {}.\n{}", escape_control(cause), lines.join("\n")).into()
}
