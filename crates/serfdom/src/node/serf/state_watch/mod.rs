//! Collects the keys that have changed, until a watch reads their current state.
//!
//! The watches of one subject share those keys. So a slow reader misses nothing and needs no memory of its own, and a change
//! only costs time for the subjects that it concerns.

mod journal;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use serfdom_proto::serf::Node;
use serfdom_proto::serf::state::StateError;
use serfdom_proto::swim::Name;

use self::journal::{Journal, Position};
use crate::driver::requests::Closed;
use crate::driver::shared::SharedMachine;
use crate::mutex::Mutex;
use crate::node::error::Error;
use crate::signal::{Changes, Signal};

/// What a watch follows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// The shared values with this prefix.
    Values(Name),
    /// Only the moment at which the values are those of the cluster, and not just those of the disk.
    Confirmation,
    /// Like `Confirmation`, but possibly stale values will do.
    Service,
    MemberStates,
}

impl Subject {
    fn check_caught_up(&self, node: &Node) -> Result<(), StateError> {
        match self {
            Self::Confirmation if node.awaits_values() => Err(StateError::NotCaughtUp),
            Self::Service if !node.serves_values() => Err(StateError::NotCaughtUp),
            Self::Values(_) | Self::Confirmation | Self::Service => node.check_values(),
            Self::MemberStates => node.check_member_states(),
        }
    }
}

/// What a watch has not read yet.
#[derive(Debug)]
pub(crate) enum Unread {
    /// All keys that don't sort before this one.
    From(Name),
    /// The changed keys, sorted.
    Keys(Vec<Name>),
}

/// What the watches of one subject share.
#[derive(Default)]
struct Topic {
    watches: usize,
    journal: Journal,
    /// Notify, end and drop it outside the lock of the topics: a waker can own a task, and that task a watch.
    signal: Arc<Signal>,
}

/// The subjects that have a watch. Whoever also needs the lock of the node takes that one first.
#[derive(Default)]
pub(crate) struct Topics {
    by_subject: BTreeMap<Subject, Topic>,
    /// Their watches wake after the next turn in which the node has caught up.
    due: BTreeSet<Subject>,
    has_ended: bool,
}

impl Topics {
    fn topic(&mut self, subject: &Subject) -> &mut Topic {
        self.by_subject.get_mut(subject).expect("a topic stays until its last watch is dropped")
    }

    fn record(&mut self, subject: Subject, key: &Name) {
        if let Some(topic) = self.by_subject.get_mut(&subject) {
            topic.journal.record(key);
            self.due.insert(subject);
        }
    }

    /// The longest watched prefix of `text`.
    fn longest_prefix(&self, mut text: &[u8]) -> Option<Name> {
        loop {
            let (Subject::Values(before), _) =
                self.by_subject.range(..=Subject::Values(text.into())).next_back()?
            else {
                return None;
            };
            if text.starts_with(before.as_bytes()) {
                return Some(before.clone());
            }

            // A prefix that is longer than what the two share would sort between them.
            let shared = text.iter().zip(before.as_bytes()).take_while(|(one, other)| one == other).count();
            text = &text[..shared];
        }
    }
}

/// The program's side of a watch. It does not keep the node running.
pub(crate) struct Watch {
    node: Arc<SharedMachine<Node>>,
    topics: Arc<Mutex<Topics>>,
    subject: Subject,
    /// Where the listing of the current state continues. `None` once it is complete.
    unlisted: Option<Name>,
    /// `None` until the listing begins, because that covers all earlier changes.
    position: Option<Position>,
    wake: Changes,
}

impl Watch {
    pub(crate) fn new(
        node: &Arc<SharedMachine<Node>>,
        topics: &Arc<Mutex<Topics>>,
        subject: Subject,
    ) -> Self {
        let mut locked = topics.lock();
        let has_ended = locked.has_ended;
        let topic = locked.by_subject.entry(subject.clone()).or_default();
        topic.watches += 1;
        // After the end, the watch gets a signal that is dropped at once, so it never waits.
        let wake = if has_ended { Signal::default().subscribe() } else { topic.signal.subscribe() };

        let unlisted = Some(Name::default());
        Self { node: node.clone(), topics: topics.clone(), subject, unlisted, position: None, wake }
    }

