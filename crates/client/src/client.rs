//! The client side of a connection.

use std::collections::HashMap;
use std::io;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::Reader;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::connection::VERSION;
use crate::dial::{DialError, Stream, dial};
use crate::frame::FrameDecoder;
use crate::message::{
    AuthRequest, Coordinate, DoctorRequest, DoctorResponse, EventRecord, EventRequest, ForceLeaveRequest,
    GetCoordinateRequest, GetCoordinateResponse, HandshakeRequest, JoinRequest, JoinResponse, KeyRequest,
    KeyResponse, LogRecord, Member, MembersFilteredRequest, MembersResponse, MonitorRequest, QueryRecord,
    QueryRequest, RespondRequest, ResponseHeader, StatsResponse, StopRequest, StreamRequest, TagsRequest,
};
use crate::request::{Command, Request, ResponseBody};
use crate::value::{Pairs, Text, Value};

/// Timeout for connecting, for sending one request, and for the responses to `handshake` and `auth`.
///
/// Other responses have no timeout, because `leave` and `join` can take arbitrarily long.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a response header or body in bytes. A member takes less than 1 KiB.
const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Number of records buffered for a subscriber. If the buffer is full, new records are dropped and counted.
const RECORDS_MAX: usize = 1024;

/// A connection to an agent. Any number of requests can be pending at once.
///
/// A task on the current tokio runtime serves the connection. The connection closes when the last clone of
/// the client is dropped. Dropping the future of a request does not cancel the request.
#[derive(Debug, Clone)]
pub struct Client {
    outgoing: mpsc::Sender<(Request, PendingRequest)>,
}

/// Why a request failed. The texts match those of HashiCorp's client; commands print them after their own prefix.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Connecting to the agent failed.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The agent reported an error. This is its text.
    #[error("{0}")]
    Agent(Text),
    /// A key command did not succeed on every member. The members that succeeded keep the change.
    #[error("{error}")]
    Keys {
        /// The error text of the agent.
        error: Text,
        /// The responses of the members.
        report: Box<KeyResponse>,
    },
    /// The connection closed before the response arrived. The agent may or may not have carried out the request.
    #[error("client closed")]
    Closed,
    /// The agent did not respond to `handshake` or `auth` in time. The listener may not be a Serf agent.
    #[error("timed out waiting for the response to {}", .0.name())]
    TimedOut(Command),
    /// The response has an unexpected form. The connection remains usable.
    #[error("failed to decode response: {0}")]
    BadResponse(#[from] Malformed),
}

/// Receives the response to one request.
#[derive(Debug)]
struct PendingRequest {
    command: Command,
    answer: oneshot::Sender<Response>,
    /// Receives the records that follow the response, if the command has any.
    records: Option<RecordSender>,
}

/// The sending side of a [`Records`] stream.
#[derive(Debug)]
struct RecordSender {
    queue: mpsc::Sender<Vec<u8>>,
    status: Arc<StreamStatus>,
}

/// The status of a stream, shared by [`RecordSender`] and [`Records`].
#[derive(Debug, Default)]
struct StreamStatus {
    lost: AtomicU64,
    /// Whether the agent has sent the final `done` record.
    done: AtomicBool,
}

/// Pending requests by sequence number.
type SharedRequests = Mutex<HashMap<u64, PendingRequest>>;

/// The records that an agent sends for one subscription. The stream ends when the connection closes.
#[derive(Debug)]
pub struct Records<V> {
    queue: mpsc::Receiver<Vec<u8>>,
    status: Arc<StreamStatus>,
    seq: u64,
    /// Keeps the connection open.
    client: Client,
    _of: PhantomData<fn() -> V>,
}

impl<V: Value> Records<V> {
    /// Returns the next record, or `None` after the connection has closed and all records were taken. Cancel
    /// safe: no record is lost.
    ///
    /// # Errors
    /// [`Error::BadResponse`]: the record has an unexpected form. Later records are not affected.
    pub async fn next(&mut self) -> Option<Result<V, Error>> {
        let body = self.queue.recv().await?;
        Some(V::decode(&mut Reader::new(&body)).map_err(Error::from))
    }

    /// Returns the number of records dropped so far because the buffer was full.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.status.lost.load(Relaxed)
    }

    /// Makes the agent stop sending records. If the stream is only dropped, the agent keeps sending.
    ///
    /// # Errors
    /// As for [`Client::members`].
    pub async fn stop(self) -> Result<(), Error> {
        self.client.call(Request::Stop(StopRequest { stop: self.seq })).await?.done()
    }
}

