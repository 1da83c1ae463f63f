//! One RPC client. Its requests are executed one after another; its streams run in tasks of their own. Each
//! response or record is written as a whole, so that they do not interleave.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serfdom::Event;
use serfdom_client::message::*;
use serfdom_client::{
    BadMessage, CloseReason, Connection, Request, Step, Text, Value, record, reply, reply_with,
};
use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::swim::Kind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::api::connection_limit::{Admission, Resource, Slot};
use crate::api::rpc::keys;
use crate::api::rpc::listener::{ClientStream, ReadHalf, WriteHalf};
use crate::api::rpc::queries::{self, ReceivedQueries};
use crate::api::rpc::service::event_record;
use crate::api::rpc::service::{
    ClientErrorLogs, Service, dispatch, error_text, member_record, set_tags, stats,
};
use crate::model::catalog::AWAITS_JOIN;
use crate::model::events::EventFilter;
use crate::support::logging::parse_level;

/// As the status in the RPC command `members-filtered`, it selects the members of the catalog. The error is
/// [`AWAITS_JOIN`] while they are incomplete. Other agents take it for an expression, which matches no member.
pub const CATALOG_STATUS: &str = "serfdom:catalog";

/// The section of a `stats` response that has the warnings about the previous request of the same connection.
///
/// It is present, maybe empty, only directly after a change of the keys or of the tag `drained`. The responses to those
/// requests have no field for warnings, and `serf info` must keep its sections.
pub const WARNINGS_SECTION: &str = "warnings";

/// How long a client may take for the handshake and authentication. Then its connection is closed.
const AUTH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may take to read a response. Then its connection is closed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to read on after the last response to a rejected client, so that it arrives before a reset.
const LINGER: Duration = Duration::from_secs(1);
/// Delay of the response to a wrong token, against guessing. Other clients do not wait.
pub(crate) const WRONG_TOKEN_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of event streams per client: one for each kind of event, and a few more. At the limit a new stream
/// is rejected, because the same client owns all others.
const STREAMS_MAX: usize = 64;
/// Maximum number of pending queries per client. Each is a task, and tools need far fewer. At the limit a new query is
/// rejected.
const QUERIES_MAX: usize = 256;
/// Maximum size of the filters of an event stream as text, in bytes. Each event is compared with all of them.
const FILTERS_SIZE_MAX: usize = 4096;
/// While a client reads nothing, dropped messages are reported at this interval.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// What a session shares with the tasks of its streams.
pub(super) struct Client {
    service: Arc<Service>,
    /// The address or the process of the client, for log lines.
    from: String,
    errors: ClientErrorLogs,
    writer: Mutex<WriteHalf>,
    received_queries: ReceivedQueries,
}

impl Client {
    /// Writes a whole response or record.
    pub(super) async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        self.writer.lock().await.write_all(bytes).await
    }

    async fn respond(&self, bytes: &[u8]) -> io::Result<()> {
        timeout(WRITE_TIMEOUT, self.write(bytes)).await?
    }

    /// Responds with the members that match the filter, or with all members.
    async fn list_members(&self, seq: u64, filter: Option<&MembersFilteredRequest>) -> io::Result<()> {
        let list = self.service.member_list.get(&self.service.serf);
        let selected = match filter {
            Some(filter) => self.service.member_filter.select(filter, &list.members).await.map(Some),
            None => Ok(None),
        };
        match selected {
            Ok(selected) => {
                let written = async { list.write(seq, selected, &mut *self.writer.lock().await).await };
                timeout(WRITE_TIMEOUT, written).await?
            }
            Err(error) => {
                self.respond(&reply_with(seq, error.to_string(), &MembersResponse::default())).await
            }
        }
    }

    /// Responds with the members that service discovery publishes, if they are complete.
    async fn list_catalog(&self, seq: u64) -> io::Result<()> {
        let catalog = &self.service.catalog;
        catalog.settled().await;
        if catalog.awaits_join() {
            return self.respond(&reply_with(seq, AWAITS_JOIN, &MembersResponse::default())).await;
        }

        let members = catalog.published_members().iter().map(member_record).collect();
        self.respond(&reply_with(seq, "", &MembersResponse { members })).await
    }

    /// Counts and logs a connection that ends because of an invalid request.
    fn report_invalid(&self, reason: &CloseReason) {
        self.service.telemetry.count(|agent| agent.invalid_rpc_connections += 1);
        let mut hint = "";
        if let CloseReason::BadHeader(BadMessage::Malformed(Malformed::WrongType(first))) = reason
            && Kind::try_from(*first).is_ok()
        {
            hint = " (a member may be joining at this RPC port; it needs the gossip port)";
        }
        self.errors.protocol.log(format_args!("{reason}{hint} from={}", self.from));
    }
}

