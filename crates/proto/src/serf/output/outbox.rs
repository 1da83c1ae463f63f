//! Event coalescing: events that arrive within a short time are reported together, so that a handler runs
//! once for a hundred joins. Member events are held, and user events with the `coalesce` flag. All other
//! events pass at once, and may overtake held ones.
//!
//! A window opens with the first held event. It closes after its full period, or earlier when no further
//! event arrives for the quiescent period. Then all held events are reported and removed.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::config::Config;
use crate::serf::event::MemberEventKind::{self, Failed, Join, Leave, Reap, Update};
use crate::serf::event::{Event, MemberChange, MemberEvent, UserEvent};
use crate::serf::mark;
use crate::serf::member::Status;
use crate::swim::{EVENTS_KEPT, Instant, Name};

/// Most bytes of user events held. Each event costs its name, its payload and [`EVENT_BYTES`]. An event that
/// does not fit closes the window early, so none is lost.
const USER_BYTES_MAX: usize = 1 << 20;
/// Approximate cost of a held user event in bytes, without its name and payload.
const EVENT_BYTES: usize = 128;

/// The events for the driver. Coalesced ones are held back, and reported together.
#[derive(Debug)]
pub(crate) struct Outbox {
    /// Events to report now.
    events: VecDeque<Event>,
    member_window: Window,
    /// The latest change of each member in this window.
    changes: BTreeMap<Name, MemberChange>,
    /// Most changes held. The table has at most this many members at a time. But more names can change within
    /// one window, because members can be removed from the table while their events are held.
    changes_max: usize,
    /// The last reported change of each member. A member whose reap is reported is removed, so there are no
    /// more entries than members known and held.
    reported: BTreeMap<Name, MemberChange>,
    user_window: Window,
    /// The held user events: for each name, those with the latest Lamport time. No list is empty.
    user_events: BTreeMap<Name, Vec<UserEvent>>,
    user_bytes: usize,
    /// After [`Outbox::keep_back`]: the member events and user events that the successor of this node reports.
    kept: Option<Vec<Event>>,
}

