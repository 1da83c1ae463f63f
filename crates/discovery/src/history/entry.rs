//! The entries of the history, and how the changes of the node become entries.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::{Cause, Member, Status, TransitionKind};
use serfdom_proto::swim::Name;
use serfdom_proto::text::go_duration;

use super::action::Action;
pub use super::texts::{shortened, shortened_error, shortened_reason};
use crate::health::{failing_checks, is_drained};
use crate::service::Service;

const NEW_MEMBER: &str = "new member";
pub(super) const PRUNED: &str = "by force-leave -prune";
pub const RETURN_AFTER_FAILURE: &str = "returned after a failure";
pub const RETURN_AFTER_LEAVE: &str = "returned after a leave";
/// The reason for the failure of one of Consul's checks of the node.
pub const OF_ALL_SERVICES: &str = "check of all services";

/// The [cause](Entry::cause) that marks the start or the outcome of a deploy. Such an entry is kept as a
/// query, so that older releases can read it.
pub const DEPLOY: &str = "deploy";

/// One change.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Orders the entries, also if the system's date is set. The history assigns it.
    pub position: i64,
    pub time: SystemTime,
    pub subject: Subject,
    pub change: Change,
    pub topic: Topic,
    /// The word of [`Cause::as_str`], for a change of the member's state.
    pub cause: Option<Cow<'static, str>>,
    pub reporter: Option<Name>,
    /// A phrase for operators. Empty if the change has no known reason.
    pub reason: Cow<'static, str>,
    /// The name of the service whose ID is in the subject.
    pub service: Option<Name>,
    /// The error of a check or a deploy, as its member has announced it.
    pub error: Option<String>,
    /// The error of a check of this node, with the output of its command.
    pub local_error: Option<String>,
    /// The duration of a stall.
    pub duration: Option<Duration>,
    /// The number of members that the loss of a site has made unreachable.
    pub members: Option<u64>,
    /// The name of the token whose request has changed a service of this node.
    pub token: Option<String>,
    /// What a client has done, if the entry is about that.
    pub action: Option<Box<Action>>,
    /// For a leave or a loss, the names of the services that are gone, until they return or are retired.
    pub services: Vec<String>,
    /// Whether the current version of the entry has been passed on to be written to the history file.
    pub is_written: bool,
}

/// What has changed: a member, one of its services, a check of either, or a site. All names are [`shortened`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub node: Name,
    pub service_id: Option<Name>,
    pub check: Option<Name>,
    pub site: Option<Name>,
    /// The [name](Action::name) of an action.
    pub series: Option<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    Joined,
    Restarted,
    Unreachable,
    Reachable,
    Flapping,
    Failed,
    Left,
    ForcedOut,
    Removed,
    Excluded,
    CheckFailing,
    CheckPassing,
    Drained,
    Undrained,
    Stalled,
    ServiceRegistered,
    ServiceDeregistered,
    ServiceFailing,
    ServicePassing,
    ServiceDrained,
    ServiceUndrained,
    SiteLost,
    SiteReturned,
    Query,
    Event,
    WeightChanged,
    Reloaded,
    ReloadRejected,
    ValuesChanged,
    RoleChanged,
    Invited,
    Revoked,
    KeyRotated,
}

/// A group of entries that share a limit. A new entry only pushes out those of its own topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// Joins, leaves and removals without a failure.
    Membership,
    /// Failures, and how they end. So a failure is never listed without the return that has followed it.
    Failure,
    Reachability,
    Check,
    Drain,
    Stall,
    /// The services in the first announcement of a member.
    FirstServices,
    /// Later registrations, and removals.
    Service,
    ServiceCheck,
    ServiceDrain,
    /// The losses and returns of sites.
    Site,
    /// The changes of reachability that a member shares with its whole site.
    SiteMember,
    Query,
    Event,
    Weight,
    /// Queries, events and weights as this node has seen them. They are listed unless their sender reports them too.
    Observed,
    Reload,
    Values,
    /// Roles, invitations and the encryption key.
    Security,
    /// Vanished services, and the commands that mark a service as retired. These are never listed.
    Prune,
}

/// A change of a member, as the node reports it.
pub struct MemberChange<'a> {
    pub kind: TransitionKind,
    pub member: &'a Member,
    pub previous: Option<&'a Member>,
    pub is_unreachable: bool,
    pub cause: &'a Cause,
}

