//! Limits on the connections of clients, and on the event streams and queries that connections hold. Each server
//! has one [`ConnectionLimit`].
//!
//! New connections are always admitted. At a limit, another connection is closed:
//!
//! - Connections that have not authenticated have an eighth of the slots. Beyond it, the oldest of them is closed.
//! - At the limit of connections, the one that has been idle longest is closed. If none is idle, the one that has
//!   been active longest is closed. Connections that wait for a change or an event come last.
//!
//! A stream, a query or a wait beyond its limit is refused, so that its client gets a reason. Only a connection that
//! holds more than its share is closed in its place.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use crate::platform::open_files;

/// Connections that have not authenticated have one slot in this many, so they cannot displace the others. Each
/// client needs such a slot until it has sent its token.
const UNAUTHENTICATED_SHARE: usize = 8;

/// Waits leave one connection in this many to other requests.
const UNBLOCKED_SHARE: usize = 16;

/// The open files that a large listener leaves to gossip, checks, scripts and the other listeners.
const RESERVED_FILES: usize = 4096;

/// The limit for all connections of one listener. Clones share the limit.
#[derive(Clone, derive_more::Debug)]
pub struct ConnectionLimit {
    table: Arc<Mutex<Table>>,
    max: Limits,
    #[debug(skip)]
    report: Arc<dyn Fn(LimitReached) + Send + Sync>,
}

/// The limits for all clients together.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub connections: usize,
    pub streams: usize,
    pub queries: usize,
}

/// What a request holds while it is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    EventStream,
    Query,
    /// A request that waits for a change, and has no queue.
    Wait,
    Nothing,
}

/// Why a connection is closed, or a resource refused: the limit, and what it applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{limit} {subject}")]
pub struct LimitReached {
    pub limit: usize,
    subject: &'static str,
}

#[derive(Debug, Default)]
struct Table {
    /// Keys are connection numbers, so the oldest connection comes first.
    connections: BTreeMap<u64, Connection>,
    /// Counts changes. Its values number the connections and order events in time.
    clock: u64,
    /// What all connections hold together.
    held: Held,
}

#[derive(Debug)]
struct Connection {
    is_authenticated: bool,
    held: Held,
    /// Clock value at which the connection last became idle or active.
    since: u64,
    close: oneshot::Sender<LimitReached>,
}

/// The numbers of requests in progress, by [`Resource`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Held {
    streams: usize,
    queries: usize,
    waits: usize,
    others: usize,
}

impl Held {
    fn is_active(self) -> bool {
        self != Self::default()
    }

    fn get(mut self, resource: Resource) -> usize {
        *self.get_mut(resource)
    }

    fn add(&mut self, resource: Resource, change: isize) {
        let count = self.get_mut(resource);
        *count = count.saturating_add_signed(change);
    }

    fn get_mut(&mut self, resource: Resource) -> &mut usize {
        match resource {
            Resource::EventStream => &mut self.streams,
            Resource::Query => &mut self.queries,
            Resource::Wait => &mut self.waits,
            Resource::Nothing => &mut self.others,
        }
    }
}

/// The slot of a connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct Slot {
    limit: ConnectionLimit,
    number: u64,
}

/// A request in progress. Until this is dropped, the connection is active and holds the resource.
#[derive(Debug)]
pub struct ActiveRequest {
    slot: Arc<Slot>,
    resource: Resource,
}

/// The result of [`ConnectionLimit::admit`].
#[derive(Debug)]
pub struct Admission {
    pub slot: Arc<Slot>,
    /// Completes when the connection must be closed.
    pub closed: oneshot::Receiver<LimitReached>,
}

impl ConnectionLimit {
    /// Creates the limit of a listener. It has at most a quarter of the open files that the system allows, so that
    /// gossip can always open connections.
    pub fn new(mut max: Limits) -> Self {
        max.connections = max.connections.min(open_files::limit() / 4);
        Self::with(max)
    }

    /// Like [`Self::new`], for two listeners with thousands of connections. They may also have all open files beyond
    /// [`RESERVED_FILES`]. If that is too few for both, they share one limit.
    pub fn large_pair(mut max: Limits) -> [Self; 2] {
        let files = open_files::limit();
        let spare = files.saturating_sub(RESERVED_FILES);
        max.connections = max.connections.min(spare.max(files / 4));

        let first = Self::with(max);
        let second =
            if 2 * max.connections <= spare.max(files / 2) { Self::with(max) } else { first.clone() };
        [first, second]
    }

    fn with(max: Limits) -> Self {
        Self { table: Arc::default(), max, report: Arc::new(drop) }
    }

    /// Calls `report` whenever a client loses something to a limit: a request, or a connection that is in use.
    #[must_use]
    pub fn reporting(self, report: impl Fn(LimitReached) + Send + Sync + 'static) -> Self {
        Self { report: Arc::new(report), ..self }
    }

    pub fn waits_max(&self) -> usize {
        self.max.connections - self.max.connections.div_ceil(UNBLOCKED_SHARE)
    }