impl Outbox {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            events: VecDeque::new(),
            member_window: Window::new(config.coalesce_period, config.quiescent_period),
            changes: BTreeMap::new(),
            changes_max: config.gossip.limits.max_members.max(1),
            reported: BTreeMap::new(),
            user_window: Window::new(config.user_coalesce_period, config.user_quiescent_period),
            user_events: BTreeMap::new(),
            user_bytes: 0,
            kept: None,
        }
    }

    pub(crate) fn push(&mut self, event: Event) {
        match &mut self.kept {
            Some(kept) if matches!(event, Event::Member(_) | Event::User(_)) => kept.push(event),
            // Drop a query: the restart would interrupt its handler, and the successor couldn't respond.
            Some(_) if matches!(event, Event::Query(_)) => {}
            _ => self.events.push_back(event),
        }
    }

    /// Reports no further member events, user events and queries.
    pub(crate) fn keep_back(&mut self) {
        self.kept.get_or_insert_default();
    }

    pub(crate) fn kept(&self) -> &[Event] {
        self.kept.as_deref().unwrap_or_default()
    }

    /// Drops the member events so far, because the predecessor of this node has reported these members.
    pub(crate) fn assume_reported(&mut self, members: impl Iterator<Item = MemberChange>) {
        self.events.retain(|event| !matches!(event, Event::Member(_)));
        self.changes.clear();
        self.member_window.close();
        if self.member_window.is_on() {
            self.reported = members.map(|change| (change.identity.name.clone(), change)).collect();
        }
    }

    /// Removes the next event to report.
    pub(crate) fn pop(&mut self) -> Option<Event> {
        let event = self.events.pop_front();
        if event.is_none() {
            self.events.shrink_to(EVENTS_KEPT);
        }
        event
    }

    /// Holds a member event. If coalescing is off, reports it at once.
    pub(crate) fn member_event(&mut self, now: Instant, change: &MemberChange) {
        if !self.member_window.is_on() {
            let members = vec![change.to_member()];
            self.push(Event::Member(MemberEvent { kind: change.kind, members }));
            return;
        }

        let name = change.identity.name.clone();
        if self.changes.len() >= self.changes_max && !self.changes.contains_key(&name) {
            self.flush_members();
        }
        self.changes.insert(name, change.clone());
        self.member_window.extend(now);
    }

    /// Holds a user event that may be coalesced, and reports any other one at once.
    pub(crate) fn user_event(&mut self, now: Instant, event: UserEvent) {
        if !event.coalesce || !self.user_window.is_on() {
            self.push(Event::User(event));
            return;
        }

        let bytes = cost(&event);
        if self.user_bytes + bytes > USER_BYTES_MAX {
            self.flush_users();
        }
        self.user_window.extend(now);

        let held = self.user_events.entry(event.name.clone()).or_default();
        match held.first().map(|first| first.ltime) {
            Some(ltime) if ltime > event.ltime => return,
            Some(ltime) if ltime < event.ltime => {
                self.user_bytes -= held.drain(..).map(|old| cost(&old)).sum::<usize>();
            }
            _ => {}
        }
        self.user_bytes += bytes;
        held.push(event);
    }

    /// When the next window closes.
    pub(crate) fn due(&self) -> Option<Instant> {
        [self.member_window.due(), self.user_window.due()].into_iter().flatten().min()
    }

    /// Reports the events of windows that are due.
    pub(crate) fn flush_due(&mut self, now: Instant) {
        if self.member_window.due().is_some_and(|due| due <= now) {
            self.flush_members();
        }
        if self.user_window.due().is_some_and(|due| due <= now) {
            self.flush_users();
        }
    }

    /// Reports all held events. Member events go first, so that the sender of a user event is known.
    pub(crate) fn flush(&mut self) {
        self.flush_members();
        self.flush_users();
    }

    fn flush_members(&mut self) {
        self.member_window.close();

        let mut batches =
            [Join, Leave, Failed, Update, Reap].map(|kind| MemberEvent { kind, members: Vec::new() });
        let mut changes = mem::take(&mut self.changes);
        changes.retain(|name, change| {
            for kind in difference(self.reported.get(name), change) {
                batches[*kind as usize].members.push(change.to_member());
            }
            if change.kind == Reap {
                self.reported.remove(name);
            }
            change.kind != Reap
        });

        self.reported.extend(changes);

        for batch in batches {
            if !batch.members.is_empty() {
                self.push(Event::Member(batch));
            }
        }
    }

    fn flush_users(&mut self) {
        self.user_window.close();
        self.user_bytes = 0;

        let mut groups: Vec<Vec<UserEvent>> = mem::take(&mut self.user_events).into_values().collect();
        groups.sort_by_key(|group| group[0].ltime);
        for event in groups.into_iter().flatten() {
            self.push(Event::User(event));
        }
    }
}

/// The time for which events are held.
#[derive(Debug)]
struct Window {
    /// Longest time, from the first event on.
    period: Duration,
    /// Time without events after which the window closes early.
    quiescent: Duration,
    /// When the period ends. None while the window is closed.
    period_end: Option<Instant>,
    quiescent_end: Instant,
}

impl Window {
    fn new(period: Duration, quiescent: Duration) -> Self {
        Self { period, quiescent, period_end: None, quiescent_end: Instant::ZERO }
    }

    fn is_on(&self) -> bool {
        !self.period.is_zero() && !self.quiescent.is_zero()
    }

    /// Opens the window if it is closed, and starts the quiescent period again.
    fn extend(&mut self, now: Instant) {
        self.period_end.get_or_insert(now + self.period);
        self.quiescent_end = now + self.quiescent;
    }

    fn close(&mut self) {
        self.period_end = None;
    }

    fn due(&self) -> Option<Instant> {
        self.period_end.map(|end| end.min(self.quiescent_end))
    }
}

