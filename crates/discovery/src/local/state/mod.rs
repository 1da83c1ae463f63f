//! `Local`: the state of the local node as one value without I/O. The time is an argument.
//!
//! Most changes take effect at once, also on a full disk, and their reply waits for the writes. Two kinds take effect
//! only when a file has them: registrations, and tags with `tags_file`. They wait in a queue for their file. All other
//! changes continue meanwhile, and take precedence: the stored change is rejected if they leave no room for it.

mod backlog;
mod deploys;
mod queue;
mod restart;
mod service_changes;
mod tag_changes;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::mem;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::Tags;
use serfdom_proto::swim::Instant;
use tokio::sync::oneshot;

use self::backlog::Backlog;
use self::queue::Queue;
pub use self::service_changes::{Define, Guard};
use self::service_changes::{ServiceChange, StoringServices};
use self::tag_changes::StoringTags;
pub use self::tag_changes::TagChange;
use super::actions::{Action, Change, CheckKey, Event, Target, Write, WriteError};
use super::error::{NoRoomAfterReload, RegistryError, TagsError};
use super::failing_tag::FailingTag;
use super::handover::HandedLocal;
use super::replies::{Changed, Client, Replies, Reply, TagsResult};
use super::schedule::Schedule;
use super::services::Services;
use super::stored::Stored;
use super::tags::LocalTags;
use crate::catalog::Catalog;
use crate::check::commands::CommandWatch;
use crate::check::service::public_reason;
use crate::check::{Check, Outcome, all_failing};
use crate::definition::admission::{
    AdmissionError, CheckIds, all_passing, allow_services, check_node, check_size,
};
use crate::definition::{Definition, Formats, NODE_ID};
use crate::service::announcement::{Announcement, Records, node_records, service_record};
use crate::service::placement::{Layout, PartChange, place_first};
use crate::service::{CheckResult, Service};
use crate::tags::parse_port;

/// How long to wait before repeating a failed write, or before announcing a change in only the text of an
/// error, which is gossiped to all members.
pub const DELAY: Duration = Duration::from_secs(5);

/// How long to wait before announcing a change in only the output of a check in Consul's format. Consul waits
/// too, because each report of an application often has the current time in it.
const OUTPUT_DELAY: Duration = Duration::from_secs(300);

/// Minimum time between two writes of the time of the last report.
const LAST_REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub struct Local {
    /// The name of the node.
    name: String,
    phase: Phase,
    created_at: Instant,
    /// The parts of the member state in which the previous agent had its records.
    first_layout: Layout,
    /// The version of the Serf protocol.
    protocol: u8,
    tags: LocalTags,
    /// Whether the file of the drain must exist after its next write.
    stores_drain: bool,
    /// Why the node is drained. It may be empty.
    drain_reason: String,
    failing_tag: FailingTag,
    services: Services,
    tag_changes: Queue<TagChange, Changed, TagsError>,
    storing_tags: Option<StoringTags>,
    service_changes: Queue<ServiceChange, Option<String>, RegistryError>,
    storing_services: StoringServices,
    unsaved: Backlog,
    unannounced: Backlog,
    /// The IDs of the services with a new output. The writes for other services leave them out until `outputs_due`.
    new_outputs: BTreeSet<String>,
    outputs_due: Option<Instant>,
    /// The node's checks in Consul's format as they were last announced, without delayed output.
    announced_checks: Vec<CheckResult>,
    /// Whether the drain of the node has changed since the last update of the alias checks.
    are_aliases_outdated: bool,
    schedule: Schedule,
    /// The earliest time for the next write of the time of the last report.
    next_report_write: Instant,
    replies: Replies,
    /// The callers that wait until no write runs.
    awaiting_idle: Vec<oneshot::Sender<()>>,
    actions: Vec<Action>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Only the checks run. Another agent may still own the data directory.
    Starting,
    Running,
    /// Before a handover. Like [`Self::Stopped`], but the changes in the queues are completed too.
    Closing,
    /// The writes that are due are completed. Checks and deadlines have ended, and changes of clients fail.
    Stopped,
}

/// The settings of a node that concern its state.
#[derive(Clone, Debug)]
pub struct LocalConfig {
    pub name: String,
    /// The version of the Serf protocol.
    pub protocol: u8,
    pub tags: Tags,
    /// The tags of the settings `site` and `zone`.
    pub setting_tags: Tags,
    pub checks: Vec<Check>,
    pub services: Vec<Definition>,
}

/// The settings that a running node can change.
#[derive(Debug)]
pub struct Reload {
    /// `None` if a file stores the tags.
    pub tags: Option<Tags>,
    pub checks: Vec<Check>,
    pub services: Vec<Definition>,
}

