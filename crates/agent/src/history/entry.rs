//! The entries of the history, and how the changes of the node become entries.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;
use serfdom::proto::trees::CollectTree;
use serfdom::{Cause, Condition, Member, Name, Status, TransitionKind};
use serfdom_discovery::health::{failing_checks, is_drained};
use serfdom_discovery::service::Service;
use serfdom_discovery::service::announcement::DRAIN_REASON_MAX;
use xxhash_rust::xxh3::xxh3_64;

use crate::support::text::lossy;

/// Maximum length of a stored name or error, in bytes. Each host name fits. Peers can send names of 16 KiB.
const TEXT_MAX: usize = 256;

pub(super) const RETURN_AFTER_FAILURE: &str = "returned after a failure";
pub(super) const RETURN_AFTER_LEAVE: &str = "returned after a leave";
/// The reason for the failure of one of Consul's checks of the node.
pub(super) const OF_ALL_SERVICES: &str = "check of all services";

/// One change.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// Orders the entries, also if the system's date is set. The history assigns it.
    pub(super) position: i64,
    pub(super) time: SystemTime,
    pub(super) subject: Subject,
    pub(super) change: Change,
    pub(super) topic: Topic,
    /// The word of [`Cause::as_str`], for a change of the member's state.
    pub(super) cause: Option<Cow<'static, str>>,
    pub(super) reporter: Option<Name>,
    /// A phrase for operators. Empty if the change has no known reason.
    pub(super) reason: Cow<'static, str>,
    /// The name of the service whose ID is in the subject.
    pub(super) service: Option<Name>,
    /// The error of a check, as its member has announced it.
    pub(super) error: Option<String>,
    /// The error of a check of this node, with the output of its command.
    pub(super) local_error: Option<String>,
    /// The duration of a stall.
    pub(super) duration: Option<Duration>,
    /// The number of members that the loss of a site has made unreachable.
    pub(super) members: Option<u64>,
    /// The name of the token whose request has changed a service of this node.
    pub(super) token: Option<String>,
    /// Whether the writer of the file has received the entry as it is now.
    pub(super) is_written: bool,
}

/// What has changed: a member, one of its services, a check of either, or a site. All names are [`shortened`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) node: Name,
    pub(super) service_id: Option<Name>,
    pub(super) check: Option<Name>,
    pub(super) site: Option<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Change {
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
}

/// The entries that share a limit. An entry replaces only those of its own topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Topic {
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
}

/// The parts of a [`serfdom::Transition`], which tests cannot create.
pub(super) struct MemberChange<'a> {
    pub(super) kind: TransitionKind,
    pub(super) member: &'a Member,
    pub(super) previous: Option<&'a Member>,
    pub(super) is_unreachable: bool,
    pub(super) cause: &'a Cause,
}

impl<'a> MemberChange<'a> {
    pub(super) fn of(transition: &'a serfdom::Transition) -> Self {
        let Condition { is_unreachable, cause, .. } = &transition.condition;
        Self {
            kind: transition.kind,
            member: &transition.member,
            previous: transition.previous.as_ref(),
            is_unreachable: *is_unreachable,
            cause,
        }
    }

    /// The entries for the member's state, its checks and its drain, in this order.
    pub(super) fn entries(&self) -> Vec<Entry> {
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
                None => "new member".into(),
                Some(Status::Failed) => RETURN_AFTER_FAILURE.into(),
                Some(_) => RETURN_AFTER_LEAVE.into(),
            },
            (Change::Flapping, _) => "answers, but its return to service is delayed".into(),
            (Change::Left, Cause::Left) => "leave announced".into(),
            (Change::ForcedOut, _) => "by force-leave".into(),
            (Change::Removed, Cause::Forced) => "by force-leave -prune".into(),
            (_, cause) => cause.to_string().into(),
        }
    }

    fn check_entries(&self) -> Vec<Entry> {
        let before: BTreeSet<&[u8]> = self.previous.into_iter().flat_map(failing_checks).collect_tree();
        let after: BTreeSet<&[u8]> = failing_checks(self.member).collect_tree();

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
    pub(super) fn of(node: &Name) -> Self {
        Self { node: shortened(node), service_id: None, check: None, site: None }
    }
}