impl MemberChange<'_> {
    /// The entries for the member's state, its checks and its drain, in this order.
    pub fn entries(&self) -> Vec<Entry> {
        let change = self.state_change();

        let mut entries = Vec::from_iter(change.map(|change| self.state_entry(change)));
        if self.kind == TransitionKind::Update || change == Some(Change::Joined) {
            entries.extend(self.check_entries());
            entries.extend(self.drain_entry());
        }
        entries
    }

    fn state_change(&self) -> Option<Change> {
        match self.kind {
            TransitionKind::State => {}
            TransitionKind::Reap => return Some(Change::Removed),
            _ => return None,
        }

        Some(match (self.member.status, self.cause) {
            (Status::Failed, _) => Change::Failed,
            (Status::Left, Cause::Forced) => Change::ForcedOut,
            (Status::Left, _) => Change::Left,
            (_, Cause::Flapping) => Change::Flapping,
            (_, Cause::Answered) => Change::Reachable,
            _ if self.is_unreachable => Change::Unreachable,
            _ => Change::Joined,
        })
    }

    fn state_entry(&self, change: Change) -> Entry {
        // A member whose leave has arrived before its join already has the cause of that leave.
        let cause = if change == Change::Joined { &Cause::Joined } else { self.cause };
        Entry {
            cause: Some(cause.as_str().into()),
            reporter: cause.reporter().map(shortened),
            reason: self.reason(change),
            ..Entry::new(&self.member.name, change, self.topic(change))
        }
    }

    fn previous_status(&self) -> Option<Status> {
        self.previous.map(|previous| previous.status)
    }

    fn topic(&self, change: Change) -> Topic {
        match change {
            Change::Unreachable | Change::Reachable | Change::Flapping => Topic::Reachability,
            Change::Joined if self.previous_status() == Some(Status::Failed) => Topic::Failure,
            Change::Joined => Topic::Membership,
            Change::Left if *self.cause == Cause::Left => Topic::Membership,
            Change::Removed if self.member.status == Status::Left => Topic::Membership,
            _ => Topic::Failure,
        }
    }

    /// The text of the cause, unless it would only repeat the change.
    fn reason(&self, change: Change) -> Cow<'static, str> {
        match (change, self.cause) {
            (Change::Joined, _) => match self.previous_status() {
                None => NEW_MEMBER.into(),
                Some(Status::Failed) => RETURN_AFTER_FAILURE.into(),
                Some(_) => RETURN_AFTER_LEAVE.into(),
            },
            (Change::Flapping, _) => "answers, but its return to service is delayed".into(),
            (Change::Left, Cause::Left) => "leave announced".into(),
            (Change::ForcedOut, _) => "by force-leave".into(),
            (Change::Removed, Cause::Forced) => PRUNED.into(),
            (_, cause) => cause.to_string().into(),
        }
    }

    fn check_entries(&self) -> Vec<Entry> {
        let before: BTreeSet<&[u8]> = self.previous.into_iter().flat_map(failing_checks).collect();
        let after: BTreeSet<&[u8]> = failing_checks(self.member).collect();

        let mut entries = Vec::new();
        for &check in before.symmetric_difference(&after) {
            let change = if after.contains(check) { Change::CheckFailing } else { Change::CheckPassing };
            let mut entry = Entry::new(&self.member.name, change, Topic::Check);
            entry.subject.check = Some(shortened(&check.into()));
            entries.push(entry);
        }
        entries
    }

    fn drain_entry(&self) -> Option<Entry> {
        let change = match (self.previous.is_some_and(is_drained), is_drained(self.member)) {
            (false, true) => Change::Drained,
            (true, false) => Change::Undrained,
            _ => return None,
        };
        Some(Entry::new(&self.member.name, change, Topic::Drain))
    }
}

impl Subject {
    /// The member itself.
    pub fn of(node: &Name) -> Self {
        Self { node: shortened(node), service_id: None, check: None, site: None, series: None }
    }
}

impl Entry {
    /// An entry without details. It gets its position and its time when it is recorded.
    pub fn new(node: &Name, change: Change, topic: Topic) -> Self {
        Self {
            position: 0,
            time: SystemTime::UNIX_EPOCH,
            subject: Subject::of(node),
            change,
            topic,
            cause: None,
            reporter: None,
            reason: Cow::Borrowed(""),
            service: None,
            error: None,
            local_error: None,
            duration: None,
            members: None,
            token: None,
            action: None,
            services: Vec::new(),
            is_written: false,
        }
    }

    pub fn of_action(node: &Name, change: Change, topic: Topic, action: Action) -> Self {
        Self::new(node, change, topic).with_action(action)
    }

    pub fn with_action(mut self, mut action: Action) -> Self {
        action.limit();
        self.subject.series = action.name.as_deref().map(Name::from);
        if self.change == Change::WeightChanged {
            self.subject.service_id = self.subject.series.clone();
            self.service = action.service.as_deref().map(Name::from);
        }
        Self { action: Some(Box::new(action)), ..self }
    }

    /// The start of this agent.
    pub fn of_start(node: &Name) -> Self {
        Self {
            cause: Some(Cause::Joined.as_str().into()),
            reason: "this agent started".into(),
            ..Self::new(node, Change::Joined, Topic::Membership)
        }
    }