/// What the last run has left.
pub struct Restored {
    /// The files that this agent is configured to write.
    pub files: Vec<Target>,
    pub tags: LocalTags,
    pub stored: Stored,
    /// The time since the last report for any `ttl` check. `None` if no file has it.
    pub report_age: Option<Duration>,
    pub handover: Option<HandedLocal>,
}

impl Local {
    // The start and the end

    pub fn new(
        config: &LocalConfig,
        restored: Restored,
        formats: &'static dyn Formats,
        now: Instant,
    ) -> Self {
        let Restored { files, tags, stored, report_age, handover } = restored;
        let mut local = Self {
            name: config.name.clone(),
            phase: Phase::Starting,
            created_at: now,
            first_layout: Layout::default(),
            protocol: config.protocol,
            tags,
            stores_drain: false,
            drain_reason: public_reason(&stored.node_drain_reason),
            failing_tag: FailingTag::default(),
            services: Services::new(formats),
            tag_changes: Queue::default(),
            storing_tags: None,
            service_changes: Queue::default(),
            storing_services: StoringServices::default(),
            unsaved: Backlog::default(),
            unannounced: Backlog::default(),
            new_outputs: BTreeSet::new(),
            outputs_due: None,
            announced_checks: Vec::new(),
            are_aliases_outdated: false,
            schedule: Schedule::new(files),
            next_report_write: now,
            replies: Replies::default(),
            awaiting_idle: Vec::new(),
            actions: Vec::new(),
        };

        if let Some(handover) = handover {
            local.take_over(config, handover, &stored, now);
            return local;
        }

        let node = local.check_node();
        local.services.start_tag_checks(&config.checks, now);
        local.services.configure(config.services.clone(), now);
        let outdated = local.services.restore(&stored, &node, now);
        // An omitted service stays in the file until its next write, in case the operator corrects the configuration.
        local.unsaved.add(outdated);
        local.services.resume(report_age, now);
        local
    }

    /// The tags with which the node starts.
    pub fn first_tags(&mut self) -> Tags {
        self.tags.set_failing(self.failing_tag.first(&self.services.tag_results()));
        self.tags.announced()
    }

    /// The member state with which the node starts, as changes of an empty one.
    pub fn first_member_state(&self) -> Vec<PartChange> {
        if self.check_node().is_err() {
            return Vec::new();
        }

        let mut records = node_records(self.node_results(), &self.drain_reason, !self.services.is_empty());
        for service in self.services.all_announced() {
            let id = service.id.clone();
            records.extend([service_record(&id, Some(service))]);
        }
        place_first(&records, &self.first_layout)
    }

    /// Call this once the node runs, to allow writes and deadlines. No report could arrive before, so the
    /// deadlines move by that time.
    pub fn attach(&mut self, now: Instant) {
        self.phase = Phase::Running;
        self.services.delay_clocks(now.since(self.created_at));
        self.schedule.request(Target::MemberState, now);
    }

    /// Ends the checks and deadlines. The changes that are not being stored yet fail, and so do later ones.
    /// Deregistrations that wait take effect, or their services would return after a restart.
    pub fn stop(&mut self, now: Instant) {
        if mem::replace(&mut self.phase, Phase::Stopped) == Phase::Stopped {
            return;
        }

        self.actions.push(Action::StopAllChecks);
        self.schedule.end_delay(Target::LastReportFile, now);
        self.tag_changes.fail_all(|| TagsError::ShuttingDown);
        self.end_service_changes(now);
    }

    // Reading

    pub fn is_drained(&self) -> bool {
        self.tags.is_drained()
    }

    pub fn services(&self) -> &Services {
        &self.services
    }

    /// The services and the checks of the node, with all changes that are in effect.
    pub fn announcement(&self) -> Announcement {
        self.announcement_with(self.services.all_announced().map(Arc::new).collect())
    }

    /// Like [`Self::announcement`], without the other services. `None` if no service has this ID.
    pub fn announcement_of(&self, id: &str) -> Option<Announcement> {
        Some(self.announcement_with(vec![Arc::new(self.services.announced(id)?)]))
    }

    fn announcement_with(&self, services: Vec<Arc<Service>>) -> Announcement {
        Announcement { services, node_checks: self.node_results(), drain_reason: self.drain_reason.clone() }
    }

    /// The results of the node's checks in both formats.
    fn node_results(&self) -> Vec<CheckResult> {
        [self.services.tag_results(), self.services.node_results()].concat()
    }

