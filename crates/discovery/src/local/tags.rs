//! The tags of the local node, including those for its drain and its failing checks.

use serfdom_proto::serf::Tags;

use super::actions::{Event, Omission};
use super::error::TagsError;
use super::handover::HandedTags;
use crate::definition::admission::allow_services;
use crate::health::{DRAINED, DRAINED_TAG, with_failing};
use crate::tags::fit;

#[derive(Debug)]
pub struct LocalTags {
    /// The tags of the operator. Only these are saved.
    tags: Tags,
    /// The tags of the settings `site` and `zone`. They take room, but no client changes them.
    from_settings: Tags,
    /// The names of the failing checks.
    failing: String,
    /// The names of all checks. The tags leave room for them.
    checks: String,
    /// The tags of the configuration. `None` with a tags file.
    configured: Option<Tags>,
    /// The value of the tag `drained` in the configuration.
    configured_drain: Option<String>,
}

/// The result of [`LocalTags::reload`].
#[derive(Debug)]
pub(super) struct Reloaded {
    /// Whether the configuration has another value for the tag `drained`. It replaces the result of `serf drain`.
    pub(super) changes_drain: bool,
}

impl LocalTags {
    pub fn from_file(tags: Tags, checks: String) -> Self {
        Self {
            tags,
            from_settings: Tags::new(),
            failing: String::new(),
            checks,
            configured: None,
            configured_drain: None,
        }
    }

    pub fn from_configuration(tags: Tags, checks: String) -> Self {
        let configured_drain = tags.get(DRAINED_TAG).cloned();
        Self { configured: Some(tags.clone()), configured_drain, ..Self::from_file(tags, checks) }
    }

    pub fn with_settings(self, from_settings: Tags) -> Self {
        Self { from_settings, ..self }
    }

    /// These tags of the operator, together with those of the settings.
    pub(super) fn completed(&self, tags: &Tags) -> Tags {
        let mut completed = tags.clone();
        completed.extend(self.from_settings.clone());
        completed
    }

    /// The tags that other members see.
    pub(super) fn announced(&self) -> Tags {
        with_failing(&self.completed(&self.tags), &self.failing)
    }

    /// The tags that the tags file has.
    pub(super) fn saved(&self) -> &Tags {
        &self.tags
    }

    pub(super) fn is_drained(&self) -> bool {
        has_drain(&self.tags)
    }

    pub(super) fn is_drain_configured(&self) -> bool {
        self.configured_drain.as_deref() == Some(DRAINED)
    }

    pub(super) fn set_failing(&mut self, failing: String) {
        self.failing = failing;
    }

    /// Adds the drain of the last run.
    pub fn restore_drain(&mut self) -> Result<(), TagsError> {
        let drain = Tags::from([(DRAINED_TAG.into(), DRAINED.into())]);
        self.tags = self.with_change(&[], drain)?;
        Ok(())
    }

    /// The tags after a change, if they are not too long. [`Self::commit`] applies them.
    pub(super) fn with_change(&self, delete: &[String], mut set: Tags) -> Result<Tags, TagsError> {
        for (key, value) in &self.from_settings {
            let is_changed = match set.remove(key) {
                Some(new) => new != *value,
                None => delete.contains(key),
            };
            if is_changed {
                return Err(TagsError::FromSetting(key.clone()));
            }
        }

        let mut tags = self.tags.clone();
        tags.retain(|key, _| !delete.contains(key));
        tags.extend(set);

        let completed = self.completed(&tags);
        check_size(&completed, &self.checks)?;
        check_size(&completed, &self.failing)?;
        Ok(tags)
    }

    pub fn allows_services(&self) -> bool {
        self.allows_services_with(&self.tags)
    }

    pub(super) fn allows_services_with(&self, tags: &Tags) -> bool {
        allow_services(&self.completed(tags), &self.checks)
    }

    pub(super) fn commit(&mut self, tags: Tags) {
        self.tags = tags;
    }

