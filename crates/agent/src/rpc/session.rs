//! One RPC client. Its requests are executed one after another; its streams run in tasks of their own. Each
//! answer or record is written as a whole, so that they do not interleave.

use std::collections::BTreeMap;
use std::io;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use serfdom::{Event, Events};
use serfdom_client::message::{
    EventRecord, LogRecord, MembersFilteredRequest, MembersResponse, MonitorRequest, QueryRequest,
    StreamRequest,
};
use serfdom_client::{
    BadMessage, CloseReason, Connection, Request, Step, Text, Value, record, reply, reply_with,
};
use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::swim::Kind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::events::{EventFilter, event_record};
use crate::logging::log_limiter::LogLimiter;
use crate::logging::{Watch, parse_level};
use crate::rpc::connection_limit::{Admission, Resource, Slot};
use crate::rpc::listener::{ClientStream, Peer, ReadHalf, WriteHalf};
use crate::rpc::queries::{self, PENDING_MAX, ReceivedQueries};
use crate::rpc::service::{ClientErrorLogs, Service, dispatch};

/// How long a client may take for the handshake and authentication. Then its connection is closed.
const AUTH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may take to read an answer. Then its connection is closed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to read on after the last answer to a rejected client, so that it arrives before a reset.
const LINGER: Duration = Duration::from_secs(1);
/// Delay of the answer to a wrong token, against guessing. Other clients do not wait.
pub(crate) const WRONG_TOKEN_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of event streams per client: one for each kind of event, and a few more. At the limit a new
/// stream is rejected, because the same client owns all others.
const STREAMS_MAX: usize = 64;
/// Maximum size of the filters of an event stream as text, in bytes. Each event is compared with all of them.
const FILTERS_SIZE_MAX: usize = 4096;
/// While a client reads nothing, dropped messages are reported at this interval.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The connection of an RPC client. Its tasks are aborted when it is dropped.
pub(crate) struct Session {
    service: Arc<Service>,
    from: Peer,
    client_errors: ClientErrorLogs,
    slot: Arc<Slot>,
    reader: ReadHalf,
    writer: Writer,
    tasks: JoinSet<()>,
    /// Event streams, by the sequence number of the request that opened them.
    streams: BTreeMap<u64, StreamHandle>,
    monitor: Option<(u64, StreamHandle)>,
    /// Permits for the pending queries of this client.
    query_permits: Arc<Semaphore>,
    received_queries: ReceivedQueries,
}

/// The sending side of a connection, shared by the answers and all streams.
pub(crate) type Writer = Arc<Mutex<WriteHalf>>;

/// An open stream. It ends when this is dropped. Its task is not aborted, because that could cut a record.
type StreamHandle = oneshot::Sender<()>;