/// The connection of an RPC client. Its tasks are aborted when it is dropped.
struct Session {
    client: Arc<Client>,
    slot: Arc<Slot>,
    tasks: JoinSet<()>,
    /// Event streams, by the sequence number of the request that opened them.
    streams: BTreeMap<u64, StreamHandle>,
    monitor: Option<(u64, StreamHandle)>,
    query_permits: Arc<Semaphore>,
    /// The content of [`WARNINGS_SECTION`] for the next request.
    warnings: Option<Vec<String>>,
}

/// An open stream. It ends when this is dropped. Its task is not aborted, because that could cut a record.
type StreamHandle = oneshot::Sender<()>;
/// Sends the messages of a stream until it ends. An error is the text for the client.
type StreamTask = Result<BoxFuture<'static, ()>, String>;

/// Serves a client until it disconnects, or until its connection is closed because a limit was reached.
pub(super) async fn run(
    service: Arc<Service>,
    stream: ClientStream,
    errors: ClientErrorLogs,
    admission: Admission,
) {
    let ClientStream { reader, writer, from } = stream;
    let Admission { slot, closed } = admission;
    let received_queries = ReceivedQueries::default();
    let client = Arc::new(Client { service, from, errors, writer: Mutex::new(writer), received_queries });
    let mut session = Session {
        client: client.clone(),
        slot,
        tasks: JoinSet::new(),
        streams: BTreeMap::new(),
        monitor: None,
        query_permits: Arc::new(Semaphore::new(QUERIES_MAX)),
        warnings: None,
    };
    tokio::select! {
        biased;
        Ok(reached) = closed => {
            client.service.telemetry.count(|agent| agent.dropped_rpc_connections += 1);
            client.errors.limit.log(format_args!("{reached}: closing client {}", client.from));
        }
        result = session.serve(&client, reader) => if let Err(error) = result {
            log::debug!(target: "agent.ipc", "connection of {} ended: {error}", client.from);
        }
    }
}

