//! How a deploy explains its end. People follow such advice word for word, so none of it may spread a bad version, and
//! all of it is `serf deploy`, which whoever got this far may run.

use std::collections::BTreeSet;

use serfdom_discovery::deploy::listing::{DOWN_TIME_MAX, Listed};
use serfdom_discovery::deploy::rule::{Cause, Unwell};
use serfdom_discovery::deploy::run::{Delay, Run, Stop};
use serfdom_discovery::deploy::turn::Ending;
use serfdom_discovery::deploy::{Kind, Plan, deploy_command, rollback_command, skip_flags};
use serfdom_discovery::shell::shell_word;

use super::Job;
use super::state::State;
use crate::command::Failure;
use crate::output::{escape_control, first_of};
use crate::rolling::NAMES_SHOWN;
use crate::rolling::wait::Obstacle;

pub(super) struct Advice<'a> {
    job: &'a Job<'a>,
    plan: Plan,
    /// The version to go back to. For a rollback, it is one that still serves, or else the service's previous version.
    former: Option<String>,
    /// Whether any instance has the new version.
    has_spread: bool,
    /// See [`Run::has_worked`].
    has_worked: bool,
    /// The members that have not passed, but may be in rotation.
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
            plan: Plan::default(),
            former: None,
            has_spread: false,
            has_worked: false,
            unconfirmed: BTreeSet::new(),
        }
    }

    pub(super) fn follow(&mut self, state: &State, run: &Run, listing: &[Listed]) {
        let version = self.job.version();
        let (new, old): (Vec<_>, Vec<_>) =
            listing.iter().partition(|it| it.deployment.version() == Some(version));

        let versions = state.versions();
        self.plan = versions.plan.clone();
        self.has_spread |= !new.is_empty();
        self.has_worked = run.has_worked(listing);
        let former = match self.job.intent.kind {
            Kind::Forward => versions.way_back(version),
            // The version that a rollback replaces is probably bad, so it is the last resort.
            _ if run.is_well_anywhere(listing) => None,
            _ if !listing.iter().any(|it| it.is_serving()) => versions.plan.previous.as_deref(),
            _ => old.iter().filter(|it| it.is_serving()).find_map(|it| it.deployment.version()),
        };
        self.former = former.map(str::to_owned);
    }

    pub(super) fn record(&mut self, member: &str, ending: &Ending) {
        self.has_spread = true;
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
        let command = self.job.intent.command(&self.job.service, &self.plan, "");
        let finish = format!("Run `{command}` to finish it{}.", self.undo());
        format!("The {} stays unfinished.\n{}", self.job.intent.name(), escape_control(finish))
    }

    pub(super) fn cause(&self, stop: &Stop) -> String {
        let (noun, version) = (self.job.noun(), self.job.version());
        match stop {
            Stop::Failed(members) => {
                let ending = match members.len() {
                    _ if members.iter().any(|member| self.unconfirmed.contains(member)) => {
                        ", which may still get traffic"
                    }
                    1 => ", which is out of rotation",
                    _ => ", which are out of rotation",
                };
                format!("the {noun} failed on {}{ending}", first_of(members, NAMES_SHOWN))
            }
            Stop::NoSpare(members, outage) => {
                format!(
                    "the {noun} can't go on after the failure on {}: {outage}",
                    first_of(members, NAMES_SHOWN)
                )
            }
            Stop::Unwell(unwell) => format!("{version} is not healthy on {unwell}"),
            Stop::NoneReached if self.job.intent.kind == Kind::Forward => {
                "no instance could be deployed, so the service keeps its version".to_owned()
            }
            Stop::NoneReached => format!("no instance could be reached, so none is known to run {version}"),
        }
    }

    pub(super) fn stopped(&self, stop: &Stop) -> Failure {
        let remedy = match stop {
            Stop::Failed(members) => {
                let has_sign = self.has_worked && self.unconfirmed.is_empty();
                self.after_failure(self.way_past(members, "", has_sign))
            }
            Stop::NoSpare(members, _) => self.after_failure(self.way_past(members, " -allow-outage", false)),
            Stop::Unwell(unwell) => self.remedy(unwell),
            Stop::NoneReached => {
                format!("`serf members` shows which members this agent reaches.\n{}", self.repeat())
            }
        };
        error(&self.cause(stop), &remedy)
    }

    fn after_failure(&self, way_past: String) -> String {
        let way_back = self.way_back().filter(|_| self.job.intent.kind == Kind::Rollback);
        let lines = [Some(self.repeat()), way_back, Some(way_past)];
        lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
    }

    /// After a wait that has lasted too long.
    pub(super) fn blocked(&self, obstacle: &Obstacle) -> Failure {
        match obstacle {
            Obstacle::Deploy(Delay::Unwell(unwell)) => self.stopped(&Stop::Unwell(unwell.clone())),
            Obstacle::Outage(outage) => {
                error(&format!("{outage}. To go ahead anyway, add -allow-outage"), &self.repeat())
            }
            Obstacle::Deploy(Delay::Postponed { .. }) => {
                let hint = "If you accept the risk, -skip=NODE leaves out an unhealthy server, and -allow-outage needs no spare.";
                error(&obstacle.to_string(), &format!("{}\n{hint}", self.repeat()))
            }
            other => error(&other.to_string(), &self.repeat()),
        }
    }

    fn remedy(&self, Unwell(unwell): &Unwell) -> String {
        let Job { service, intent, .. } = self.job;
        let (noun, version) = (self.job.noun(), self.job.version());
        let members: Vec<String> = unwell.keys().cloned().collect();

        let mut lines =
            vec![format!("{version} itself may be broken, so the {noun} takes out no further server.")];
        lines.extend(self.way_back());

        // A run repeats a failed installation only on the members that it selects.
        let failed = unwell.iter().filter(|(_, cause)| cause.needs_installation());
        let nodes: String = failed.map(|(member, _)| format!(" -node={}", shell_word(member))).collect();
        lines.push(if intent.kind == Kind::Forward && !nodes.is_empty() {
            format!("To try again there, run `{}`.", deploy_command(service, &nodes, version))
        } else {
            format!("Once the cause is fixed, run `{}` to go on.", self.own_command(""))
        });

        if unwell.values().any(|cause| *cause == Cause::Down) {
            let minutes = DOWN_TIME_MAX.as_secs() / 60;
            lines.push(format!("A machine that is down stops counting after {minutes} minutes."));
        }
        lines.push(self.way_past(&members, "", false));
        lines.join("\n")
    }

    fn way_back(&self) -> Option<String> {
        let purpose = if self.job.intent.kind == Kind::Forward { "go back" } else { "give it up" };
        Some(format!("To {purpose}, run `{}`.", rollback_command(&self.job.service, self.former.as_ref()?)))
    }

    fn repeat(&self) -> String {
        match self.job.intent.kind {
            Kind::Rollback => format!("Run `{}` to finish the rollback.", self.own_command("")),
            _ => format!("Run the command again to finish the deploy{}.", self.undo()),
        }
    }

    /// The command of this run, which must not reach more members than it did.
    fn own_command(&self, flags: &str) -> String {
        self.job.intent.command(
            &self.job.service,
            &self.plan,
            &format!("{flags}{}", self.job.flags_to_repeat),
        )
    }

    fn undo(&self) -> String {
        let undo = |former| format!(", or `{}` to go back", rollback_command(&self.job.service, former));
        self.former
            .as_deref()
            .filter(|_| self.has_spread && self.job.intent.kind == Kind::Forward)
            .map(undo)
            .unwrap_or_default()
    }

    /// It is a whole command only with a sign that the version is not to blame. Otherwise the next server would fail too.
    fn way_past(&self, members: &[String], more_flags: &str, has_sign: bool) -> String {
        let (names, flags) = (first_of(members, NAMES_SHOWN), skip_flags(members) + more_flags);
        if has_sign {
            format!("If the fault lies with {names}, go on with `{}`.", self.own_command(&flags))
        } else {
            format!(
                "Only if you know that the fault lies with {names}, and not with {}, add{flags}.",
                self.job.version()
            )
        }
    }
}

pub(super) fn error(cause: &str, remedy: &str) -> Failure {
    let lines: Vec<String> = remedy.lines().map(escape_control).collect();
    format!("Error: {}.\n{}", escape_control(cause), lines.join("\n")).into()
}
