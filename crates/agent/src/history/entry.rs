//! The entries of the history, and how the changes of the node become entries.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use serfdom::duration::GoDuration;
use serfdom::{Cause, Condition, Member, Name, Status, TransitionKind};
use xxhash_rust::xxh3::xxh3_64;

use crate::model::health::{failing_checks, is_drained};
use crate::model::service::Service;
use crate::support::text::lossy;

/// Maximum length of a stored name or error, in bytes. Each host name fits. Peers can send names of 16 KiB.
const TEXT_MAX: usize = 256;

/// One change.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// Orders the entries, also if the system's date is set.
    pub(super) instant: Instant,
    pub(super) time: SystemTime,
    pub(super) subject: Subject,
    pub(super) change: Change,
    pub(super) topic: Topic,
    /// The word of [`Cause::as_str`], for a change of the member's state.
    pub(super) cause: Option<&'static str>,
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
}

/// What has changed: a member, one of its services, or a check of either. All names are [`shortened`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) node: Name,
    pub(super) service_id: Option<Name>,
    pub(super) check: Option<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Joined,
    Unreachable,
    Reachable,
    Flapping,
    Failed,
    Left,
    ForcedOut,
    Removed,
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
}

/// The entries that share a limit. An entry replaces only those of its own topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
            cause: Some(cause.as_str()),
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
                Some(Status::Failed) => "returned after a failure".into(),
                Some(_) => "returned after a leave".into(),
            },
            (Change::Flapping, _) => "answers, but its return to service is delayed".into(),
            (Change::Left, Cause::Left) => "leave announced".into(),
            (Change::ForcedOut, _) => "by force-leave".into(),
            (Change::Removed, Cause::Forced) => "by force-leave -prune".into(),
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

impl Entry {
    /// An entry of this moment, without details.
    fn new(node: &Name, change: Change, topic: Topic) -> Self {
        Self {
            instant: Instant::now(),
            time: SystemTime::now(),
            subject: Subject { node: shortened(node), service_id: None, check: None },
            change,
            topic,
            cause: None,
            reporter: None,
            reason: Cow::Borrowed(""),
            service: None,
            error: None,
            local_error: None,
            duration: None,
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
            instant: now.instant.checked_sub(duration).unwrap_or(now.instant),
            time: now.time.checked_sub(duration).unwrap_or(now.time),
            reason: format!("did not run for at least {shown}").into(),
            duration: Some(duration),
            ..now
        }
    }
}

impl Change {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Unreachable => "unreachable",
            Self::Reachable => "reachable",
            Self::Flapping => "flapping",
            Self::Failed => "failed",
            Self::Left => "left",
            Self::ForcedOut => "forced-out",
            Self::Removed => "removed",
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

/// Cuts the error of a check, or the reason of a drain, after [`TEXT_MAX`] bytes.
pub(super) fn shortened_error(error: &str) -> String {
    let kept = &error[..error.floor_char_boundary(TEXT_MAX)];
    if kept.len() < error.len() { format!("{kept}...") } else { kept.to_owned() }
}