    /// Admits a connection, and closes another one at the limit. `is_authenticated` is true if the listener
    /// requires no token.
    pub fn admit(&self, is_authenticated: bool) -> Admission {
        let max = self.max.connections;
        let mut table = self.table();
        if table.connections.len() >= max
            && let Some(number) = table.replaceable(max)
        {
            let reached = LimitReached { limit: max, subject: "clients are connected" };
            if table.connections[&number].held.is_active() {
                (self.report)(reached);
            }
            table.close(number, reached);
        }

        let number = table.tick();
        let (close, closed) = oneshot::channel();
        table
            .connections
            .insert(number, Connection { is_authenticated, held: Held::default(), since: number, close });
        Admission { slot: Arc::new(Slot { limit: self.clone(), number }), closed }
    }

    /// Ignores poisoning: every change under this lock is complete before anything can panic.
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn remove(&mut self, number: u64) -> Option<Connection> {
        let connection = self.connections.remove(&number)?;
        for resource in [Resource::EventStream, Resource::Query, Resource::Wait, Resource::Nothing] {
            *self.held.get_mut(resource) -= connection.held.get(resource);
        }
        Some(connection)
    }

    fn close(&mut self, number: u64, reason: LimitReached) {
        if let Some(connection) = self.remove(number) {
            // The receiver is gone if the connection has just ended.
            let _ = connection.close.send(reason);
        }
    }

    /// Returns the connection that is closed for a new one. `max` is the limit of connections.
    fn replaceable(&self, max: usize) -> Option<u64> {
        let mut unauthenticated =
            self.connections.iter().filter(|(_, connection)| !connection.is_authenticated);
        let replaced = if unauthenticated.clone().count() > max / UNAUTHENTICATED_SHARE {
            unauthenticated.next()
        } else {
            // Idle connections come first, and then the one whose state is oldest.
            self.connections.iter().min_by_key(|(_, connection)| {
                let Connection { held, since, .. } = connection;
                (held.waits + held.streams > 0, held.is_active(), *since)
            })
        };
        replaced.map(|(number, _)| *number)
    }

    /// The connection that holds the most of a resource, if that is more than the connection `asking` would have.
    fn largest_holder(&self, resource: Resource, asking: u64) -> Option<u64> {
        let own = self.connections.get(&asking)?.held.get(resource);
        // Of several that hold the most, it is the one that has been active longest.
        let rank = |connection: &Connection| (connection.held.get(resource), Reverse(connection.since));
        let (number, largest) = self.connections.iter().max_by_key(|(_, connection)| rank(connection))?;
        (largest.held.get(resource) > own + 1).then_some(*number)
    }
}

impl Slot {
    /// Marks the connection as authenticated: its client has sent the token.
    pub fn authenticate(&self) {
        if let Some(connection) = self.limit.table().connections.get_mut(&self.number) {
            connection.is_authenticated = true;
        }
    }

    /// Starts a request that holds no resource.
    pub fn begin(self: &Arc<Self>) -> ActiveRequest {
        self.start(Resource::Nothing)
    }

    /// Starts a request that holds a resource. At the limit it fails, unless another connection holds so much more
    /// that it is closed instead.
    pub fn hold(self: &Arc<Self>, resource: Resource) -> Result<ActiveRequest, LimitReached> {
        let (limit, subject) = match resource {
            Resource::EventStream => (self.limit.max.streams, "event streams are open"),
            Resource::Query => (self.limit.max.queries, "queries are under way"),
            Resource::Wait => (self.limit.waits_max(), "clients are watching for changes"),
            Resource::Nothing => return Ok(self.begin()),
        };

        let mut table = self.limit.table();
        if table.held.get(resource) >= limit {
            let reached = LimitReached { limit, subject };
            (self.limit.report)(reached);
            let largest = table.largest_holder(resource, self.number).ok_or(reached)?;
            table.close(largest, reached);
        }
        drop(table);

        Ok(self.start(resource))
    }

    fn start(self: &Arc<Self>, resource: Resource) -> ActiveRequest {
        self.count(resource, 1);
        ActiveRequest { slot: self.clone(), resource }
    }