/// The events that lead from the last reported change (rows) to the last change of the window (columns).
/// Changes in between have no effect.
///
/// | | alive | alive, with other tags or address | failed | left | reaped |
/// |---|---|---|---|---|---|
/// | unknown or reaped | join | join | failed | leave | |
/// | alive | | update | failed | leave | failed or leave, then reap |
/// | failed | join | join | | leave | reap |
/// | left | join | join | failed | | reap |
///
/// A member that was reported as alive and is reaped has two events, because many handlers remove a server
/// from service on `member-leave` and `member-failed` only.
fn difference(before: Option<&MemberChange>, change: &MemberChange) -> &'static [MemberEventKind] {
    let reported = before.map(|before| before.kind);
    let alive = before.filter(|before| matches!(before.kind, Join | Update));
    match change.kind {
        Join | Update => match alive {
            None => &[Join],
            Some(before) if mark::is_only_difference(&before.identity, &change.identity) => &[],
            Some(_) => &[Update],
        },
        kind if reported == Some(kind) => &[],
        Failed => &[Failed],
        Leave => &[Leave],
        Reap if reported.is_none() => &[],
        Reap if alive.is_none() => &[Reap],
        Reap if change.status == Status::Left => &[Leave, Reap],
        Reap => &[Failed, Reap],
    }
}

fn cost(event: &UserEvent) -> usize {
    event.name.as_bytes().len() + event.payload.len() + EVENT_BYTES
}