impl Entry {
    /// An entry of this moment, without details.
    pub(super) fn new(node: &Name, change: Change, topic: Topic) -> Self {
        Self {
            position: 0,
            time: SystemTime::now(),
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
            is_written: false,
        }
    }

    /// The start of this agent.
    pub(super) fn of_start(node: &Name) -> Self {
        Self {
            cause: Some(Cause::Joined.as_str().into()),
            reason: "this agent started".into(),
            ..Self::new(node, Change::Joined, Topic::Membership)
        }
    }

    /// The start of this agent by `serf restart`.
    pub(super) fn of_restart(node: &Name) -> Self {
        Self {
            reason: "this agent, without a leave".into(),
            ..Self::new(node, Change::Restarted, Topic::Membership)
        }
    }

    /// The return of a member that was unreachable before a restart.
    pub(super) fn of_answer(node: &Name) -> Self {
        Self {
            cause: Some(Cause::Answered.as_str().into()),
            reason: Cause::Answered.to_string().into(),
            ..Self::new(node, Change::Reachable, Topic::Reachability)
        }
    }

    /// The removal of a member by a key rotation. It may end a failure, so it has that topic.
    pub(super) fn of_exclusion(node: &Name) -> Self {
        Self {
            cause: Some(Cause::Forced.as_str().into()),
            reason: "it has no valid key".into(),
            ..Self::new(node, Change::Excluded, Topic::Failure)
        }
    }

    /// A change of a service at this moment, without details.
    pub(super) fn of_service(node: &Name, service: &Service, change: Change, topic: Topic) -> Self {
        let mut entry = Self::new(node, change, topic);
        entry.subject.service_id = Some(service.id.as_str().into());
        entry.service = Some(service.name.as_str().into());
        entry
    }

    /// A stall that has just ended. It has the time of its start, so it precedes the changes that it has caused.
    pub(super) fn of_stall(node: &Name, duration: Duration) -> Self {
        let now = Self::new(node, Change::Stalled, Topic::Stall);
        let shown = GoDuration::from(Duration::from_millis(duration.as_millis() as u64));
        Self {
            time: now.time.checked_sub(duration).unwrap_or(now.time),
            reason: format!("did not run for at least {shown}").into(),
            duration: Some(duration),
            ..now
        }
    }
}

impl Change {
    /// Whether it changes the status or the reachability of a member.
    pub(super) fn is_of_state(self) -> bool {
        self.is_live() || self == Self::Failed || self.ends_services()
    }

    /// Whether it is a change of the state after which the member has the status `alive`.
    pub(super) fn is_live(self) -> bool {
        matches!(self, Self::Joined | Self::Unreachable | Self::Reachable | Self::Flapping)
    }

    /// Whether the member has left, and so has no services.
    pub(super) fn ends_services(self) -> bool {
        matches!(self, Self::Left | Self::ForcedOut | Self::Removed | Self::Excluded)
    }

    pub(super) fn as_str(self) -> &'static str {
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
        }
    }
}

/// Limits a name to [`TEXT_MAX`] bytes. A longer one ends with its hash, so different names stay different.
pub(super) fn shortened(name: &Name) -> Name {
    let bytes = name.as_bytes();
    if bytes.len() <= TEXT_MAX {
        return name.clone();
    }

    let end = format!("...{:016x}", xxh3_64(bytes));
    let start = lossy(&bytes[..TEXT_MAX]);
    let start = &start[..start.floor_char_boundary(TEXT_MAX - end.len())];
    Name::from(format!("{start}{end}"))
}

/// Limits the reason of a drain, or a stored text, to [`DRAIN_REASON_MAX`] bytes.
pub(super) fn shortened_reason(reason: &str) -> String {
    if reason.len() <= DRAIN_REASON_MAX {
        return reason.to_owned();
    }
    format!("{}...", &reason[..reason.floor_char_boundary(DRAIN_REASON_MAX - "...".len())])
}

/// Cuts the error of a check after [`TEXT_MAX`] bytes.
pub(super) fn shortened_error(error: &str) -> String {
    let kept = &error[..error.floor_char_boundary(TEXT_MAX)];
    if kept.len() < error.len() { format!("{kept}...") } else { kept.to_owned() }
}
