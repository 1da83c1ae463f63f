//! The streams of one client: events, the log, the replies to its queries, and its readers. Each has a
//! task of its own.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{io, iter};

use futures_util::future::BoxFuture;
use serfdom::{Event, Events};
use serfdom_agent_core::operations::agent::WatchLog;
use serfdom_agent_core::operations::error::Failure;
use serfdom_agent_core::operations::events::{SendQuery, SubscribeToEvents};
use serfdom_client::message::{EventRecord, LogRecord, QueryRequest};
use serfdom_client::remote::queries::CALLS_MAX;
use serfdom_client::{Text, record};
use serfdom_config::events::EventFilter;
use serfdom_support::connection_limit::{LimitReached, Resource, Slot};
use serfdom_support::logging::Watch;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::calls::Work;
use super::client::Client;
use super::commands::call_response;
use super::queries;
use super::queries::{InvalidFilter, ReceivedQueries};
use super::reader::{Reader, Subject};
use super::records::event_record;

/// Maximum number of event streams per client: one for each kind of event, and a few more. At the limit a new stream
/// is rejected, because the same client owns all others.
const STREAMS_MAX: usize = 64;
/// Maximum number of lists and watches per client. Each can hold a list of all keys.
const READERS_MAX: usize = 16;
/// Maximum number of pending queries per client. Each is a task, and tools need far fewer. At the limit a new query is
/// rejected.
const QUERIES_MAX: usize = 256;
/// Maximum size of the filters of an event stream as text, in bytes. Each event is compared with all of them.
const FILTERS_SIZE_MAX: usize = 4096;
/// The records of waiting events are written together until they have this many bytes. Each write to a socket costs
/// several times as much CPU time as the event itself.
const BATCH_SIZE: usize = 16 << 10;
/// While a client reads nothing, dropped messages are reported at this interval.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Why a stream is not opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error("Invalid event filter")]
    InvalidEventFilter,
    #[error("Stream with given sequence exists")]
    SequenceInUse,
    #[error("too many streams: the limit is {STREAMS_MAX}")]
    ClientStreamLimit,
    #[error("too many streams: {0}")]
    ServerStreamLimit(LimitReached),
    #[error("too many lists and watches: the limit is {READERS_MAX} for each connection")]
    ReaderLimit,
    #[error("the list or watch has ended, or has too many pending requests")]
    ReaderUnavailable,
    #[error("Monitor already exists")]
    MonitorExists,
    #[error(transparent)]
    Operation(#[from] Failure),
    #[error("too many queries: the limit is {QUERIES_MAX}")]
    ClientQueryLimit,
    #[error("too many queries: {0}")]
    ServerQueryLimit(LimitReached),
    #[error(transparent)]
    InvalidQueryFilter(#[from] InvalidFilter),
}

/// A stream that misses nothing from now on, but sends nothing before [`Streams::start`].
pub(super) struct Opened(BoxFuture<'static, ()>);

/// Ends a stream when it is dropped. The task is not aborted, because that could cut a record.
type StopHandle = oneshot::Sender<()>;

struct Monitor {
    /// The sequence number of the request that opened the stream.
    seq: u64,
    handle: StopHandle,
}

/// The open streams. Their tasks are aborted when this is dropped.
pub(super) struct Streams {
    client: Arc<Client>,
    slot: Arc<Slot>,
    tasks: JoinSet<()>,
    /// Event streams, by the sequence number of the request that opened them.
    event_streams: BTreeMap<u64, StopHandle>,
    monitor: Option<Monitor>,
    /// Readers, by the sequence number of the request that opened them. Each receives the sequence
    /// numbers of the requests for its pages.
    readers: BTreeMap<u64, mpsc::Sender<u64>>,
    query_permits: Arc<Semaphore>,
    call_permits: Arc<Semaphore>,
    received_queries: Arc<ReceivedQueries>,
}

impl Streams {
    pub(super) fn new(client: Arc<Client>, slot: Arc<Slot>) -> Self {
        Self {
            client,
            slot,
            tasks: JoinSet::new(),
            event_streams: BTreeMap::new(),
            monitor: None,
            readers: BTreeMap::new(),
            query_permits: Arc::new(Semaphore::new(QUERIES_MAX)),
            call_permits: Arc::new(Semaphore::new(CALLS_MAX)),
            received_queries: Arc::default(),
        }
    }

    pub(super) fn received_queries(&self) -> &ReceivedQueries {
        &self.received_queries
    }

    pub(super) async fn open_events(&mut self, seq: u64, filters: &str) -> Result<Opened, StreamError> {
        let events = self.client.access.run::<SubscribeToEvents>(()).await?;
        if filters.len() > FILTERS_SIZE_MAX {
            return Err(StreamError::InvalidEventFilter);
        }
        let filters = EventFilter::parse_list(filters).map_err(|_| StreamError::InvalidEventFilter)?;

        self.event_streams.retain(|_, handle| !handle.is_closed());
        if self.event_streams.contains_key(&seq) {
            return Err(StreamError::SequenceInUse);
        }
        if self.event_streams.len() >= STREAMS_MAX {
            return Err(StreamError::ClientStreamLimit);
        }
        let held = self.slot.hold(Resource::EventStream).map_err(StreamError::ServerStreamLimit)?;

        let (handle, stream) = Stream::new(&self.client, seq);
        self.event_streams.insert(seq, handle);
        let filters: Arc<[EventFilter]> = filters.into();
        self.client.core().query_results().add_responder(&filters);
        let received_queries = self.received_queries.clone();
        Ok(Opened(Box::pin(async move {
            let _held = held;
            stream.send_events(events, &filters, &received_queries).await;
        })))
    }

    /// The stream begins with the latest lines.
    pub(super) async fn open_log(&mut self, seq: u64, level: String) -> Result<Opened, StreamError> {
        let watching = self.client.access.admit::<WatchLog>(level)?;
        if self.monitor.as_ref().is_some_and(|monitor| !monitor.handle.is_closed()) {
            return Err(StreamError::MonitorExists);
        }
        let lines = watching.await?;

        let (handle, stream) = Stream::new(&self.client, seq);
        self.monitor = Some(Monitor { seq, handle });
        let active = self.slot.begin();
        Ok(Opened(Box::pin(async move {
            let _active = active;
            stream.send_log(lines).await;
        })))
    }

    /// Sends a query. The stream has the replies until the query ends, or until the client disconnects.
    pub(super) async fn open_query(&self, seq: u64, request: QueryRequest) -> Result<Opened, StreamError> {
        // Clients rely on the `done` record at the timeout, not before.
        let query = queries::from_request(request)?.until_timeout();
        let sending = self.client.access.admit::<SendQuery>(query)?;

        let permit = self.query_permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| StreamError::ClientQueryLimit)?;
        let held = self.slot.hold(Resource::Query).map_err(StreamError::ServerQueryLimit)?;

        let replies = sending.await?;

        let client = self.client.clone();
        Ok(Opened(Box::pin(async move {
            let _held = (permit, held);
            if let Err(error) = queries::stream_replies(seq, replies, &client).await {
                let from = &client.from;
                log::error!(target: "agent.ipc", "Failed to stream response to ipc.client: {from}: {error}");
            }
        })))
    }

    /// Starts a call that may wait for long. Other requests go on in the meantime.
    pub(super) async fn open_call(&mut self, seq: u64, work: Work) -> Result<(), StreamError> {
        let permit = self.call_permits.clone().acquire_owned().await;
        let held = self.slot.hold(Resource::Query).map_err(StreamError::ServerQueryLimit)?;

        let client = self.client.clone();
        self.start(Opened(Box::pin(async move {
            let _held = (permit, held);
            let response = call_response(seq, work.await);
            // The session notices a broken connection too.
            let _ = client.write(&response).await;
        })));
        Ok(())
    }

    /// Opens a list or a watch. Returns the result of the call.
    pub(super) async fn open_reader(&mut self, seq: u64, subject: Subject) -> Result<Vec<u8>, StreamError> {
        self.readers.retain(|_, requests| !requests.is_closed());
        if self.readers.contains_key(&seq) {
            return Err(StreamError::SequenceInUse);
        }
        if self.readers.len() >= READERS_MAX {
            return Err(StreamError::ReaderLimit);
        }
        let held = self.slot.hold(Resource::EventStream).map_err(StreamError::ServerStreamLimit)?;

        let (reader, result) = Reader::open(&self.client.access, seq, subject).await?;
        let (sender, requests) = mpsc::channel(1);
        self.readers.insert(seq, sender);

        let client = self.client.clone();
        self.start(Opened(Box::pin(async move {
            let _held = held;
            send_pages(reader, requests, &client).await;
        })));
        Ok(result)
    }

    /// Lets a reader respond to this request when it has a page. Other requests go on in the meantime.
    pub(super) fn request_page(&self, seq: u64, reader: u64) -> Result<(), StreamError> {
        match self.readers.get(&reader).map(|requests| requests.try_send(seq)) {
            Some(Ok(())) => Ok(()),
            _ => Err(StreamError::ReaderUnavailable),
        }
    }

    pub(super) fn start(&mut self, opened: Opened) {
        // Removes the tasks that have ended.
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn(opened.0);
    }

    /// Ends the event stream or log stream that the request with this number has opened.
    pub(super) fn stop(&mut self, seq: u64) {
        self.event_streams.remove(&seq);
        self.monitor.take_if(|monitor| monitor.seq == seq);
    }

    /// Ends all streams, even within a record.
    pub(super) fn abort(&mut self) {
        self.tasks.abort_all();
    }
}

/// The sending side of an event stream or log stream.
struct Stream {
    client: Arc<Client>,
    /// The sequence number of the request that opened the stream.
    seq: u64,
    stopped: oneshot::Receiver<()>,
    /// Number of dropped messages that were counted and logged.
    reported: u64,
}

impl Stream {
    fn new(client: &Arc<Client>, seq: u64) -> (StopHandle, Self) {
        let (handle, stopped) = oneshot::channel();
        (handle, Self { client: client.clone(), seq, stopped, reported: 0 })
    }

    async fn send_events(mut self, mut events: Events, filters: &[EventFilter], received: &ReceivedQueries) {
        while let Some(first) = self.next(events.recv()).await.flatten() {
            let waiting = iter::once(first).chain(iter::from_fn(|| events.try_recv()));
            let admitted = waiting.filter(|event| EventFilter::admitted_kind(filters, event).is_some());
            let records = encode_batch(self.seq, admitted, received);
            if records.is_empty() {
                continue;
            }

            if let Err(error) = self.send(&records, "event", || events.dropped()).await {
                let from = &self.client.from;
                log::error!(target: "agent.ipc", "Failed to stream event to ipc.client: {from}: {error}");
                return;
            }
        }
    }

    async fn send_log(mut self, mut lines: Watch) {
        while let Some(line) = self.next(lines.next()).await {
            let record = record(self.seq, &LogRecord { log: Text::from(&*line.text) });
            if self.send(&record, "logs", || lines.dropped()).await.is_err() {
                return;
            }
        }
    }

    /// Waits for a message of the stream. Returns `None` after the client has stopped the stream.
    async fn next<T>(&mut self, message: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = &mut self.stopped => None,
            message = message => Some(message),
        }
    }

    /// Sends encoded records. Counts and logs messages that were dropped because the client reads too slowly. `dropped`
    /// returns their number since the start of the stream.
    async fn send(&mut self, records: &[u8], kind: &str, dropped: impl Fn() -> u64) -> io::Result<()> {
        let client = &self.client;
        let mut written = pin!(client.write(records));

        loop {
            let count = dropped() - self.reported;
            if count > 0 {
                self.reported += count;
                client.core().telemetry().count(|agent| agent.dropped_rpc_messages += count);
                let from = &client.from;
                client
                    .errors()
                    .slow
                    .log(format_args!("Dropping {kind} to ipc.client: {from} ({count} dropped)"));
            }
            if let Ok(result) = timeout(DROP_REPORT_INTERVAL, &mut written).await {
                return result;
            }
        }
    }
}