    /// Applies a reload: the names of all checks, and the configured tags unless a file stores them. The
    /// result of `serf drain` stays, unless the configured value of the tag `drained` has changed. An error
    /// changes nothing.
    pub(super) fn reload(&mut self, configured: Option<Tags>, checks: String) -> Result<Reloaded, TagsError> {
        let configured_drain = match &configured {
            Some(tags) => tags.get(DRAINED_TAG).cloned(),
            None => self.configured_drain.clone(),
        };
        let tags = self.reloaded(configured.clone());
        check_size(&self.completed(&tags), &checks)?;

        if tags != self.tags {
            log::info!(target: "agent", "applying the tags of the configuration");
        }
        let changes_drain = configured_drain != self.configured_drain;
        self.tags = tags;
        self.checks = checks;
        self.configured_drain = configured_drain;
        if configured.is_some() {
            self.configured = configured;
        }
        Ok(Reloaded { changes_drain })
    }

    /// The tags after [`Self::reload`].
    pub(super) fn reloaded(&self, configured: Option<Tags>) -> Tags {
        let Some(mut tags) = configured else { return self.tags.clone() };

        if tags.get(DRAINED_TAG) == self.configured_drain.as_ref() {
            match self.tags.get(DRAINED_TAG) {
                Some(value) => tags.insert(DRAINED_TAG.into(), value.clone()),
                None => tags.remove(DRAINED_TAG),
            };
        }
        tags
    }

    pub(super) fn handover(&self) -> HandedTags {
        HandedTags { current: self.tags.clone(), configured: self.configured.clone().unwrap_or_default() }
    }

    /// Adds the changes that clients have made before a restart. If they have no room, only the drain stays.
    /// Returns what it has dropped.
    pub(super) fn take_over(&mut self, handed: &HandedTags, has_services: bool) -> Vec<Event> {
        let tags = after_restart(handed, self.configured.as_ref().unwrap_or(&self.tags));
        let error = match check_size(&self.completed(&tags), &self.checks) {
            Ok(()) if has_services && !self.allows_services_with(&tags) => TagsError::NoRoomForServices,
            Ok(()) => {
                self.tags = tags;
                return Vec::new();
            }
            Err(error) => error,
        };

        log::warn!(target: "agent", "dropped the tags that clients have set: {error}");
        let mut dropped = vec![Event::Omitted(Omission::Tags, Some(error.to_string()))];
        if has_drain(&tags)
            && let Err(error) = self.restore_drain()
        {
            log::warn!(target: "agent", "dropped the drain of the node: {error}");
            dropped.push(Event::Omitted(Omission::Drain, Some(error.to_string())));
        }
        dropped
    }
}

/// The tags of the previous agent, with the keys that the configuration has added, changed or removed since.
pub(super) fn after_restart(handed: &HandedTags, configured: &Tags) -> Tags {
    let mut tags = handed.current.clone();
    tags.retain(|key, _| configured.contains_key(key) || !handed.configured.contains_key(key));

    for (key, value) in configured {
        if handed.configured.get(key) != Some(value) {
            tags.insert(key.clone(), value.clone());
        }
    }
    tags
}

fn has_drain(tags: &Tags) -> bool {
    tags.get(DRAINED_TAG).is_some_and(|value| value == DRAINED)
}