/// The responses to a query. A query cannot be cancelled; dropping this value discards its responses.
#[derive(Debug)]
pub struct QueryResponses {
    records: Records<QueryRecord>,
}

/// A reply of one node to a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryReply {
    /// The node has received the query.
    Ack {
        /// The name of the node.
        from: Text,
    },
    /// The node has responded to the query.
    Response {
        /// The name of the node.
        from: Text,
        /// The payload of the response.
        payload: Vec<u8>,
    },
}

impl QueryResponses {
    /// Returns the next reply, or `None` when the agent reports that the query has ended. Cancel safe: no
    /// reply is lost.
    ///
    /// # Errors
    /// - [`Error::BadResponse`]: the record has an unexpected form. Later replies are not affected.
    /// - [`Error::Closed`]: the connection closed before the query ended. No further items follow.
    pub async fn next(&mut self) -> Option<Result<QueryReply, Error>> {
        loop {
            let Some(record) = self.records.next().await else {
                // The error is returned once.
                let was_done = self.records.status.done.swap(true, Relaxed);
                return (!was_done).then_some(Err(Error::Closed));
            };
            let QueryRecord { kind, from, payload } = match record {
                Ok(record) => record,
                Err(error) => return Some(Err(error)),
            };
            let payload = payload.unwrap_or_default();
            match kind.as_bytes() {
                // HashiCorp's agents send records without a sender at the end.
                _ if from.is_empty() => {}
                b"ack" => return Some(Ok(QueryReply::Ack { from })),
                b"response" => return Some(Ok(QueryReply::Response { from, payload })),
                _ => {}
            }
        }
    }

    /// Returns the number of replies dropped so far because the buffer was full.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.records.lost()
    }
}

/// A response as received. The body is not decoded yet.
#[derive(Debug)]
struct Response {
    header: ResponseHeader,
    body: Vec<u8>,
}

impl Client {
    /// Connects to the agent at `address`, which is `HOST:PORT` or `unix:PATH` (see
    /// [`Address`](crate::Address)). Authenticates with `token` unless it is empty.
    ///
    /// # Errors
    /// - [`Error::Dial`]: the connection could not be opened.
    /// - [`Error::Agent`]: the agent uses another protocol version, or the token is wrong.
    /// - [`Error::TimedOut`], [`Error::Closed`]: the listener is probably not a Serf agent.
    pub async fn connect(address: &str, token: impl Into<Text>) -> Result<Self, Error> {
        let stream = dial(address, TIMEOUT).await?;
        let (outgoing, queue) = mpsc::channel(16);
        tokio::spawn(serve(stream, queue));
        let client = Self { outgoing };
        client.open(Request::Handshake(HandshakeRequest { version: VERSION })).await?;
        let auth_key = token.into();
        if !auth_key.is_empty() {
            client.open(Request::Auth(AuthRequest { auth_key })).await?;
        }
        Ok(client)
    }

