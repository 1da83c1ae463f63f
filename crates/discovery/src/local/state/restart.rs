//! Both sides of a handover: the old agent completes its changes, and the new one continues with the result.

use serfdom_proto::swim::Instant;
use tokio::sync::oneshot;

use super::{Local, LocalConfig, Phase};
use crate::check::all_failing;
use crate::definition::NODE_ID;
use crate::local::actions::{Action, CheckKey, Target};
use crate::local::error::NoRoomAfterReload;
use crate::local::handover::{HandedLocal, HandedNodeChecks};
use crate::local::stored::Stored;
use crate::local::tags::{after_restart, check_size};
use crate::service::placement::Layout;

impl Local {
    // The old agent

    /// Checks that an agent with this configuration can keep all tags and registered services.
    pub fn check_restart(&self, config: &LocalConfig) -> Result<(), NoRoomAfterReload> {
        let mut tags = after_restart(&self.tags.handover(), &config.tags);
        tags.extend(config.setting_tags.clone());
        check_size(&tags, &all_failing(&config.checks)).map_err(NoRoomAfterReload::Tags)?;

        self.check_services(&config.services, &config.checks, &tags, config.protocol)
    }

    /// Ends the checks and deadlines, and rejects further changes. Replies when the earlier changes are written.
    pub fn close(&mut self, now: Instant) -> oneshot::Receiver<()> {
        if self.phase == Phase::Running {
            self.phase = Phase::Closing;
            self.actions.push(Action::StopAllChecks);
            self.schedule.end_delay(Target::LastReportFile, now);
        }

        let (client, receiver) = oneshot::channel();
        self.awaiting_idle.push(client);
        receiver
    }

    /// Returns the state, with its clocks as they were at [`Self::close`]. No announcement follows.
    pub fn handover(&mut self, layout: Layout, closed_at: Instant) -> HandedLocal {
        self.phase = Phase::Stopped;
        self.schedule.remove(Target::MemberState);
        self.schedule.remove(Target::Tags);

        // Changes are still waiting here only if the disk hangs. They must fail, because the next agent won't
        // have them.
        self.abandon_tag_changes();
        self.abandon_service_changes();

        let (tag, tag_changes_in) = self.failing_tag.handover(closed_at);
        let checks = self.services.tag_checks_handover(closed_at);
        HandedLocal {
            tags: self.tags.handover(),
            drain_reason: self.drain_reason.clone(),
            node_checks: HandedNodeChecks { checks, tag, tag_changes_in },
            services: self.services.handover(closed_at),
            layout,
            deploy_run: self.services.deploy_run(),
        }
    }

    // The new agent

    /// Continues with the state of the previous agent. It takes precedence over the files, which may be new
    /// or behind. `file` is the content of `services.json`.
    pub(super) fn take_over(
        &mut self,
        config: &LocalConfig,
        handover: HandedLocal,
        file: &Stored,
        now: Instant,
    ) {
        let HandedLocal { tags, drain_reason, node_checks, services, layout, deploy_run } = handover;
        self.services.continue_deploy_run(deploy_run);
        self.first_layout = layout;
        self.services.take_over_tag_checks(&config.checks, &node_checks.checks, now);
        self.failing_tag.take_over(
            node_checks.tag,
            node_checks.tag_changes_in,
            &self.services.tag_results(),
            now,
        );

        let first_tags = self.tags.saved().clone();
        let has_services = !config.services.is_empty()
            || services.contains_key(NODE_ID)
            || services.values().any(|service| service.is_registered);
        self.services.events.extend(self.tags.take_over(&tags, has_services));
        if *self.tags.saved() != first_tags {
            self.schedule.request(Target::TagsFile, now);
        }

        let is_drained = self.tags.is_drained();
        if !is_drained || !self.tags.is_drain_configured() {
            self.store_drain(is_drained, now);
        }
        self.drain_reason = drain_reason;
        if self.drain_reason != file.node_drain_reason {
            self.schedule.request(Target::ServicesFile, now);
        }

        let node = self.check_node();
        self.services.take_over_configured(&config.services, &services, now);
        self.services.take_over_added_checks(&services, &node, now);
        let omitted = self.services.take_over_registered(&services, &node, now);
        self.services.save_differences(file, &omitted);
        self.unsaved.add(omitted);
    }

    /// When the previous agent would have made the next attempt of a check. `None` if it is due at once.
    pub fn next_attempt(&self, key: &CheckKey) -> Option<Instant> {
        self.services.next_attempt(key)
    }
}