    /// Waits until the node has caught up.
    pub(crate) async fn caught_up(mut self) -> Result<(), Error> {
        poll_fn(|cx| self.poll(cx, usize::MAX, |_, _| Ok(()))).await
    }

    /// Waits until the node has caught up and something is unread, and passes that to `read`. It passes at most `limit`
    /// changed keys at once.
    pub(crate) fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        limit: usize,
        read: impl Fn(&Node, Unread) -> Result<T, StateError>,
    ) -> Poll<Result<T, Error>> {
        let machine = self.node.clone();
        loop {
            self.wake.mark_seen();
            match machine.read(|node| self.take(node, limit)?.map(|unread| read(node, unread)).transpose()) {
                Ok(Some(result)) => return Poll::Ready(Ok(result)),
                Ok(None) | Err(StateError::NotCaughtUp) => ready!(self.wake.poll_next(cx)).ok_or(Closed)?,
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
    }

    pub(crate) fn is_listing(&self) -> bool {
        self.unlisted.is_some()
    }

    /// Gives back the part of an [`Unread::From`] that was not read.
    pub(crate) fn list_later(&mut self, from: Name) {
        self.unlisted = Some(from);
    }

    fn take(&mut self, node: &Node, limit: usize) -> Result<Option<Unread>, StateError> {
        let mut topics = self.topics.lock();
        if let Err(error) = self.subject.check_caught_up(node) {
            if error == StateError::NotCaughtUp {
                topics.due.insert(self.subject.clone());
            }
            return Err(error);
        }

        let journal = &mut topics.topic(&self.subject).journal;
        let position = self.position.get_or_insert_with(|| journal.join());
        if let Some(from) = self.unlisted.take() {
            return Ok(Some(Unread::From(from)));
        }

        let keys = journal.read(position, limit);
        Ok((!keys.is_empty()).then_some(Unread::Keys(keys)))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut topics = self.topics.lock();
        let topic = topics.topic(&self.subject);
        topic.watches -= 1;
        if let Some(position) = &self.position {
            topic.journal.leave(position);
        }

        if topic.watches == 0 {
            topics.due.remove(&self.subject);
            let unused = topics.by_subject.remove(&self.subject);
            // Dropping its signal runs wakers, so unlock first.
            drop(topics);
            drop(unused);
        }
    }
}

/// The node's side of its watches. Dropping it ends them.
#[derive(Default)]
pub(crate) struct Watchers(Arc<Mutex<Topics>>);

impl Watchers {
    pub(crate) fn topics(&self) -> Arc<Mutex<Topics>> {
        self.0.clone()
    }

    pub(crate) fn value_changed(&self, key: &Name) {
        let mut topics = self.0.lock();
        let mut found = topics.longest_prefix(key.as_bytes());
        while let Some(prefix) = found {
            found = prefix.as_bytes().split_last().and_then(|(_, shorter)| topics.longest_prefix(shorter));
            topics.record(Subject::Values(prefix), key);
        }
    }

    pub(crate) fn member_state_changed(&self, name: &Name) {
        self.0.lock().record(Subject::MemberStates, name);
    }

    /// Wakes the watches that have something to return.
    pub(crate) fn wake(&self, node: &Node) {
        let mut topics = self.0.lock();
        let Topics { by_subject, due, .. } = &mut *topics;
        let ready =
            due.extract_if(.., |subject| subject.check_caught_up(node) != Err(StateError::NotCaughtUp));
        let signals: Vec<_> = ready.map(|subject| by_subject[&subject].signal.clone()).collect();
        drop(topics);

        signals.iter().for_each(|signal| signal.notify());
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        let mut topics = self.0.lock();
        topics.has_ended = true;
        let signals: Vec<_> = topics.by_subject.values().map(|topic| topic.signal.clone()).collect();
        drop(topics);

        signals.iter().for_each(|signal| signal.end());
    }
}