    /// Returns all members that the agent knows.
    ///
    /// # Errors
    /// [`Error::Agent`], [`Error::Closed`] and [`Error::BadResponse`], as for every command.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.call(Request::Members).await?.body::<MembersResponse>()?.members)
    }

    /// Returns the members that match a filter. The filter is sent unchanged; tags that are `None` are sent
    /// as nil.
    ///
    /// # Errors
    /// As for [`members`](Self::members). HashiCorp's agents close the connection if a regular expression is invalid.
    pub async fn members_filtered(&self, filter: MembersFilteredRequest) -> Result<Vec<Member>, Error> {
        Ok(self.call(Request::MembersFiltered(filter)).await?.body::<MembersResponse>()?.members)
    }

    /// Makes the agent join a cluster through the given addresses. Returns the number of nodes contacted
    /// successfully.
    ///
    /// # Errors
    /// As for [`members`](Self::members). It is an error if no node was reached, but not if only some were.
    pub async fn join(
        &self,
        existing: impl IntoIterator<Item: Into<Text>>,
        replay: bool,
    ) -> Result<i32, Error> {
        let existing = Some(existing.into_iter().map(Into::into).collect());
        let request = Request::Join(JoinRequest { existing, replay });
        Ok(self.call(request).await?.body::<JoinResponse>()?.num)
    }

    /// Moves a failed member to the state `left`. With `prune`, the member is removed from the member list as
    /// well. An unknown name is not an error.
    ///
    /// # Errors
    /// As for [`members`](Self::members).
    pub async fn force_leave(&self, node: impl Into<Text>, prune: bool) -> Result<(), Error> {
        self.call(Request::ForceLeave(ForceLeaveRequest { node: node.into(), prune })).await?.done()
    }

    /// Makes the agent leave the cluster and exit. The agent responds before it exits.
    ///
    /// # Errors
    /// As for [`members`](Self::members).
    pub async fn leave(&self) -> Result<(), Error> {
        self.call(Request::Leave).await?.done()
    }

    /// Fires a user event.
    ///
    /// # Errors
    /// As for [`members`](Self::members). The agent limits name and payload to 512 bytes by default.
    pub async fn event(
        &self,
        name: impl Into<Text>,
        payload: Option<Vec<u8>>,
        coalesce: bool,
    ) -> Result<(), Error> {
        self.call(Request::Event(EventRequest { name: name.into(), payload, coalesce })).await?.done()
    }

    /// Changes the tags of the agent's node. A tag that is both set and deleted ends up set.
    ///
    /// # Errors
    /// As for [`members`](Self::members). Tags are limited to 512 bytes.
    pub async fn tags(&self, set: Pairs<Text>, delete: Vec<Text>) -> Result<(), Error> {
        let delete_tags = Some(delete).filter(|names| !names.is_empty());
        self.call(Request::Tags(TagsRequest { tags: Some(set), delete_tags })).await?.done()
    }

    /// Subscribes to events. `filter` is a comma-separated list such as `member-join,user:NAME,query:NAME`;
    /// `*` or an empty filter selects all events. The client can respond to queries with
    /// [`respond`](Self::respond).
    ///
    /// ```no_run
    /// # async fn watch() -> Result<(), serfdom_client::Error> {
    /// use serfdom_client::message::EventRecord;
    /// let client = serfdom_client::Client::connect("127.0.0.1:7373", "").await?;
    /// let mut events = client.stream("user:deploy,query:load").await?;
    /// while let Some(event) = events.next().await {
    ///     match event? {
    ///         EventRecord::User(event) => println!("deploy {:?}", event.payload),
    ///         EventRecord::Query(query) => client.respond(query.id, *b"0.42").await?,
    ///         EventRecord::Members(_) => unreachable!("not in the filter"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`members`](Self::members).
    pub async fn stream(&self, filter: impl Into<Text>) -> Result<Records<EventRecord>, Error> {
        self.subscribe(Request::Stream(StreamRequest { kind: filter.into() })).await
    }

    /// Subscribes to the agent's log: recent lines first, then new ones. `level` is the lowest level to send.
    ///
    /// # Errors
    /// As for [`members`](Self::members).
    pub async fn monitor(&self, level: impl Into<Text>) -> Result<Records<LogRecord>, Error> {
        self.subscribe(Request::Monitor(MonitorRequest { log_level: level.into() })).await
    }

    /// Sends a query to the cluster. Responses arrive until the query times out, even if all nodes have
    /// responded earlier.
    ///
    /// ```no_run
    /// # async fn ask() -> Result<(), serfdom_client::Error> {
    /// use serfdom_client::QueryReply;
    /// use serfdom_client::message::QueryRequest;
    /// let client = serfdom_client::Client::connect("127.0.0.1:7373", "").await?;
    /// let query = QueryRequest {
    ///     name: "load".into(),
    ///     filter_tags: Some([("role", "^web$")].into_iter().collect()),
    ///     timeout: 1_500_000_000, // nanoseconds; 0 leaves it to the agent
    ///     ..QueryRequest::default()
    /// };
    /// let mut answers = client.query(query).await?;
    /// while let Some(answer) = answers.next().await {
    ///     if let QueryReply::Response { from, payload } = answer? {
    ///         println!("{from}: {}", String::from_utf8_lossy(&payload));
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`members`](Self::members). The agent rejects names that begin with `_serf_`. By default it
    /// also rejects queries of more than 1024 encoded bytes.
    pub async fn query(&self, query: QueryRequest) -> Result<QueryResponses, Error> {
        Ok(QueryResponses { records: self.subscribe(Request::Query(query)).await? })
    }

    /// Responds to a query received as an [`EventRecord::Query`] on this connection.
    ///
    /// # Errors
    /// As for [`members`](Self::members). The agent rejects a response if the query has timed out, or if its
    /// node has already responded. By default it also rejects responses of more than 1024 encoded bytes.
    pub async fn respond(&self, id: u64, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let payload = Some(payload.into()).filter(|payload| !payload.is_empty());
        self.call(Request::Respond(RespondRequest { id, payload })).await?.done()
    }

    /// Adds a key, in base64, to the keyring of every member. Members can then decrypt with it, but do not
    /// encrypt with it yet.
    ///
    /// ```no_run
    /// # async fn rotate(old: &str, new: &str) -> Result<(), serfdom_client::Error> {
    /// use serfdom_client::Error;
    /// let client = serfdom_client::Client::connect("127.0.0.1:7373", "").await?;
    /// match client.install_key(new).await {
    ///     Ok(report) => println!("installed on {} members", report.num_resp),
    ///     Err(Error::Keys { report, .. }) => {
    ///         for (node, problem) in report.messages.iter().flatten() {
    ///             println!("{node}: {problem}");
    ///         }
    ///     }
    ///     Err(error) => return Err(error),
    /// }
    /// client.use_key(new).await?;
    /// client.remove_key(old).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Keys`] if the key is not valid base64, or if a member did not respond or reported an error.
    /// Otherwise as for [`members`](Self::members).
    pub async fn install_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::InstallKey(KeyRequest { key: key.into() })).await?.report()
    }

    /// Makes an installed key the primary key: all members encrypt with it.
    ///
    /// # Errors
    /// As for [`install_key`](Self::install_key).
    pub async fn use_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::UseKey(KeyRequest { key: key.into() })).await?.report()
    }

    /// Removes a key from the keyring of every member. Members reject the removal of their primary key.
    ///
    /// # Errors
    /// As for [`install_key`](Self::install_key).
    pub async fn remove_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::RemoveKey(KeyRequest { key: key.into() })).await?.report()
    }

    /// Returns all keys that members have, with the number of members for each.
    ///
    /// # Errors
    /// As for [`install_key`](Self::install_key).
    pub async fn list_keys(&self) -> Result<KeyResponse, Error> {
        self.call(Request::ListKeys).await?.report()
    }

    /// Returns the network coordinate of a member, or `None` if it is unknown.
    ///
    /// ```no_run
    /// # async fn estimate() -> Result<(), serfdom_client::Error> {
    /// let client = serfdom_client::Client::connect("127.0.0.1:7373", "").await?;
    /// let (one, other) = (client.coordinate("web-1").await?, client.coordinate("db-1").await?);
    /// let rtt = one.zip(other).and_then(|(one, other)| one.distance_to(&other));
    /// println!("{rtt:?}");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`members`](Self::members).
    pub async fn coordinate(&self, node: impl Into<Text>) -> Result<Option<Coordinate>, Error> {
        let request = GetCoordinateRequest { node: node.into() };
        let response: GetCoordinateResponse = self.call(Request::GetCoordinate(request)).await?.body()?;
        Ok(response.ok.then_some(response.coord))
    }

    /// Returns statistics of the agent.
    ///
    /// # Errors
    /// As for [`members`](Self::members).
    pub async fn stats(&self) -> Result<StatsResponse, Error> {
        self.call(Request::Stats).await?.body()
    }

    /// Makes the agent probe the node at a gossip address, or its members if the address is empty.
    ///
    /// # Errors
    /// As for [`members`](Self::members). HashiCorp's agent reports `Unsupported command` and disconnects.
    pub async fn doctor(&self, address: impl Into<Text>) -> Result<DoctorResponse, Error> {
        self.call(Request::Doctor(DoctorRequest { address: address.into() })).await?.body()
    }

    /// Sends `handshake` or `auth`, whose responses have a timeout.
    async fn open(&self, request: Request) -> Result<(), Error> {
        let command = request.command();
        timeout(TIMEOUT, self.call(request)).await.map_err(|_| Error::TimedOut(command))??.done()
    }

    async fn call(&self, request: Request) -> Result<Response, Error> {
        self.send(request, None).await
    }

    async fn subscribe<V>(&self, request: Request) -> Result<Records<V>, Error> {
        let (sender, queue) = mpsc::channel(RECORDS_MAX);
        let status = Arc::new(StreamStatus::default());
        let sender = RecordSender { queue: sender, status: status.clone() };
        let answer = self.send(request, Some(sender)).await?;
        answer.done()?;
        Ok(Records { queue, status, seq: answer.header.seq, client: self.clone(), _of: PhantomData })
    }

    async fn send(&self, request: Request, records: Option<RecordSender>) -> Result<Response, Error> {
        let (answer, answered) = oneshot::channel();
        let pending = PendingRequest { command: request.command(), answer, records };
        self.outgoing.send((request, pending)).await.map_err(|_| Error::Closed)?;
        answered.await.map_err(|_| Error::Closed)
    }
}