/// Checks that the tags leave room for the names of these checks.
pub(super) fn check_size(tags: &Tags, checks: &str) -> Result<(), TagsError> {
    if !fit(tags) {
        return Err(TagsError::TooLong);
    }
    if !fit(&with_failing(tags, checks)) {
        return Err(TagsError::NoRoomForChecks);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        pairs.iter().map(|&(key, value)| (key.into(), value.into())).collect()
    }

    #[test]
    fn announced_tags_name_the_failing_checks() {
        let mut local = LocalTags::from_configuration(tags(&[("role", "web")]), "disk,web".into());
        assert_eq!(local.announced(), tags(&[("role", "web")]));

        local.set_failing("web".into());
        assert_eq!(local.announced(), tags(&[("role", "web"), ("failing", "web")]));
    }

    #[test]
    fn change_must_leave_room_for_all_checks() {
        let local = LocalTags::from_configuration(Tags::new(), "c".repeat(100));
        let change = |length| local.with_change(&[], tags(&[("long", &"x".repeat(length))]));

        assert!(change(300).is_ok());
        assert!(matches!(change(450), Err(TagsError::NoRoomForChecks)));
        assert!(matches!(change(600), Err(TagsError::TooLong)));
    }

    #[test]
    fn tag_of_a_setting_takes_room_and_is_neither_changed_nor_saved() {
        let site = "s".repeat(60);
        let local = LocalTags::from_file(Tags::new(), String::new()).with_settings(tags(&[("site", &site)]));
        let set = |key: &str, value: &str| local.with_change(&[], tags(&[(key, value)]));

        assert_eq!(local.announced(), tags(&[("site", &site)]));
        assert_eq!(set("site", &site).expect("it is no change"), Tags::new());
        assert!(matches!(set("site", "fra"), Err(TagsError::FromSetting(_))));
        assert!(matches!(local.with_change(&["site".into()], Tags::new()), Err(TagsError::FromSetting(_))));
        assert!(matches!(set("long", &"x".repeat(470)), Err(TagsError::TooLong)));
    }

    #[test]
    fn drain_of_an_operator_survives_a_reload() {
        let mut local = LocalTags::from_configuration(tags(&[("role", "web")]), String::new());
        local.restore_drain().expect("there is room");

        let reloaded = local.reload(Some(tags(&[("role", "db")])), String::new()).expect("there is room");
        assert_eq!(local.announced(), tags(&[("role", "db"), ("drained", "true")]));
        assert!(!reloaded.changes_drain);
    }

    #[test]
    fn restart_keeps_the_changes_of_clients_and_applies_those_of_the_configuration() {
        let configured = tags(&[("edited", "1"), ("deleted", "1"), ("changed", "1"), ("removed", "1")]);
        let mut old = LocalTags::from_configuration(configured, String::new());
        let set = tags(&[("edited", "client"), ("changed", "client"), ("set", "client")]);
        old.commit(old.with_change(&["deleted".into()], set).expect("there is room"));

        let configured = tags(&[("edited", "1"), ("deleted", "1"), ("changed", "2"), ("added", "2")]);
        let mut new = LocalTags::from_configuration(configured, String::new());
        new.take_over(&old.handover(), false);

        let wanted = tags(&[("edited", "client"), ("changed", "2"), ("set", "client"), ("added", "2")]);
        assert_eq!(new.announced(), wanted);
    }

    #[test]
    fn restart_without_room_for_the_tags_of_clients_keeps_the_drain() {
        let long = "x".repeat(300);
        let current = tags(&[("set", &long), ("drained", "true")]);

        let mut new = LocalTags::from_configuration(tags(&[("added", &long)]), String::new());
        let dropped = new.take_over(&HandedTags { current, configured: Tags::new() }, false);

        assert_eq!(new.announced(), tags(&[("added", &long), ("drained", "true")]));
        assert!(matches!(dropped[..], [Event::Omitted(Omission::Tags, Some(_))]), "{dropped:?}");
    }

    #[test]
    fn restart_without_room_for_the_drain_reports_it() {
        let mut new = LocalTags::from_configuration(tags(&[("added", &"x".repeat(495))]), String::new());
        let handed = HandedTags { current: tags(&[("drained", "true")]), configured: Tags::new() };

        let dropped = new.take_over(&handed, false);
        assert!(matches!(dropped[..], [_, Event::Omitted(Omission::Drain, Some(_))]), "{dropped:?}");
    }

    #[test]
    fn configured_drain_is_applied_after_a_rejected_reload() {
        let mut local = LocalTags::from_configuration(Tags::new(), String::new());
        let too_long = tags(&[("drained", "true"), ("long", &"x".repeat(600))]);
        local.reload(Some(too_long), String::new()).expect_err("it is too long");
        assert_eq!(local.announced(), Tags::new());

        local.reload(Some(tags(&[("drained", "true")])), String::new()).expect("there is room");
        assert_eq!(local.announced(), tags(&[("drained", "true")]));
    }
}