    /// The ports of the services that a check applies to, each with the service's own address if it has one.
    pub fn ports_of(&self, key: &CheckKey) -> Vec<(u16, Option<IpAddr>)> {
        let services = self.services.covered_by(key.owner()).into_iter();
        let mut ports: Vec<_> = services.map(|service| (service.port, service.address)).collect();
        if key.owner() == NODE_ID {
            ports.extend(self.tags.announced().get("port").and_then(|port| Some((parse_port(port)?, None))));
        }
        ports
    }

    pub fn has_remote_aliases(&self) -> bool {
        self.services.has_remote_aliases(&self.name)
    }

    /// The checks that fail only for lack of a result. Those of services are named `ID/NAME`.
    pub fn pending(&self) -> impl Iterator<Item = String> {
        self.services.pending()
    }

    fn check_node(&self) -> Result<(), AdmissionError> {
        check_node(self.protocol, self.tags.allows_services())
    }

    // Changes by the agent

    pub fn record_attempt(&mut self, key: &CheckKey, check: &Check, outcome: Outcome, now: Instant) {
        self.services.record_attempt(key, check, Outcome { is_drained: self.is_drained(), ..outcome }, now);

        // The first member state is built before any poll, so update the alias checks now.
        if self.phase == Phase::Starting {
            self.take_effects(now);
        }
    }

    /// Announces whether the service with this ID only listens on loopback, and refuses its announced address.
    pub fn set_loopback_only(&mut self, id: &str, is_loopback_only: bool) {
        if self.phase == Phase::Running {
            self.services.set_loopback_only(id, is_loopback_only);
        }
    }

    /// Lets the next attempt of a check set its status at once, regardless of `falls` and `rises`.
    pub fn forget_results(&mut self, key: &CheckKey, check: &Check) {
        self.services.forget_results(key, check);
    }

    /// Notes that a file's command runs on this machine, or has just ended. That can excuse a failure of the node's checks,
    /// and of the services that the file lists. A suspicion of any other service leads to no further run.
    pub fn note_command(
        &mut self,
        command: &mut CommandWatch,
        is_listed: impl Fn(&Service) -> bool,
        now: Instant,
    ) {
        self.services.note_command(command, is_listed, now);
    }

    pub fn update_remote_aliases(&mut self, catalog: &Catalog, now: Instant) {
        if self.phase == Phase::Running {
            self.services.update_remote_aliases(&self.name, catalog, now);
        }
    }

    /// Checks that the node has room for the services of a reload, together with the registered ones.
    pub fn check_reload(&self, plan: &Reload) -> Result<(), NoRoomAfterReload> {
        let tags = self.tags.completed(&self.tags.reloaded(plan.tags.clone()));
        self.check_services(&plan.services, &plan.checks, &tags, self.protocol)
    }

    /// Checks that a node with these settings can have the configured services and the registered ones.
    fn check_services(
        &self,
        configured: &[Definition],
        checks: &[Check],
        tags: &Tags,
        protocol: u8,
    ) -> Result<(), NoRoomAfterReload> {
        let configured = &self.services.with_added_checks(configured, &all_passing(checks))?;
        let registered: Vec<&Definition> = self.services.kept_by(configured).collect();
        if configured.is_empty() && registered.is_empty() {
            return Ok(());
        }
        check_node(protocol, allow_services(tags, &all_failing(checks)))?;

        let mut check_ids = CheckIds::default();
        for definition in &registered {
            check_ids.add(definition);
        }
        // A start tolerates a shared check ID. Test only changed services, or it would block every reload.
        for definition in configured.iter().filter(|definition| !self.services.has(definition)) {
            check_ids
                .check(definition)
                .map_err(|source| NoRoomAfterReload::CheckId { id: definition.id().to_owned(), source })?;
        }

        let count = registered.len();
        check_size(configured.iter().chain(registered), &all_passing(checks))
            .map_err(|(_, source)| NoRoomAfterReload::Size { registered: count, source })
    }

    /// Applies a reload that [`Self::check_reload`] has accepted. The reply follows the announcement of the tags.
    ///
    /// After an error the tags and the checks both stay, because they share one size limit. The services are replaced.
    pub fn reload(
        &mut self,
        plan: &Reload,
        now: Instant,
    ) -> Result<oneshot::Receiver<TagsResult>, TagsError> {
        let tags = self.tags.reload(plan.tags.clone(), all_failing(&plan.checks));
        let services = self.services.with_added_checks(&plan.services, &all_passing(&plan.checks));
        self.services.configure(services.unwrap_or_else(|_| plan.services.clone()), now);

        if tags?.changes_drain {
            self.store_drain(false, now);
        }
        self.services.reload_tag_checks(&plan.checks, now);
        self.schedule.request(Target::Tags, now);

        let (client, receiver) = oneshot::channel();
        let targets = [Target::MemberState, Target::Tags];
        self.reply_after(Reply::to(Client::Tags(client)), &targets, now);
        Ok(receiver)
    }