impl Response {
    /// Returns the result of a command without a response body.
    fn done(&self) -> Result<(), Error> {
        let error = &self.header.error;
        if error.is_empty() { Ok(()) } else { Err(Error::Agent(error.clone())) }
    }

    /// Returns the response body, unless the agent reported an error.
    fn body<V: Value>(&self) -> Result<V, Error> {
        self.done()?;
        Ok(V::decode(&mut Reader::new(&self.body))?)
    }

    /// Returns the result of a key command. Its body is decoded even after an error, because it has the error
    /// of each member.
    fn report(self) -> Result<KeyResponse, Error> {
        if self.header.error.is_empty() || self.body.is_empty() {
            return self.body();
        }
        let report = Box::new(KeyResponse::decode(&mut Reader::new(&self.body))?);
        Err(Error::Keys { error: self.header.error, report })
    }
}

/// Serves the connection until either side closes it. Dropping `requests` makes pending requests fail with
/// [`Error::Closed`].
async fn serve((reading, writing): Stream, queue: mpsc::Receiver<(Request, PendingRequest)>) {
    let requests = SharedRequests::default();
    tokio::select! {
        _ = read(reading, &requests) => {}
        () = write(writing, queue, &requests) => {}
    }
}

/// Sends queued requests. Sequence numbers are assigned here, so requests are sent in ascending order.
async fn write(
    mut writing: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<(Request, PendingRequest)>,
    requests: &SharedRequests,
) {
    let mut seq = 0;
    while let Some((request, pending)) = queue.recv().await {
        seq += 1;
        lock(requests).insert(seq, pending);
        let bytes = request.encode(seq);
        match timeout(TIMEOUT, writing.write_all(&bytes)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => {
                // Keep reading: the agent may have sent an error before it closed the connection.
                queue.close();
                std::future::pending().await
            }
            Err(_) => return,
        }
    }
}