/// Sends the messages of a stream until it ends.
type StreamTask = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Session {
    /// Serves a client until it disconnects, or until its connection is closed because a limit was reached.
    pub(crate) async fn run(
        service: Arc<Service>,
        client: ClientStream,
        client_errors: ClientErrorLogs,
        admission: Admission,
    ) {
        let ClientStream { reader, writer, from } = client;
        let Admission { slot, closed } = admission;
        let log = client_errors.limit.clone();
        let mut session = Self {
            service: service.clone(),
            from,
            client_errors,
            reader,
            writer: Arc::new(Mutex::new(writer)),
            slot,
            tasks: JoinSet::new(),
            streams: BTreeMap::new(),
            monitor: None,
            query_permits: Arc::new(Semaphore::new(PENDING_MAX)),
            received_queries: ReceivedQueries::default(),
        };
        tokio::select! {
            biased;
            Ok(reached) = closed => {
                service.telemetry.count(|agent| agent.dropped_rpc_connections += 1);
                log.log(format_args!("{reached}: closing client {from}"));
            }
            result = session.serve() => if let Err(error) = result {
                log::debug!(target: "agent.ipc", "connection of {from} ended: {error}");
            }
        }
    }

    async fn serve(&mut self) -> io::Result<()> {
        let auth_end = Instant::now() + AUTH_TIMEOUT;
        let mut connection = Connection::new(self.service.token.as_slice());
        let mut buffer = vec![0; 4096];
        let mut wrong_tokens = 0;
        loop {
            while let Some(step) = connection.next_step() {
                let _active = self.slot.begin();
                if connection.is_admitted() {
                    self.slot.authenticate();
                }
                if !matches!(step, Step::Close(_)) {
                    self.service.telemetry.count(|agent| agent.rpc_commands += 1);
                }
                match step {
                    Step::Reply { bytes, warning } => {
                        if let Some(warning) = warning {
                            self.client_errors.auth.log(format_args!("{warning} from={}", self.from));
                        }
                        if connection.wrong_tokens() > wrong_tokens {
                            wrong_tokens = connection.wrong_tokens();
                            sleep(WRONG_TOKEN_DELAY).await;
                        }
                        self.respond(&bytes).await?;
                    }
                    Step::Request { seq, request } => self.request(seq, request).await?,
                    Step::Close(reason) => {
                        self.report_invalid(&reason);
                        return self.linger().await;
                    }
                }
            }
            let read = self.reader.read(&mut buffer);
            // An authenticated client may stay silent until a limit closes its connection.
            let read = if connection.is_admitted() { read.await } else { timeout_at(auth_end, read).await? };
            match read? {
                0 => {
                    if let Some(reason) = connection.end() {
                        self.report_invalid(&reason);
                    }
                    return Ok(());
                }
                n => connection.receive(&buffer[..n]),
            }
        }
    }

    /// Counts and logs a connection that ends because of an invalid request.
    fn report_invalid(&self, reason: &CloseReason) {
        self.service.telemetry.count(|agent| agent.invalid_rpc_connections += 1);
        let hint = match reason {
            CloseReason::BadHeader(BadMessage::Malformed(Malformed::WrongType(first)))
                if Kind::try_from(*first).is_ok() =>
            {
                " (a member may be joining at this RPC port; it needs the gossip port)"
            }
            _ => "",
        };
        self.client_errors.protocol.log(format_args!("{reason}{hint} from={}", self.from));
    }

    /// Executes a request and answers it. If it opens a stream, the stream starts after the answer.
    async fn request(&mut self, seq: u64, request: Request) -> io::Result<()> {
        let stream = match request {
            Request::Stream(request) => self.stream(seq, &request),
            Request::Monitor(request) => self.watch_log(seq, &request),
            Request::Query(request) => self.query(seq, request).await,
            request => return self.execute(seq, request).await,
        };
        match stream {
            Ok(stream) => {
                self.respond(&reply(seq, "")).await?;
                // Removes the tasks that have ended.
                while self.tasks.try_join_next().is_some() {}
                self.tasks.spawn(stream);
                Ok(())
            }
            Err(error) => self.respond(&reply(seq, error)).await,
        }
    }

    /// Executes a request that opens no stream.
    async fn execute(&mut self, seq: u64, request: Request) -> io::Result<()> {
        match request {
            Request::Members => {
                let list = self.service.member_list.get(&self.service.serf);
                let written = async { list.write_all(seq, &mut *self.writer.lock().await).await };
                timeout(WRITE_TIMEOUT, written).await?
            }
            Request::MembersFiltered(filter) => self.filtered_members(seq, &filter).await,
            Request::Stop(request) => {
                self.streams.remove(&request.stop);
                self.monitor.take_if(|(opened, _)| *opened == request.stop);
                self.respond(&reply(seq, "")).await
            }
            Request::Respond(request) => {
                let error = self.received_queries.respond(request.id, request.payload).await;
                self.respond(&reply(seq, error)).await
            }
            Request::Leave | Request::Tags(_) => {
                let (service, writer) = (self.service.clone(), self.writer.clone());
                // These have several steps. A task completes them even if the connection is closed.
                let task = tokio::spawn(async move {
                    let is_leave = request == Request::Leave;
                    let bytes = dispatch(&service, seq, request).await;
                    if !is_leave {
                        return respond(&writer, &bytes).await;
                    }
                    // The node has left, so the agent ends even if the client does not read the answer.
                    let written = timeout(LINGER, respond(&writer, &bytes)).await;
                    let _ = service.left.send(()).await;
                    written?
                });
                task.await?
            }
            request => {
                let bytes = dispatch(&self.service, seq, request).await;
                self.respond(&bytes).await
            }
        }
    }

    async fn filtered_members(&self, seq: u64, filter: &MembersFilteredRequest) -> io::Result<()> {
        let list = self.service.member_list.get(&self.service.serf);
        match self.service.member_filter.select(filter, &list.members).await {
            Ok(selected) => {
                let written =
                    async { list.write_selection(seq, selected, &mut *self.writer.lock().await).await };
                timeout(WRITE_TIMEOUT, written).await?
            }
            Err(error) => {
                self.respond(&reply_with(seq, error.to_string(), &MembersResponse::default())).await
            }
        }
    }

    /// Prepares an event stream. Subscribes before the answer, so that the client misses no event after it.
    fn stream(&mut self, seq: u64, request: &StreamRequest) -> Result<StreamTask, String> {
        let text = request.kind.to_string();
        let filters = EventFilter::parse_list(&text).ok().filter(|_| text.len() <= FILTERS_SIZE_MAX);
        let filters = filters.ok_or("Invalid event filter")?;
        self.streams.retain(|_, handle| !handle.is_closed());
        if self.streams.contains_key(&seq) {
            return Err("Stream with given sequence exists".into());
        }
        if self.streams.len() >= STREAMS_MAX {
            return Err(format!("too many streams: the limit is {STREAMS_MAX}"));
        }
        let slot = self.slot.hold(Resource::EventStream);
        let slot = slot.map_err(|reached| format!("too many streams: {reached}"))?;
        let events = self.service.serf.subscribe();
        let (handle, recipient) = self.recipient(seq);
        self.streams.insert(seq, handle);
        let received_queries = self.received_queries.clone();
        Ok(Box::pin(async move {
            stream_events(recipient, filters, events, received_queries).await;
            drop(slot);
        }))
    }

    /// Sends a query. The stream has the replies until the query ends, or until the client disconnects.
    async fn query(&self, seq: u64, request: QueryRequest) -> Result<StreamTask, String> {
        let permit = self.query_permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| format!("too many queries: the limit is {PENDING_MAX}"))?;
        let slot = self.slot.hold(Resource::Query);
        let slot = slot.map_err(|reached| format!("too many queries: {reached}"))?;
        // Clients rely on the `done` record at the timeout, not before.
        let query = queries::from_request(request)?.until_timeout();
        let replies = queries::send(&self.service.serf, query).await.map_err(|error| error.to_string())?;
        let (writer, from) = (self.writer.clone(), self.from);
        Ok(Box::pin(async move {
            if let Err(error) = queries::stream_replies(seq, replies, &writer).await {
                log::error!(target: "agent.ipc", "Failed to stream response to ipc.client: {from}: {error}");
            }
            drop((permit, slot));
        }))
    }

    /// Prepares a stream of the log, beginning with the latest lines.
    fn watch_log(&mut self, seq: u64, request: &MonitorRequest) -> Result<StreamTask, String> {
        let level = request.log_level.to_string().to_uppercase();
        let parsed = parse_level(&level).map_err(|_| format!("Unknown log level: {level}"))?;
        if self.monitor.as_ref().is_some_and(|(_, handle)| !handle.is_closed()) {
            return Err("Monitor already exists".into());
        }
        let watch = self.service.log.watch(parsed);
        let (handle, recipient) = self.recipient(seq);
        self.monitor = Some((seq, handle));
        let active = self.slot.begin();
        Ok(Box::pin(async move {
            stream_log(recipient, watch).await;
            drop(active);
        }))
    }

    fn recipient(&self, seq: u64) -> (StreamHandle, Recipient) {
        let (handle, stopped) = oneshot::channel();
        let (writer, from, service) = (self.writer.clone(), self.from, self.service.clone());
        let log = self.client_errors.slow.clone();
        (handle, Recipient { seq, writer, from, stopped, service, log, reported: 0 })
    }

    async fn respond(&self, bytes: &[u8]) -> io::Result<()> {
        respond(&self.writer, bytes).await
    }

    /// Closes the sending side and reads on for [`LINGER`]. Closing a socket with unread bytes would reset
    /// the connection, and the client could lose the answer.
    async fn linger(&mut self) -> io::Result<()> {
        self.tasks.abort_all();
        self.writer.lock().await.shutdown().await?;
        let mut rest = [0; 1024];
        let drain = async { while matches!(self.reader.read(&mut rest).await, Ok(n) if n > 0) {} };
        let _ = timeout(LINGER, drain).await;
        Ok(())
    }
}