#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString};
    use alloc::{format, vec};

    use super::*;
    use crate::swim::{Address, Identity};

    const MS: Duration = Duration::from_millis(1);

    /// An outbox with a clock.
    struct Line {
        outbox: Outbox,
        now: Instant,
    }

    impl Line {
        fn new(period: Duration, quiescent: Duration) -> Self {
            let gossip = crate::swim::Config::lan("me".into(), Address::new(&[10, 0, 0, 1], 7946));
            let config = Config {
                coalesce_period: period,
                quiescent_period: quiescent,
                user_coalesce_period: period,
                user_quiescent_period: quiescent,
                ..Config::new(gossip)
            };
            Self { outbox: Outbox::new(&config), now: Instant::ZERO }
        }

        fn take(&mut self, event: UserEvent) {
            self.outbox.user_event(self.now, event);
        }

        fn member(&mut self, kind: MemberEventKind, name: &str) {
            self.tagged(kind, name, b"");
        }

        fn tagged(&mut self, kind: MemberEventKind, name: &str, meta: &[u8]) {
            let status = match kind {
                Join | Update => Status::Alive,
                Leave => Status::Left,
                Failed | Reap => Status::Failed,
            };
            self.outbox.member_event(self.now, &change(kind, name, meta, status));
        }

        /// Counts members as reported: the first ones as alive, the others as failed.
        fn reported(&mut self, alive: &[&str], failed: &[&str]) {
            for (names, kind) in [(alive, Join), (failed, Failed)] {
                for name in names {
                    let change = change(kind, name, b"", Status::Alive);
                    self.outbox.reported.insert(Name::from(*name), change);
                }
            }
        }

        fn user(&mut self, name: &str, ltime: u64, payload: &[u8]) {
            self.take(user(name, ltime, payload, true));
        }

        fn wait(&mut self, time: Duration) {
            self.now += time;
            self.outbox.flush_due(self.now);
        }

        fn flush(&mut self) -> Vec<String> {
            self.outbox.flush();
            self.output()
        }

        /// The events reported since the last call, as text.
        fn output(&mut self) -> Vec<String> {
            let text = |event| match event {
                Event::Member(event) => {
                    let names: Vec<String> = event.members.iter().map(|m| m.name.to_string()).collect();
                    format!("{} {}", event.kind, names.join(" "))
                }
                Event::User(event) => {
                    format!("{} {} {}", event.name, event.ltime, String::from_utf8_lossy(&event.payload))
                }
                other => format!("{other:?}"),
            };
            self.outbox.events.drain(..).map(text).collect()
        }
    }

    fn change(kind: MemberEventKind, name: &str, meta: &[u8], status: Status) -> MemberChange {
        let identity = Identity {
            name: name.into(),
            addr: Address::new(&[10, 0, 0, 2], 7946),
            meta: meta.into(),
            versions: [0; 6],
        };
        MemberChange { kind, identity: identity.into(), status, is_forced: false }
    }

    fn user(name: &str, ltime: u64, payload: &[u8], coalesce: bool) -> UserEvent {
        UserEvent { ltime, name: name.into(), payload: payload.into(), coalesce }
    }

    #[test]
    fn window_closes_after_its_full_period() {
        let mut line = Line::new(5 * MS, 3 * MS);
        for name in ["b", "a", "c"] {
            line.member(Join, name);
            assert_eq!(line.outbox.due(), Some(Instant::ZERO + 5 * MS).min(Some(line.now + 3 * MS)));
            line.wait(2 * MS - MS / 2);
            assert_eq!(line.output(), [""; 0]);
        }
        line.wait(MS / 2);
        assert_eq!(line.output(), ["member-join a b c"]);
        assert_eq!(line.outbox.due(), None);
    }

    #[test]
    fn window_closes_after_quiescent_period() {
        let mut line = Line::new(10_000 * MS, 10 * MS);
        for ltime in 1..=3 {
            line.user("deploy", ltime, b"x");
            line.wait(9 * MS);
            assert_eq!(line.output(), [""; 0]);
        }
        // A dropped event extends the window too.
        line.user("deploy", 1, b"x");
        line.wait(9 * MS);
        assert_eq!(line.output(), [""; 0]);
        line.wait(MS);
        assert_eq!(line.output(), ["deploy 3 x"]);
    }

    #[test]
    fn member_and_user_events_have_separate_windows() {
        let mut line = Line::new(10_000 * MS, 10 * MS);
        line.member(Join, "a");
        line.wait(5 * MS);
        line.user("deploy", 1, b"");
        line.wait(5 * MS);
        assert_eq!(
            (line.output(), line.outbox.due()),
            (vec!["member-join a".into()], Some(line.now + 5 * MS))
        );
        line.wait(5 * MS);
        assert_eq!(line.output(), ["deploy 1 "]);
    }

    #[test]
    fn other_events_pass_at_once_and_overtake_held_ones() {
        let mut line = Line::new(MS, MS);
        line.reported(&["l", "f", "u"], &["r"]);
        for (kind, name) in [(Join, "j"), (Leave, "l"), (Failed, "f"), (Update, "u"), (Reap, "r")] {
            line.tagged(kind, name, b"new");
        }
        line.user("held", 1, b"");
        line.take(user("passes", 2, b"", false));
        assert_eq!(line.output(), ["passes 2 "]);
        assert_eq!(
            line.flush(),
            [
                "member-join j",
                "member-leave l",
                "member-failed f",
                "member-update u",
                "member-reap r",
                "held 1 "
            ]
        );
    }

    #[test]
    fn coalescing_is_off_unless_both_periods_are_set() {
        for (period, quiescent) in [(0, 0), (0, 1), (1, 0)] {
            let mut line = Line::new(period * MS, quiescent * MS);
            line.member(Join, "a");
            line.user("deploy", 1, b"");
            assert_eq!(line.output(), ["member-join a", "deploy 1 "]);
            assert_eq!((line.outbox.due(), line.outbox.reported.len()), (None, 0));
        }
    }

    #[test]
    fn latest_change_of_each_member_is_reported() {
        let mut line = Line::new(MS, MS);
        line.reported(&["zip"], &["dead"]);
        line.member(Reap, "dead");
        line.tagged(Update, "zip", b"foo");
        line.tagged(Update, "zip", b"bar");
        line.member(Join, "foo");
        line.member(Leave, "foo");
        line.member(Leave, "bar");
        line.outbox.flush();
        let metas: Vec<Vec<u8>> = line
            .outbox
            .events
            .iter()
            .filter_map(|event| match event {
                Event::Member(event) if event.kind == Update => Some(event.members[0].meta.to_vec()),
                _ => None,
            })
            .collect();
        assert_eq!(metas, [b"bar"]);
        assert_eq!(line.output(), ["member-leave bar foo", "member-update zip", "member-reap dead"]);
    }

    #[test]
    fn member_events_are_reported_in_fixed_order() {
        let mut line = Line::new(MS, MS);
        line.reported(&["b", "c", "d"], &["e"]);
        for (kind, name) in [(Reap, "e"), (Update, "d"), (Failed, "c"), (Leave, "b"), (Join, "a")] {
            line.tagged(kind, name, b"new");
        }
        let order =
            ["member-join a", "member-leave b", "member-failed c", "member-update d", "member-reap e"];
        assert_eq!(line.flush(), order);
    }

    #[test]
    fn updates_in_two_windows_are_each_reported_once() {
        let mut line = Line::new(MS, MS);
        line.reported(&["zip"], &[]);
        for tags in [b"a", b"b"] {
            line.tagged(Update, "zip", tags);
            assert_eq!(line.flush(), ["member-update zip"]);
        }
        line.member(Join, "other");
        assert_eq!(line.flush(), ["member-join other"]);
    }

    #[test]
    fn changes_that_cancel_out_are_not_reported() {
        let mut line = Line::new(MS, MS);
        line.member(Join, "a");
        assert_eq!(line.flush(), ["member-join a"]);
        line.member(Failed, "a");
        line.member(Join, "a");
        assert_eq!(line.flush(), [""; 0]);
        line.member(Failed, "a");
        assert_eq!(line.flush(), ["member-failed a"]);
    }

    #[test]
    fn reaped_member_is_reported_as_joined_when_it_returns() {
        let mut line = Line::new(MS, MS);
        for _ in 0..2 {
            line.member(Join, "a");
            assert_eq!(line.flush(), ["member-join a"]);
            line.member(Failed, "a");
            line.member(Reap, "a");
            assert_eq!(line.flush(), ["member-failed a", "member-reap a"]);
            assert!(line.outbox.reported.is_empty());
        }
    }

    #[test]
    fn member_events_above_limit_close_the_window_early() {
        let mut line = Line::new(MS, MS);
        line.outbox.changes_max = 3;
        line.reported(&[], &["0", "1", "2", "3", "4", "5", "6"]);
        for n in 0..7 {
            line.member(Reap, &n.to_string());
            assert!(line.outbox.changes.len() <= 3);
        }
        line.member(Reap, "6");
        assert_eq!(line.output(), ["member-reap 0 1 2", "member-reap 3 4 5"]);
        assert_eq!(line.flush(), ["member-reap 6"]);
    }

    #[test]
    fn latest_user_events_of_each_name_are_reported() {
        let mut line = Line::new(MS, MS);
        line.user("foo", 1, b"old");
        line.user("foo", 2, b"new");
        line.user("foo", 1, b"late");
        line.user("bar", 2, b"z");
        line.user("bar", 2, b"a");
        line.user("zip", 1, b"");
        assert_eq!(line.flush(), ["zip 1 ", "bar 2 z", "bar 2 a", "foo 2 new"]);
        assert_eq!(line.flush(), [""; 0]);
        // A new window starts without events of earlier ones.
        line.user("foo", 1, b"old");
        assert_eq!(line.flush(), ["foo 1 old"]);
    }

    #[test]
    fn user_events_above_limit_close_the_window_early() {
        let mut line = Line::new(MS, MS);
        for n in 0..100 {
            line.user(&n.to_string(), n, &[b'x'; 30_000]);
            let held = &line.outbox;
            assert!(held.user_bytes <= USER_BYTES_MAX);
            assert_eq!(held.user_bytes, held.user_events.values().flatten().map(cost).sum::<usize>());
        }
        line.outbox.flush();
        let times: Vec<u64> = line
            .outbox
            .events
            .iter()
            .filter_map(|event| match event {
                Event::User(event) => Some(event.ltime),
                _ => None,
            })
            .collect();
        assert_eq!(times, (0..100).collect::<Vec<_>>());
        // Only the latest event of a name is held.
        for ltime in 0..1000 {
            line.user("same", ltime, &[b'x'; 30_000]);
        }
        assert_eq!(line.outbox.user_events[&Name::from("same")].len(), 1);
    }

    impl Outbox {
        pub(crate) fn held_members(&self) -> usize {
            self.changes.len()
        }

        pub(crate) fn reported_members(&self) -> usize {
            self.reported.len()
        }
    }
}