    /// Changes the number of requests in progress, unless the connection has been closed.
    fn count(&self, resource: Resource, change: isize) {
        let mut table = self.limit.table();
        let now = table.tick();
        let Some(Connection { held, since, .. }) = table.connections.get_mut(&self.number) else { return };

        let was_active = held.is_active();
        held.add(resource, change);
        if !was_active || !held.is_active() {
            *since = now;
        }
        table.held.add(resource, change);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limit.table().remove(self.number);
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.slot.count(self.resource, -1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(connections: usize, streams: usize) -> ConnectionLimit {
        ConnectionLimit::new(Limits { connections, streams, queries: 1 })
    }

    fn connections(max: usize) -> LimitReached {
        LimitReached { limit: max, subject: "clients are connected" }
    }

    /// Returns the connections that have been closed since the last call, with the reasons.
    fn closed(all: &mut [Admission]) -> Vec<(usize, LimitReached)> {
        let mut closed =
            |(n, it): (usize, &mut Admission)| it.closed.try_recv().ok().map(|reason| (n, reason));
        all.iter_mut().enumerate().filter_map(&mut closed).collect()
    }

    #[test]
    fn longest_idle_connection_is_replaced_and_active_one_stays() {
        let limit = limit(3, 9);
        let mut all: Vec<Admission> = (0..3).map(|_| limit.admit(true)).collect();
        let active = all[0].slot.begin();
        all.push(limit.admit(true));
        assert_eq!(closed(&mut all), [(1, connections(3))]);
        // The first connection became idle after the third one arrived, so the third has been idle longer.
        drop(active);
        all.push(limit.admit(true));
        assert_eq!(closed(&mut all), [(2, connections(3))]);
        all.truncate(1);
        all.extend((0..2).map(|_| limit.admit(true)));
        assert_eq!(closed(&mut all), [], "dropped connections have left their places");
    }

    #[test]
    fn new_client_is_admitted_though_all_others_are_active() {
        let limit = limit(2, 9);
        let mut all: Vec<Admission> = (0..2).map(|_| limit.admit(true)).collect();
        let _active: Vec<_> = [1, 0].into_iter().map(|n: usize| all[n].slot.begin()).collect();
        all.push(limit.admit(true));
        assert_eq!(closed(&mut all), [(1, connections(2))], "the longest active one");
    }

    #[test]
    fn waiting_connection_outlasts_an_active_one() {
        let limit = limit(2, 9);
        let mut all: Vec<Admission> = (0..2).map(|_| limit.admit(true)).collect();
        let _requests = [all[0].slot.hold(Resource::Wait).expect("there is room"), all[1].slot.begin()];
        all.push(limit.admit(true));
        assert_eq!(closed(&mut all), [(1, connections(2))]);
    }

    #[test]
    fn unauthenticated_connections_are_replaced_first_down_to_their_share() {
        let limit = limit(16, 9);
        let mut authenticated: Vec<Admission> = (0..13).map(|_| limit.admit(false)).collect();
        authenticated.iter().for_each(|it| it.slot.authenticate());
        let mut unauthenticated: Vec<Admission> = (0..4).map(|_| limit.admit(false)).collect();
        let reason = connections(16);
        assert_eq!((closed(&mut unauthenticated), closed(&mut authenticated)), (vec![(0, reason)], vec![]));
        unauthenticated.push(limit.admit(false));
        assert_eq!((closed(&mut unauthenticated), closed(&mut authenticated)), (vec![(1, reason)], vec![]));
        // An unauthenticated connection within its share keeps its slot, though all others have
        // authenticated.
        unauthenticated[2].slot.authenticate();
        unauthenticated.push(limit.admit(false));
        assert_eq!((closed(&mut unauthenticated), closed(&mut authenticated)), (vec![], vec![(0, reason)]));
    }

    #[test]
    fn stream_or_wait_beyond_the_limit_is_refused_and_reported_and_closes_nobody() {
        for (resource, max) in [(Resource::EventStream, 4), (Resource::Wait, 15)] {
            let (reports, reported) = std::sync::mpsc::channel();
            let limit = limit(16, 4).reporting(move |reached| _ = reports.send(reached.limit));
            let mut all: Vec<Admission> = (0..16).map(|_| limit.admit(true)).collect();
            let mut held: Vec<_> =
                all[..max].iter().map(|it| it.slot.hold(resource).expect("there is room")).collect();

            assert_eq!(all[15].slot.hold(resource).err().map(|reached| reached.limit), Some(max));
            assert_eq!(closed(&mut all), []);

            held.pop();
            let _last = all[15].slot.hold(resource).expect("there is room again");
            // The loss of an idle connection is not worth a report.
            all.push(limit.admit(true));
            assert_eq!(closed(&mut all).len(), 1);
            assert_eq!(Vec::from_iter(reported.try_iter()), [max]);
        }
    }

    #[test]
    fn new_stream_replaces_the_connection_that_holds_most() {
        let limit = limit(9, 4);
        let mut all: Vec<Admission> = (0..4).map(|_| limit.admit(true)).collect();
        let stream = |it: &Admission| it.slot.hold(Resource::EventStream);
        let held: Vec<_> =
            [0, 1, 1, 2].into_iter().map(|n| stream(&all[n]).expect("there is room")).collect();
        assert_eq!(
            stream(&all[1]).err(),
            Some(LimitReached { limit: 4, subject: "event streams are open" }),
            "it holds the most itself"
        );
        let _third = stream(&all[3]).expect("another one gives way");
        assert_eq!(closed(&mut all), [(1, LimitReached { limit: 4, subject: "event streams are open" })]);
        let _fourth = stream(&all[3]).expect("there is room for one more");
        // Closed connections hold nothing, whenever their requests are dropped.
        drop(held);
        let _more = [stream(&all[0]), stream(&all[0])].map(|it| it.expect("there is room"));
        assert_eq!(closed(&mut all), []);
    }
}
