//! The changes that clients make to the tags, and so to the drain of the node.

use serfdom_proto::serf::Tags;
use serfdom_proto::swim::Instant;
use tokio::sync::oneshot;

use super::queue::rejected;
use super::{Local, Phase};
use crate::check::service::public_reason;
use crate::health::{DRAINED, DRAINED_TAG};
use crate::local::actions::{Event, Omission, Target, Write, WriteError};
use crate::local::error::TagsError;
use crate::local::replies::{Client, Reply, TagsResult, Volatile};

/// Deletes and then sets tags.
#[derive(Debug, Default)]
pub struct TagChange {
    pub delete: Vec<String>,
    pub set: Tags,
    /// Replaces the reason of the drain. It may be empty.
    pub drain_reason: Option<String>,
}

impl TagChange {
    /// Drains the node, with a reason for all members. It may be empty.
    pub fn drain(reason: &str) -> Self {
        let mut change = Self { drain_reason: Some(reason.to_owned()), ..Self::default() };
        change.set.insert(DRAINED_TAG.to_owned(), DRAINED.to_owned());
        change
    }

    pub fn end_of_drain() -> Self {
        Self { delete: vec![DRAINED_TAG.to_owned()], ..Self::default() }
    }

    /// Whether it begins or ends the node's drain. `None` if it does anything else, or nothing.
    #[doc(hidden)]
    pub fn drain_alone(&self) -> Option<bool> {
        let is_alone = self.delete.iter().all(|key| key == DRAINED_TAG)
            && self.set.iter().all(|(key, value)| key == DRAINED_TAG && value == DRAINED);
        let is_empty = self.delete.is_empty() && self.set.is_empty();
        (is_alone && !is_empty).then_some(!self.set.is_empty())
    }
}

/// The change in the running write of the tags file.
pub(super) struct StoringTags {
    change: TagChange,
    client: oneshot::Sender<TagsResult>,
}

impl Local {
    /// Changes the tags. Nothing changes if they are too long, or if the tags file can't be written.
    pub fn change_tags(&mut self, change: TagChange, now: Instant) -> oneshot::Receiver<TagsResult> {
        if self.phase != Phase::Running {
            return rejected(TagsError::ShuttingDown);
        }

        let receiver = self.tag_changes.push(change);
        self.advance_tag_changes(now);
        receiver
    }

    pub(super) fn end_storing_tags(&mut self, result: &Result<(), WriteError>, now: Instant) {
        match (self.storing_tags.take(), result) {
            (Some(StoringTags { change, client }), Ok(())) => match self.tags_after(&change) {
                Ok(tags) => self.apply_tags(tags, &change, client, now),
                Err(error) => {
                    self.schedule.request(Target::TagsFile, now);
                    let _ = client.send(Err(error));
                }
            },
            (Some(storing), Err(error)) => {
                _ = storing.client.send(Err(TagsError::NotSaved(error.to_string())))
            }
            (None, Err(error)) => log::warn!(target: "agent", "the tags file still contains a change that \
                was rejected: {error}"),
            (None, Ok(())) => {}
        }
        self.advance_tag_changes(now);
    }

    /// Fails the changes that are not in effect yet, also the one that is being stored.
    pub(super) fn abandon_tag_changes(&mut self) {
        self.tag_changes.fail_all(|| TagsError::ShuttingDown);
        if let Some(storing) = self.storing_tags.take() {
            let _ = storing.client.send(Err(TagsError::ShuttingDown));
        }
    }

    fn advance_tag_changes(&mut self, now: Instant) {
        while !self.schedule.is_running(Target::TagsFile)
            && let Some((change, client)) = self.tag_changes.pop()
        {
            match self.tags_after(&change) {
                Ok(tags) if self.schedule.has(Target::TagsFile) => {
                    self.begin_write(Write::TagsFile(tags), now);
                    self.storing_tags = Some(StoringTags { change, client });
                }
                Ok(tags) => self.apply_tags(tags, &change, client, now),
                Err(error) => _ = client.send(Err(error)),
            }
        }
    }

    /// The tags after a change, if the node has room for them.
    fn tags_after(&self, change: &TagChange) -> Result<Tags, TagsError> {
        let tags = self.tags.with_change(&change.delete, change.set.clone())?;
        if !self.services.is_empty() && !self.tags.allows_services_with(&tags) {
            return Err(TagsError::NoRoomForServices);
        }
        Ok(tags)
    }

    fn apply_tags(
        &mut self,
        tags: Tags,
        change: &TagChange,
        client: oneshot::Sender<TagsResult>,
        now: Instant,
    ) {
        let is_drained = tags.get(DRAINED_TAG).is_some_and(|value| value == DRAINED);
        self.tags.commit(tags);
        self.services.events.push(Event::Omitted(Omission::Tags, None));
        self.schedule.request(Target::Tags, now);

        let sets_drain = change.set.contains_key(DRAINED_TAG);
        if !sets_drain && !change.delete.iter().any(|key| key == DRAINED_TAG) {
            return self.reply_after(Reply::to(Client::Tags(client)), &[Target::Tags], now);
        }
        self.store_drain(is_drained, now);
        self.services.events.push(Event::Omitted(Omission::Drain, None));

        let mut targets = vec![Target::DrainFile, Target::Tags];
        let reason = if sets_drain { change.drain_reason.as_deref() } else { Some("") };
        if reason.is_some_and(|reason| self.set_drain_reason(reason, now)) {
            targets.extend([Target::MemberState, Target::ServicesFile]);
        }

        let reply = self.with_restart_warning(Reply::to(Client::NodeDrain(client)), is_drained);
        self.reply_after(reply, &targets, now);
    }

    /// Sets the reason of the drain, and returns whether it has changed. A node that can't have a member
    /// state keeps no reason.
    fn set_drain_reason(&mut self, reason: &str, now: Instant) -> bool {
        let reason = if self.check_node().is_ok() { public_reason(reason) } else { String::new() };
        if self.drain_reason == reason {
            return false;
        }

        self.drain_reason = reason;
        self.schedule.request(Target::MemberState, now);
        self.schedule.request(Target::ServicesFile, now);
        true
    }

    fn with_restart_warning(&self, reply: Reply, is_drained: bool) -> Reply {
        let starts_drained = self.tags.is_drain_configured();
        let has_file = self.schedule.has(Target::TagsFile) || self.schedule.has(Target::DrainFile);

        match (is_drained, starts_drained) {
            (true, true) => reply,
            (true, false) if has_file => reply.warning_of(Volatile::Drain, None),
            (true, false) => {
                let remedy = "set data_dir, snapshot_path or tags_file to keep it";
                reply.warning_of(Volatile::Drain, Some(remedy.to_owned()))
            }
            (false, true) => {
                let reason = format!("its configuration has the tag {DRAINED_TAG}={DRAINED}");
                reply.warning_of(Volatile::EndOfNodeDrain, Some(reason))
            }
            (false, false) => reply.warning_of(Volatile::EndOfNodeDrain, None),
        }
    }
}