impl Session {
    async fn serve(&mut self, client: &Client, mut reader: ReadHalf) -> io::Result<()> {
        let auth_end = Instant::now() + AUTH_TIMEOUT;
        let mut connection = Connection::new(client.service.token.as_slice());
        let mut buffer = vec![0; 4096];
        loop {
            let wrong_tokens = connection.wrong_tokens();
            let Some(step) = connection.next_step() else {
                let read = reader.read(&mut buffer);
                // An authenticated client may stay silent until a limit closes its connection.
                match if connection.is_admitted() { read.await } else { timeout_at(auth_end, read).await? }? {
                    0 => break,
                    count => connection.receive(&buffer[..count]),
                }
                continue;
            };
            let _active = self.slot.begin();
            if !matches!(step, Step::Close(_)) {
                client.service.telemetry.count(|agent| agent.rpc_commands += 1);
            }
            match step {
                Step::Request { seq, request } => self.execute(seq, request).await?,
                Step::Reply { bytes, warning } => {
                    if connection.is_admitted() {
                        self.slot.authenticate();
                    }
                    if let Some(warning) = warning {
                        client.errors.auth.log(format_args!("{warning} from={}", client.from));
                    }
                    if connection.wrong_tokens() > wrong_tokens {
                        sleep(WRONG_TOKEN_DELAY).await;
                    }
                    client.respond(&bytes).await?;
                }
                Step::Close(reason) => {
                    client.report_invalid(&reason);
                    self.tasks.abort_all();
                    client.writer.lock().await.shutdown().await?;
                    let _ = timeout(LINGER, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
                    return Ok(());
                }
            }
        }
        connection.end().inspect(|reason| client.report_invalid(reason));
        Ok(())
    }

    /// Executes a request and responds. If the request opens a stream, the stream starts after the response.
    async fn execute(&mut self, seq: u64, request: Request) -> io::Result<()> {
        let client = self.client.clone();
        let warnings = self.warnings.take();
        let task = match request {
            Request::Stream(request) => self.stream_events(seq, &request.kind.to_string()),
            Request::Monitor(request) => self.stream_log(seq, &request.log_level.to_string().to_uppercase()),
            Request::Query(request) => self.query(seq, request).await,
            Request::Members => return client.list_members(seq, None).await,
            Request::MembersFiltered(filter) if filter.status == CATALOG_STATUS => {
                return client.list_catalog(seq).await;
            }
            Request::MembersFiltered(filter) => return client.list_members(seq, Some(&filter)).await,
            Request::Stop(StopRequest { stop }) => {
                self.streams.remove(&stop);
                self.monitor.take_if(|(opened, _)| *opened == stop);
                return client.respond(&reply(seq, "")).await;
            }
            Request::Respond(RespondRequest { id, payload }) => {
                return client.respond(&reply(seq, client.received_queries.respond(id, payload).await)).await;
            }
            Request::Stats => {
                return client.respond(&reply_with(seq, "", &with_warnings(&client.service, warnings))).await;
            }
            Request::InstallKey(_) | Request::UseKey(_) | Request::RemoveKey(_) | Request::ListKeys => {
                let (response, warnings) = keys::execute(&client.service.serf, seq, &request).await;
                self.warnings = warnings;
                return client.respond(&response).await;
            }
            // These two have several steps. A task completes them even if the connection is closed.
            Request::Tags(request) => {
                let service = client.service.clone();
                let result = tokio::spawn(async move { set_tags(&service, request).await }).await?;
                let response = reply(seq, error_text(result.as_ref()));
                self.warnings = result.unwrap_or_default();
                return client.respond(&response).await;
            }
            Request::Leave => return tokio::spawn(leave(client, seq)).await?,
            request => return client.respond(&dispatch(&client.service, seq, request).await).await,
        };
        client.respond(&reply(seq, task.as_ref().err().map_or("", String::as_str))).await?;
        if let Ok(task) = task {
            // Removes the tasks that have ended.
            while self.tasks.try_join_next().is_some() {}
            self.tasks.spawn(task);
        }
        Ok(())
    }

    /// Subscribes before the response, so that the client misses no event after it.
    fn stream_events(&mut self, seq: u64, filters: &str) -> StreamTask {
        let parsed = EventFilter::parse_list(filters).ok().filter(|_| filters.len() <= FILTERS_SIZE_MAX);
        let filters = parsed.ok_or("Invalid event filter")?;
        self.streams.retain(|_, handle| !handle.is_closed());
        if self.streams.contains_key(&seq) {
            return Err("Stream with given sequence exists".into());
        } else if self.streams.len() >= STREAMS_MAX {
            return Err(format!("too many streams: the limit is {STREAMS_MAX}"));
        }
        let held =
            self.slot.hold(Resource::EventStream).map_err(|limit| format!("too many streams: {limit}"))?;
        let (handle, mut stream) = Stream::new(&self.client, seq);
        self.streams.insert(seq, handle);
        let (client, mut events) = (self.client.clone(), self.client.service.serf.subscribe());
        Ok(Box::pin(async move {
            let _held = held;
            while let Some(Some(event)) = stream.next(events.recv()).await {
                let admitted = EventFilter::admitted_kind(&filters, &event);
                let Some(mut record) = admitted.and_then(|_| event_record(&event)) else { continue };
                if let (EventRecord::Query(record), Event::Query(query)) = (&mut record, &event) {
                    record.id = client.received_queries.add(query);
                }
                if let Err(error) = stream.send(&record, "event", || events.dropped()).await {
                    let from = &client.from;
                    return log::error!(target: "agent.ipc", "Failed to stream event to ipc.client: {from}: {error}");
                }
            }
        }))
    }

    /// The stream begins with the latest lines.
    fn stream_log(&mut self, seq: u64, level: &str) -> StreamTask {
        let level = parse_level(level).map_err(|_| format!("Unknown log level: {level}"))?;
        if self.monitor.as_ref().is_some_and(|(_, handle)| !handle.is_closed()) {
            return Err("Monitor already exists".into());
        }
        let (handle, mut stream) = Stream::new(&self.client, seq);
        self.monitor = Some((seq, handle));
        let (active, mut lines) = (self.slot.begin(), self.client.service.log.watch(level));
        Ok(Box::pin(async move {
            let _active = active;
            while let Some(line) = stream.next(lines.next()).await {
                let record = LogRecord { log: Text::from(&*line.text) };
                let Ok(()) = stream.send(&record, "logs", || lines.dropped()).await else { return };
            }
        }))
    }

    /// Sends a query. The stream has the replies until the query ends, or until the client disconnects.
    async fn query(&self, seq: u64, request: QueryRequest) -> StreamTask {
        let permit = self.query_permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| format!("too many queries: the limit is {QUERIES_MAX}"))?;
        let held = self.slot.hold(Resource::Query).map_err(|limit| format!("too many queries: {limit}"))?;
        // Clients rely on the `done` record at the timeout, not before.
        let (client, query) = (self.client.clone(), queries::from_request(request)?.until_timeout());
        let replies = queries::send(&client.service.serf, query).await.map_err(|error| error.to_string())?;
        Ok(Box::pin(async move {
            let _held = (permit, held);
            let from = &client.from;
            if let Err(error) = queries::stream_replies(seq, replies, &client).await {
                log::error!(target: "agent.ipc", "Failed to stream response to ipc.client: {from}: {error}");
            }
        }))
    }
}