/// Passes each response and record to the request that waits for it.
async fn read(mut reading: impl AsyncRead + Unpin, requests: &SharedRequests) -> io::Result<()> {
    let mut decoder = FrameDecoder::default();
    // Streams that the agent has accepted, by sequence number.
    let mut streams = HashMap::<u64, RecordSender>::new();
    loop {
        let bytes = next_value(&mut reading, &mut decoder).await?;
        let header = ResponseHeader::decode(&mut Reader::new(bytes)).map_err(io::Error::other)?;
        if let Some(RecordSender { queue, status }) = streams.get(&header.seq) {
            let body = next_value(&mut reading, &mut decoder).await?;
            // The final record of a query is not queued. Records of other streams have no type.
            if QueryRecord::decode(&mut Reader::new(body)).is_ok_and(|record| record.kind == "done") {
                status.done.store(true, Relaxed);
                streams.remove(&header.seq);
            } else if let Err(TrySendError::Full(_)) = queue.try_send(body.to_vec()) {
                status.lost.fetch_add(1, Relaxed);
            }
            // On a runtime with one thread, the receiver can only empty its queue now.
            tokio::task::yield_now().await;
            continue;
        }
        // A response to an unknown request has an unknown form. Assume that it has no body.
        let Some(mut pending) = lock(requests).remove(&header.seq) else { continue };
        if let Some(sender) = pending.records.take().filter(|_| header.error.is_empty()) {
            streams.insert(header.seq, sender);
        }
        let body = if is_followed_by_body(pending.command, &header.error) {
            next_value(&mut reading, &mut decoder).await?.to_vec()
        } else {
            Vec::new()
        };
        // The caller may have dropped the request. The response still had to be read.
        let _ = pending.answer.send(Response { header, body });
    }
}

/// Returns whether a response has a body. The errors listed here are sent before the agent evaluates the command.
fn is_followed_by_body(command: Command, error: &Text) -> bool {
    command.response_body() == ResponseBody::Body
        && ![b"Authentication required".as_slice(), b"Handshake required", b"Unsupported command"]
            .contains(&error.as_bytes())
}

/// Reads until a complete value is buffered, and returns it.
async fn next_value<'i>(
    reading: &mut (impl AsyncRead + Unpin),
    decoder: &'i mut FrameDecoder,
) -> io::Result<&'i [u8]> {
    let mut chunk = [0; 8 * 1024];
    while !decoder.has_value(RESPONSE_BYTES_MAX).map_err(io::Error::other)? {
        let count = reading.read(&mut chunk).await?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        decoder.receive(&chunk[..count]);
    }
    Ok(decoder.take_value())
}

/// A poisoned lock is safe to use: every critical section leaves consistent state, even after a panic elsewhere.
fn lock(requests: &SharedRequests) -> MutexGuard<'_, HashMap<u64, PendingRequest>> {
    requests.lock().unwrap_or_else(PoisonError::into_inner)
}