    /// Replies when a target has all changes so far, or its write has failed.
    pub fn flush(&mut self, target: Target, now: Instant) -> oneshot::Receiver<()> {
        let (client, receiver) = oneshot::channel();
        self.reply_after(Reply::to(Client::Agent(client)), &[target], now);
        receiver
    }

    // The work

    /// Handles the deadlines that have passed, and returns the work that is due. It must follow each change.
    pub fn poll(&mut self, now: Instant) -> Vec<Action> {
        if self.phase == Phase::Running {
            self.services.handle_deadlines(now);
            self.services.advance_deploys(self.tags.is_drained(), now);
            self.update_failing_tag(now);
            self.announce_outputs(now);
        }
        self.take_effects(now);

        if self.phase != Phase::Starting {
            for target in self.schedule.due(now) {
                let content = self.take_content(target);
                self.begin_write(content, now);
            }
        }

        self.assert_consistent();

        // A change waits in a queue only while its file is being written.
        if !self.schedule.is_any_running() {
            for client in self.awaiting_idle.drain(..) {
                let _ = client.send(());
            }
        }
        mem::take(&mut self.actions)
    }

    /// What has happened to the checks since the last call.
    pub fn take_events(&mut self) -> impl Iterator<Item = Event> + use<> {
        mem::take(&mut self.services.events).into_iter()
    }

    /// The time of the next call of [`Self::poll`], unless a change or the end of a write precedes it.
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.phase != Phase::Running {
            return None;
        }