/// The statistics of the agent, with [`WARNINGS_SECTION`] if there is a list of warnings.
fn with_warnings(service: &Service, warnings: Option<Vec<String>>) -> StatsResponse {
    let mut sections = stats(service).to_vec();
    if let Some(warnings) = warnings {
        let numbered = warnings.into_iter().enumerate().map(|(n, text)| (n.to_string(), text));
        sections.push((WARNINGS_SECTION.into(), numbered.collect()));
    }
    sections.into_iter().collect()
}

/// Makes the node leave. The agent then ends, even if the client does not read the response.
async fn leave(client: Arc<Client>, seq: u64) -> io::Result<()> {
    let response = dispatch(&client.service, seq, Request::Leave).await;
    let written = timeout(LINGER, client.write(&response)).await;
    let _ = client.service.left.send(()).await;
    written?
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
    fn new(client: &Arc<Client>, seq: u64) -> (StreamHandle, Self) {
        let (handle, stopped) = oneshot::channel();
        (handle, Self { client: client.clone(), seq, stopped, reported: 0 })
    }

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
        let (Client { service, from, errors, .. }, record) = (&*self.client, record(self.seq, body));
        let mut written = pin!(self.client.write(&record));
        loop {
            if let count @ 1.. = dropped() - self.reported {
                self.reported += count;
                service.telemetry.count(|agent| agent.dropped_rpc_messages += count);
                errors.slow.log(format_args!("Dropping {kind} to ipc.client: {from} ({count} dropped)"));
            }
            if let Ok(result) = timeout(DROP_REPORT_INTERVAL, &mut written).await {
                return result;
            }
        }
    }
}