/// Writes a whole answer or record.
pub(crate) async fn write(writer: &Writer, bytes: &[u8]) -> io::Result<()> {
    writer.lock().await.write_all(bytes).await
}

/// Writes an answer within [`WRITE_TIMEOUT`].
async fn respond(writer: &Writer, bytes: &[u8]) -> io::Result<()> {
    timeout(WRITE_TIMEOUT, write(writer, bytes)).await?
}

/// The client of a stream.
struct Recipient {
    /// The sequence number of the request that opened the stream.
    seq: u64,
    writer: Writer,
    from: Peer,
    /// Completes when the client stops the stream.
    stopped: oneshot::Receiver<()>,
    service: Arc<Service>,
    log: LogLimiter,
    /// Number of dropped messages that were counted and logged.
    reported: u64,
}

impl Recipient {
    /// Waits for a message of the stream. Returns `None` after the client has stopped the stream.
    async fn next<T>(&mut self, message: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = &mut self.stopped => None,
            message = message => Some(message),
        }
    }

    /// Sends a message. Counts and logs messages that were dropped because the client reads too slowly. `dropped`
    /// returns their number since the start of the stream.
    async fn send(&mut self, body: &impl Value, kind: &str, dropped: impl Fn() -> u64) -> io::Result<()> {
        let (writer, record) = (self.writer.clone(), record(self.seq, body));
        let mut written = pin!(write(&writer, &record));
        loop {
            let total = dropped();
            if total > self.reported {
                let count = total - mem::replace(&mut self.reported, total);
                self.service.telemetry.count(|agent| agent.dropped_rpc_messages += count);
                self.log.log(format_args!("Dropping {kind} to ipc.client: {} ({count} dropped)", self.from));
            }
            if let Ok(result) = timeout(DROP_REPORT_INTERVAL, &mut written).await {
                return result;
            }
        }
    }
}

async fn stream_events(
    mut client: Recipient,
    filters: Vec<EventFilter>,
    mut events: Events,
    received_queries: ReceivedQueries,
) {
    while let Some(Some(event)) = client.next(events.recv()).await {
        if EventFilter::admitted_kind(&filters, &event).is_none() {
            continue;
        }
        let Some(mut record) = event_record(&event) else { continue };
        if let (EventRecord::Query(record), Event::Query(query)) = (&mut record, &event) {
            record.id = received_queries.add(query);
        }
        if let Err(error) = client.send(&record, "event", || events.dropped()).await {
            log::error!(target: "agent.ipc", "Failed to stream event to ipc.client: {}: {error}", client.from);
            return;
        }
    }
}

async fn stream_log(mut client: Recipient, mut watch: Watch) {
    while let Some(line) = client.next(watch.next()).await {
        let record = LogRecord { log: Text::from(&*line.text) };
        if client.send(&record, "logs", || watch.dropped()).await.is_err() {
            return;
        }
    }
}
