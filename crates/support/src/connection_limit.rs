//! Limits on the connections of clients, and on the event streams and queries that connections hold. Each server
//! has one [`ConnectionLimit`].
//!
//! New connections are always admitted. At a limit, another connection is closed:
//!
//! - Connections that have not authenticated have an eighth of the slots. Beyond it, the oldest of them is closed.
//! - At the limit of connections, the one that has been idle longest is closed. If none is idle, the one that has
//!   been active longest is closed. Connections that wait for a change come last.
//! - At the limit of streams or queries, the connection that holds the most of them is closed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use crate::platform::open_files;

/// Connections that have not authenticated have one slot in this many, so they cannot displace the others. Each
/// client needs such a slot until it has sent its token.
const UNAUTHENTICATED_SHARE: usize = 8;

/// The open files that a large listener leaves to gossip, checks, scripts and the other listeners.
const RESERVED_FILES: usize = 4096;

/// The limit for all connections of one listener. Clones share the limit.
#[derive(Clone, Debug)]
pub struct ConnectionLimit {
    table: Arc<Mutex<Table>>,
    max: Limits,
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
    /// A request that waits for a change. Its server limits these.
    Wait,
    Nothing,
}

/// Why a connection is closed, or a resource refused: the limit, and what it applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{limit} {subject}")]
pub struct LimitReached {
    limit: usize,
    subject: &'static str,
}

#[derive(Debug, Default)]
struct Table {
    /// Keys are connection numbers, so the oldest connection comes first.
    connections: BTreeMap<u64, Connection>,
    /// Counts changes. Its values number the connections and order events in time.
    clock: u64,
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
        Self { table: Arc::default(), max }
    }

    /// Like [`Self::new`], for thousands of connections. It may also have all open files beyond [`RESERVED_FILES`].
    pub fn large(mut max: Limits) -> Self {
        let files = open_files::limit();
        max.connections = max.connections.min(files.saturating_sub(RESERVED_FILES).max(files / 4));
        Self { table: Arc::default(), max }
    }

    pub fn connections_max(&self) -> usize {
        self.max.connections
    }

    /// Admits a connection, and closes another one at the limit. `is_authenticated` is true if the listener
    /// requires no token.
    pub fn admit(&self, is_authenticated: bool) -> Admission {
        let max = self.max.connections;
        let mut table = self.table();
        if table.connections.len() >= max
            && let Some(number) = table.replaceable(max)
        {
            table.close(number, LimitReached { limit: max, subject: "clients are connected" });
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

    fn close(&mut self, number: u64, reason: LimitReached) {
        if let Some(connection) = self.connections.remove(&number) {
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
                (connection.held.waits > 0, connection.held.is_active(), connection.since)
            })
        };
        replaced.map(|(number, _)| *number)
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

    /// Starts to wait for a change. At the limit, all connections that do not wait are closed first.
    pub fn begin_wait(self: &Arc<Self>) -> ActiveRequest {
        self.start(Resource::Wait)
    }

    /// Starts a request that holds a resource. At the limit, closes the connection that holds the most.
    /// Fails if that is this connection.
    pub fn hold(self: &Arc<Self>, resource: Resource) -> Result<ActiveRequest, LimitReached> {
        let reached = match resource {
            Resource::EventStream => {
                LimitReached { limit: self.limit.max.streams, subject: "event streams are open" }
            }
            Resource::Query => {
                LimitReached { limit: self.limit.max.queries, subject: "queries are under way" }
            }
            Resource::Wait | Resource::Nothing => return Ok(self.start(resource)),
        };

        let held = |connection: &Connection| connection.held.get(resource);
        let mut table = self.limit.table();
        if table.connections.values().map(held).sum::<usize>() >= reached.limit {
            // Of several that hold the most, the one that has been active longest is closed.
            let connections = table.connections.iter();
            let most =
                connections.max_by_key(|(_, connection)| (held(connection), Reverse(connection.since)));
            match most {
                Some((&number, _)) if number != self.number => table.close(number, reached),
                _ => return Err(reached),
            }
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
        let count = held.get_mut(resource);
        *count = count.saturating_add_signed(change);
        if !was_active || !held.is_active() {
            *since = now;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limit.table().connections.remove(&self.number);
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
        let _requests = [all[0].slot.begin_wait(), all[1].slot.begin()];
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