        let deadlines = [
            self.services.next_deadline(),
            self.failing_tag.next_deadline(),
            self.schedule.next_deadline(),
            self.outputs_due,
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Takes the result of an [`Action::Write`].
    pub fn end_write(&mut self, target: Target, result: &Result<(), WriteError>, now: Instant) {
        // A rejected registration leaves nothing to repeat.
        let must_succeed = target != Target::ServicesFile || !self.storing_services.ends_with_write();
        let Some(ended) = self.schedule.end(target, result.is_err() && must_succeed) else { return };
        self.replies.end_write(ended.id, result);
        match target {
            Target::ServicesFile => self.unsaved.end_write(result.is_err()),
            Target::MemberState => self.unannounced.end_write(result.is_err()),
            Target::TagsFile | Target::DrainFile | Target::LastReportFile | Target::Tags => {}
        }

        match result {
            Err(error) if must_succeed => self.handle_failure(target, error, ended.was_failing, now),
            Ok(()) if ended.was_failing => self.schedule.end_delay(target, now),
            _ => {}
        }
        match target {
            Target::ServicesFile => self.end_storing_service(result, now),
            Target::TagsFile => self.end_storing_tags(result, now),
            Target::DrainFile | Target::LastReportFile | Target::MemberState | Target::Tags => {}
        }
    }

    /// A write that is repeated logs only its first failure.
    fn handle_failure(&mut self, target: Target, error: &WriteError, was_failing: bool, now: Instant) {
        match target {
            Target::ServicesFile => {
                if !was_failing {
                    log::warn!(target: "agent", "failed to store the services: {error}");
                }
                self.schedule.request(target, now + DELAY);
            }
            Target::MemberState => {
                // A node without services may have tags that leave no room for a state. That needs no
                // warning, because its tag `failing` has the results of its checks.
                if !was_failing && self.phase == Phase::Running && !self.services.is_empty() {
                    log::warn!(target: "agent", "failed to announce the services: {error}");
                }
                self.schedule.request(target, now + DELAY);
            }
            Target::DrainFile => log::warn!(target: "agent", "failed to store the drain: {error}"),
            // The next report repeats the write.
            Target::LastReportFile => {
                if !was_failing {
                    log::warn!(target: "agent", "failed to store the time of the last report: {error}");
                }
            }
            // The client receives the error. The node continues to gossip the tags.
            Target::TagsFile | Target::Tags => {}
        }
    }

    fn update_failing_tag(&mut self, now: Instant) {
        let Some(failing) = self.failing_tag.poll(&self.services.tag_results(), now) else { return };

        self.tags.set_failing(failing);
        self.schedule.request(Target::Tags, now);
        self.reply_after(Reply::to(Client::FailingTag), &[Target::Tags], now);
    }

    fn announce_outputs(&mut self, now: Instant) {
        if self.outputs_due.take_if(|due| *due <= now).is_some() {
            self.unannounced.add(mem::take(&mut self.new_outputs));
            self.schedule.request(Target::MemberState, now);
        }
    }

    /// Requests a write of the drain file. The drain works even if that fails, since a full disk is a reason
    /// to drain.
    fn store_drain(&mut self, is_drained: bool, now: Instant) {
        self.stores_drain = is_drained;
        self.are_aliases_outdated = true;
        self.schedule.request(Target::DrainFile, now);
    }

    /// Updates the alias checks, and schedules the work that the changes of the services require.
    fn take_effects(&mut self, now: Instant) {
        let mut all = vec![self.services.take_effects()];
        if mem::take(&mut self.are_aliases_outdated) || all[0].announcement == Change::Status {
            self.services.update_local_aliases(&self.name, self.tags.is_drained(), now);
            all.push(self.services.take_effects());
        }

        for effects in all {
            match effects.announcement {
                Change::None => {}
                Change::Text => self.schedule.request(Target::MemberState, now + DELAY),
                Change::Status => self.schedule.request(Target::MemberState, now),
            }

            // The new text of a report causes no write, but is part of the next one.
            if self.schedule.has(Target::ServicesFile) {
                self.unsaved.add(effects.unannounced.union(&effects.new_outputs).cloned());
            }
            self.unannounced.add(effects.unannounced);
            if !effects.new_outputs.is_empty() {
                self.new_outputs.extend(effects.new_outputs);
                self.outputs_due.get_or_insert(now + OUTPUT_DELAY);
            }

            // A check whose status changes often must not keep a full disk busy.
            if !effects.unsaved.is_empty() && self.schedule.has(Target::ServicesFile) {
                self.unsaved.add(effects.unsaved);
                let delay =
                    if self.schedule.is_failing(Target::ServicesFile) { DELAY } else { Duration::ZERO };
                self.schedule.request(Target::ServicesFile, now + delay);
            }
            if effects.renews_ttl {
                self.schedule.request(Target::LastReportFile, self.next_report_write.max(now));
            }
            if matches!(self.phase, Phase::Starting | Phase::Running) {
                self.actions.extend(effects.checks);
            }
        }
    }

    fn take_content(&mut self, target: Target) -> Write {
        match target {
            Target::ServicesFile => Write::ServicesFile(self.take_unsaved()),
            Target::TagsFile => Write::TagsFile(self.tags.saved().clone()),
            Target::DrainFile => Write::DrainFile(self.stores_drain),
            Target::LastReportFile => Write::LastReportFile,
            Target::MemberState => Write::MemberState(self.take_unannounced()),
            Target::Tags => Write::Tags(self.tags.announced()),
        }
    }

    fn take_unsaved(&mut self) -> Stored {
        let services = self.unsaved.begin_write().iter().map(|id| (id.clone(), self.services.stored(id)));
        Stored { services: services.collect(), node_drain_reason: self.drain_reason.clone() }
    }

    fn take_unannounced(&mut self) -> Records {
        let mut records = Records::new();
        for id in self.unannounced.begin_write() {
            self.new_outputs.remove(id);
            if id == NODE_ID {
                self.announced_checks = self.services.node_results();
            } else {
                records.extend([service_record(id, self.services.announced(id))]);
            }
        }

        let checks = [self.services.tag_results(), self.announced_checks.clone()].concat();
        records.extend(node_records(checks, &self.drain_reason, !self.services.is_empty()));
        records
    }

    fn begin_write(&mut self, write: Write, now: Instant) {
        if write.target() == Target::Tags {
            self.failing_tag.record_write(now);
        }
        if write.target() == Target::LastReportFile {
            self.next_report_write = now + LAST_REPORT_INTERVAL;
        }
        self.schedule.begin(write.target());
        self.actions.push(Action::Write(write));
    }

    /// Sends a reply when these targets have all changes so far.
    fn reply_after(&mut self, reply: Reply, targets: &[Target], now: Instant) {
        self.take_effects(now);

        let writes = targets.iter().filter_map(|target| self.schedule.flush(*target, now)).collect();
        self.replies.send_after(reply, writes);
    }

    /// In a debug build, checks that each waiting change has a running write, whose end will continue it.
    fn assert_consistent(&self) {
        debug_assert!(
            (self.storing_tags.is_none() && self.tag_changes.is_empty())
                || self.schedule.is_running(Target::TagsFile),
            "a change of the tags must only wait while their file is being written"
        );
        debug_assert!(
            (self.storing_services.is_empty() && self.service_changes.is_empty())
                || self.schedule.is_running(Target::ServicesFile),
            "a change of the services must only wait while their file is being written"
        );
    }
}