/// Responds to each request with the next page, until a list ends.
async fn send_pages(mut reader: Reader, mut requests: mpsc::Receiver<u64>, client: &Client) {
    // A request that is queued when the list ends still needs a response.
    while let Some(seq) = requests.recv().await {
        let page = reader.next_page().await;
        if reader.has_ended() {
            requests.close();
        }
        if client.write(&call_response(seq, page)).await.is_err() {
            return;
        }
    }
}

/// Encodes the records of the stream `seq`, until they have [`BATCH_SIZE`] bytes. Takes no further event then.
fn encode_batch(seq: u64, events: impl Iterator<Item = Event>, received: &ReceivedQueries) -> Vec<u8> {
    let mut records = Vec::new();
    for event in events {
        let Some(mut body) = event_record(&event) else { continue };
        if let (EventRecord::Query(body), Event::Query(query)) = (&mut body, &event) {
            body.id = received.add(query);
        }

        records.extend_from_slice(&record(seq, &body));
        if records.len() >= BATCH_SIZE {
            break;
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use serfdom_proto::serf::UserEvent;

    use super::*;

    fn event(ltime: u64) -> Event {
        let payload = vec![0; BATCH_SIZE / 2].into();
        Event::User(UserEvent { ltime, name: "deploy".into(), payload, coalesce: false })
    }

    fn encoded(ltime: u64) -> Vec<u8> {
        record(7, &event_record(&event(ltime)).expect("clients receive user events"))
    }

    #[test]
    fn full_batch_leaves_further_events_for_the_next_one() {
        let received = ReceivedQueries::default();
        let mut events = [event(1), Event::Lagged(5), event(2), event(3)].into_iter();

        assert_eq!(encode_batch(7, &mut events, &received), [encoded(1), encoded(2)].concat());
        assert_eq!(encode_batch(7, &mut events, &received), encoded(3));
        assert!(encode_batch(7, &mut events, &received).is_empty());
    }
}