    /// The start of this agent by `serf restart`.
    pub fn of_restart(node: &Name) -> Self {
        Self {
            reason: "this agent, without a leave".into(),
            ..Self::new(node, Change::Restarted, Topic::Membership)
        }
    }

    /// The return of a member that was unreachable before a restart.
    pub fn of_answer(node: &Name) -> Self {
        Self {
            cause: Some(Cause::Answered.as_str().into()),
            reason: Cause::Answered.to_string().into(),
            ..Self::new(node, Change::Reachable, Topic::Reachability)
        }
    }

    /// The removal of a member by a key rotation. It may end a failure, so its topic is [`Topic::Failure`].
    pub fn of_exclusion(node: &Name) -> Self {
        Self {
            cause: Some(Cause::Forced.as_str().into()),
            reason: "it has no valid key".into(),
            ..Self::new(node, Change::Excluded, Topic::Failure)
        }
    }

    /// A change of a service, without details.
    pub fn of_service(node: &Name, service: &Service, change: Change, topic: Topic) -> Self {
        let mut entry = Self::new(node, change, topic);
        entry.subject.service_id = Some(service.id.as_str().into());
        entry.service = Some(service.name.as_str().into());
        entry
    }

    /// The start of a deploy, or the outcome of a rolling query, as the sender reports it. `action.name` is the member.
    pub fn of_deploy_action(sender: &Name, action: Action) -> Self {
        Self { cause: Some(DEPLOY.into()), ..Self::of_action(sender, Change::Query, Topic::Query, action) }
    }

    pub fn is_deploy(&self) -> bool {
        self.cause.as_deref() == Some(DEPLOY)
    }

    pub fn is_failed_deploy(&self) -> bool {
        self.is_deploy() && self.error.is_some()
    }

    /// A word for the entries that a reader would otherwise have to tell from others of their change by the reason.
    pub fn variant(&self) -> Option<&'static str> {
        match self.change {
            _ if self.is_failed_deploy() => Some("failed"),
            Change::Query | Change::Event if self.topic == Topic::Observed => Some("received"),
            Change::Joined if self.reason == NEW_MEMBER => Some("first"),
            Change::ServicePassing if !self.reason.is_empty() => Some("removed"),
            _ => None,
        }
    }

    /// Lists an entry of [`Self::of_deploy_action`] under the member and the service that it is about.
    pub fn move_to_recipient(&mut self) {
        if self.is_deploy()
            && let Some(Action { name: Some(member), service, .. }) = self.action.as_deref()
        {
            (self.subject.node, self.service) = (member.as_str().into(), service.as_deref().map(Name::from));
        }
    }

    /// A stall that has just ended.
    pub fn of_stall(node: &Name, duration: Duration) -> Self {
        let shown = go_duration(Duration::from_millis(duration.as_millis() as u64));
        Self {
            reason: format!("did not run for at least {shown}").into(),
            duration: Some(duration),
            ..Self::new(node, Change::Stalled, Topic::Stall)
        }
    }
}

impl Change {
    /// Whether it changes the status or the reachability of a member.
    pub fn is_of_state(self) -> bool {
        self.is_live() || self == Self::Failed || self.ends_services()
    }

    /// Whether it is a change of the state after which the member has the status `alive`.
    pub fn is_live(self) -> bool {
        matches!(self, Self::Joined | Self::Unreachable | Self::Reachable | Self::Flapping)
    }

    /// Whether the member has left, and so has no services.
    pub fn ends_services(self) -> bool {
        matches!(self, Self::Left | Self::ForcedOut | Self::Removed | Self::Excluded)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Restarted => "restarted",
            Self::Unreachable => "unreachable",
            Self::Reachable => "reachable",
            Self::Flapping => "flapping",
            Self::Failed => "failed",
            Self::Left => "left",
            Self::ForcedOut => "forced-out",
            Self::Removed => "removed",
            Self::Excluded => "excluded",
            Self::CheckFailing => "check-failing",
            Self::CheckPassing => "check-passing",
            Self::Drained => "drained",
            Self::Undrained => "undrained",
            Self::Stalled => "stalled",
            Self::ServiceRegistered => "service-registered",
            Self::ServiceDeregistered => "service-deregistered",
            Self::ServiceFailing => "service-failing",
            Self::ServicePassing => "service-passing",
            Self::ServiceDrained => "service-drained",
            Self::ServiceUndrained => "service-undrained",
            Self::SiteLost => "site-lost",
            Self::SiteReturned => "site-returned",
            Self::Query => "query",
            Self::Event => "event",
            Self::WeightChanged => "weight-changed",
            Self::Reloaded => "reloaded",
            Self::ReloadRejected => "reload-rejected",
            Self::ValuesChanged => "values-changed",
            Self::RoleChanged => "role-changed",
            Self::Invited => "invited",
            Self::Revoked => "revoked",
            Self::KeyRotated => "key-rotated",
        }
    }
}
