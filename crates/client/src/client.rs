//! The client side of a connection.

use std::collections::HashMap;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::Reader;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{self};
use tokio::sync::{Mutex, oneshot};
use tokio::time::timeout;

use crate::dial::dial;
use crate::frame::FrameDecoder;
use crate::message::{
    AuthRequest, CALL_STATUS, CONDITIONS_TAG, CallEnvelope, ConditionsResponse, Coordinate, DoctorRequest,
    DoctorResponse, EventRecord, EventRequest, ForceLeaveRequest, GetCoordinateRequest,
    GetCoordinateResponse, HISTORY_STATUS, HandshakeRequest, HistoryEnvelope, HistoryResponse, JoinRequest,
    JoinResponse, KeyRequest, KeyResponse, LogRecord, Member, MembersFilteredRequest, MembersResponse,
    MonitorRequest, QueryRecord, QueryRequest, RespondRequest, ResponseHeader, SERVICE_HISTORY_STATUS,
    StatsResponse, StopRequest, StreamRequest, TagsRequest,
};
use crate::{Command, DialError, Pairs, Request, ResponseBody, Text, VERSION, Value};

/// Timeout for connecting, for sending one request, and for the responses to `handshake` and `auth`. Other responses
/// have no timeout, because `leave` and `join` can take arbitrarily long.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response header or body in bytes. A member takes less than 1 KiB.
const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Number of records buffered for a subscriber. If the buffer is full, new records are dropped and counted.
const RECORDS_MAX: usize = 1024;

/// A connection to an agent. Any number of requests can be pending at once.
///
/// A task on the current tokio runtime serves the connection, until the last clone of the client is dropped.
///
/// ```no_run
/// # async fn example() -> Result<(), serfdom_client::Error> {
/// use serfdom_client::Client;
/// use serfdom_client::message::MembersFilteredRequest;
///
/// let client = Client::connect("unix:/run/serf/rpc.sock", "secret token").await?;
/// client.join(["10.0.0.5", "10.0.0.6:7946"], false).await?;
///
/// let filter = MembersFilteredRequest { status: "failed".into(), ..MembersFilteredRequest::default() };
/// for member in client.members_filtered(filter).await? {
///     client.force_leave(member.name, false).await?;
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
/// All requests share these errors:
/// - [`Error::Agent`] if the agent rejects the request, for example because the client has not authenticated.
/// - [`Error::Closed`] if the connection closes before the response arrives.
/// - [`Error::BadResponse`] if the response has an unexpected form.
///
/// # Cancel safety
/// You can drop the future of any request, and the connection stays usable. That doesn't cancel the request: once you
/// have polled the future, the agent may execute it, and the client discards the response. A stream that it has opened
/// then lasts until the connection closes. Dropping the future of [`connect`](Self::connect) closes its connection.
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
    /// A key is not valid base64, or a member did not apply a key command. The other members keep the change.
    #[error("{error}")]
    Keys {
        /// The error text of the agent.
        error: Text,
        /// The responses of the members.
        report: Box<KeyResponse>,
    },
    /// The connection closed before the response arrived. The agent may or may not have executed the request.
    #[error("client closed")]
    Closed,
    /// The agent did not respond to `handshake` or `auth` in time. The listener may not be a Serf agent.
    #[error("timed out waiting for the response to {}", .0.name())]
    TimedOut(Command),
    /// A response or record has an unexpected form. The connection remains usable.
    #[error("failed to decode response: {0}")]
    BadResponse(#[from] Malformed),
}

/// A request that waits for its response.
#[derive(Debug)]
struct PendingRequest {
    command: Command,
    /// Receives the sequence number and the encoded body.
    response: oneshot::Sender<Result<(u64, Vec<u8>), Error>>,
    /// Receives the records that follow the response, if the command has any.
    records: Option<RecordSender>,
}

/// The sending side of [`Records`].
type RecordSender = (mpsc::Sender<Vec<u8>>, Arc<StreamStatus>);

#[derive(Debug, Default)]
struct StreamStatus {
    lost: AtomicU64,
    /// Whether the agent has sent the final `done` record of a query.
    done: AtomicBool,
}

/// The records that an agent sends for one subscription. [`Client::stream`] has an example.
///
/// Up to 1024 records are buffered. If the buffer is full, new records are dropped, and [`lost`](Self::lost)
/// counts them.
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
    /// Returns the next record, or `None` after the last record of a closed connection. Cancel safe.
    ///
    /// # Errors
    /// [`Error::BadResponse`] if the record has an unexpected form. Later records are not affected.
    pub async fn next(&mut self) -> Option<Result<V, Error>> {
        Some(decode(&self.queue.recv().await?))
    }

    /// Returns the number of records dropped so far because the buffer was full.
    pub fn lost(&self) -> u64 {
        self.status.lost.load(Relaxed)
    }

    /// Makes the agent stop sending records. If the stream is only dropped, the agent keeps sending.
    ///
    /// # Errors
    /// The [shared errors](Client#errors) of all requests.
    pub async fn stop(self) -> Result<(), Error> {
        self.client.call(Request::Stop(StopRequest { stop: self.seq })).await
    }
}

/// The replies to a query. A query cannot be cancelled; dropping this value discards its replies.
///
/// [`Client::query`] has an example.
#[derive(Debug)]
pub struct QueryResponses(Records<QueryRecord>);

/// A reply of one node to a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryReply {
    /// The node has received the query. Nodes send acks only if [`QueryRequest::request_ack`] is set.
    Ack {
        /// Name of the acknowledging node.
        from: Text,
    },
    /// The node has responded to the query.
    Response {
        /// Name of the responding node.
        from: Text,
        /// Application data. Empty if the node sent none.
        payload: Vec<u8>,
    },
}

impl QueryResponses {
    /// Returns the next reply, or `None` when the query has ended. Cancel safe.
    ///
    /// # Errors
    /// - [`Error::BadResponse`] if a record has an unexpected form. Later replies are not affected.
    /// - [`Error::Closed`] if the connection closes before the query ends. This is the last item.
    pub async fn next(&mut self) -> Option<Result<QueryReply, Error>> {
        while let Some(record) = self.0.next().await {
            return Some(match record {
                // HashiCorp's agents send records without a sender at the end.
                Ok(record) if record.from.is_empty() => continue,
                Ok(QueryRecord { kind, from, .. }) if kind == "ack" => Ok(QueryReply::Ack { from }),
                Ok(QueryRecord { kind, from, payload }) if kind == "response" => {
                    Ok(QueryReply::Response { from, payload: payload.unwrap_or_default() })
                }
                Ok(_) => continue,
                Err(error) => Err(error),
            });
        }
        (!self.0.status.done.swap(true, Relaxed)).then_some(Err(Error::Closed))
    }

    /// Returns the number of replies dropped so far because the buffer was full.
    pub fn lost(&self) -> u64 {
        self.0.lost()
    }
}

impl Client {
    /// Connects to the agent at `address`, which is `HOST:PORT` or `unix:PATH`. Authenticates with `token`
    /// unless it is empty.
    ///
    /// # Errors
    /// - [`Error::Dial`] if the address is invalid, or the connection cannot be opened within [`TIMEOUT`].
    /// - [`Error::Agent`] if the token is wrong, or the agent uses another protocol version.
    /// - [`Error::TimedOut`] or [`Error::Closed`] if no valid response arrives. The listener may not be a
    ///   Serf agent.
    ///
    /// # Panics
    /// Outside a tokio runtime that has I/O and timers enabled.
    pub async fn connect(address: &str, token: impl Into<Text>) -> Result<Self, Error> {
        Self::connect_over(dial(address, TIMEOUT).await?, token.into()).await
    }

    /// Like [`connect`](Self::connect), for a caller that examines the connection before the token is sent.
    ///
    /// # Errors
    /// Those of [`connect`](Self::connect).
    #[doc(hidden)]
    pub async fn connect_over(
        (reader, writer): (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>),
        auth_key: Text,
    ) -> Result<Self, Error> {
        let (outgoing, queue) = mpsc::channel(16);
        tokio::spawn(async move {
            // When either side closes the connection, the pending requests are dropped, and so fail with
            // `Error::Closed`.
            let pending = PendingRequests::default();
            tokio::select! {
                _ = read(reader, &pending) => {}
                () = write(writer, queue, &pending) => {}
            }
        });
        let client = Self { outgoing };
        let auth = (!auth_key.is_empty()).then_some(Request::Auth(AuthRequest { auth_key }));
        for request in [Request::Handshake(HandshakeRequest { version: VERSION })].into_iter().chain(auth) {
            let timed_out = Error::TimedOut(request.command());
            timeout(TIMEOUT, client.call::<()>(request)).await.map_err(|_| timed_out)??;
        }
        Ok(client)
    }

    /// Returns all members in the list of the agent, including its own node and those that have failed or
    /// left.
    ///
    /// # Errors
    /// The [shared errors](Client#errors).
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.call::<MembersResponse>(Request::Members).await?.members)
    }

    /// Returns the members that match a filter.
    ///
    /// # Errors
    /// [`Error::Agent`] if a regular expression is invalid, and the [shared errors](Client#errors).
    /// HashiCorp's agents close the connection instead of reporting an invalid expression.
    pub async fn members_filtered(&self, filter: MembersFilteredRequest) -> Result<Vec<Member>, Error> {
        Ok(self.call::<MembersResponse>(Request::MembersFiltered(filter)).await?.members)
    }

    /// Like [`members_filtered`](Self::members_filtered), with the conditions of the members that are
    /// unreachable or not alive. HashiCorp's agent and early builds of Serfdom 0.1.0 send no conditions.
    ///
    /// # Errors
    /// The same as for [`members_filtered`](Self::members_filtered).
    pub async fn conditions(&self, mut filter: MembersFilteredRequest) -> Result<ConditionsResponse, Error> {
        let tags = filter.tags.iter().flatten().cloned();
        filter.tags = Some(tags.chain([(CONDITIONS_TAG.into(), "(?s).*".into())]).collect());
        self.call(Request::MembersFiltered(filter)).await
    }

    /// Makes the agent join a cluster through these addresses. Returns the number of nodes reached. With
    /// `replay`, the agent also delivers user events from before the join.
    ///
    /// # Errors
    /// [`Error::Agent`] if none of the addresses is reached, and the [shared errors](Client#errors).
    pub async fn join(&self, peers: impl IntoIterator<Item: Into<Text>>, replay: bool) -> Result<i32, Error> {
        let existing = Some(peers.into_iter().map(Into::into).collect());
        Ok(self.call::<JoinResponse>(Request::Join(JoinRequest { existing, replay })).await?.num)
    }

    /// Moves a failed member to the state `left`. `prune` also removes it. An unknown name is not an error.
    ///
    /// # Errors
    /// The [shared errors](Client#errors).
    pub async fn force_leave(&self, node: impl Into<Text>, prune: bool) -> Result<(), Error> {
        self.call(Request::ForceLeave(ForceLeaveRequest { node: node.into(), prune })).await
    }

    /// Makes the agent leave the cluster and exit. The agent responds before it exits.
    ///
    /// # Errors
    /// The [shared errors](Client#errors).
    pub async fn leave(&self) -> Result<(), Error> {
        self.call(Request::Leave).await
    }

    /// Fires a user event. With `coalesce`, receivers may deliver only the latest event of this name.
    ///
    /// # Errors
    /// [`Error::Agent`] if the event exceeds the size limit of the agent, 512 bytes by default, and the
    /// [shared errors](Client#errors).
    pub async fn event(
        &self,
        name: impl Into<Text>,
        payload: Option<Vec<u8>>,
        coalesce: bool,
    ) -> Result<(), Error> {
        self.call(Request::Event(EventRequest { name: name.into(), payload, coalesce })).await
    }

    /// Changes the tags of the agent's node. A tag in both lists ends up set.
    ///
    /// # Errors
    /// [`Error::Agent`] if the encoded tags would exceed 512 bytes, and the [shared errors](Client#errors).
    pub async fn tags(&self, set: Pairs<Text>, delete: Vec<Text>) -> Result<(), Error> {
        let delete_tags = Some(delete).filter(|names| !names.is_empty());
        self.call(Request::Tags(TagsRequest { tags: Some(set), delete_tags })).await
    }

    /// Subscribes to events. `filter` is a list such as `member-join,user:NAME,query:NAME`; `*` or empty
    /// selects all.
    ///
    /// ```no_run
    /// # async fn example(client: serfdom_client::Client) -> Result<(), serfdom_client::Error> {
    /// use serfdom_client::message::EventRecord;
    ///
    /// let mut events = client.stream("member-failed,user:deploy,query:load").await?;
    /// while let Some(event) = events.next().await {
    ///     match event? {
    ///         EventRecord::Members(event) => println!("{} members failed", event.members.len()),
    ///         EventRecord::User(event) => println!("deploy {:?}", event.payload),
    ///         EventRecord::Query(query) => client.respond(query.id, "0.42").await?,
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Agent`] if the filter is invalid or the agent has too many streams, and the [shared
    /// errors](Client#errors).
    pub async fn stream(&self, filter: impl Into<Text>) -> Result<Records<EventRecord>, Error> {
        self.subscribe(Request::Stream(StreamRequest { kind: filter.into() })).await
    }

    /// Subscribes to the agent's log: recent lines first, then new ones. `level` is the lowest level to send:
    /// `trace`, `debug`, `info`, `warn` or `err`.
    ///
    /// # Errors
    /// [`Error::Agent`] if the level is unknown or this connection has a monitor already, and the [shared
    /// errors](Client#errors).
    pub async fn monitor(&self, level: impl Into<Text>) -> Result<Records<LogRecord>, Error> {
        self.subscribe(Request::Monitor(MonitorRequest { log_level: level.into() })).await
    }

    /// Sends a query to the cluster. It ends at its timeout, even if all nodes have responded earlier.
    ///
    /// ```no_run
    /// # async fn example(client: serfdom_client::Client) -> Result<(), serfdom_client::Error> {
    /// use serfdom_client::QueryReply;
    /// use serfdom_client::message::QueryRequest;
    ///
    /// let query = QueryRequest {
    ///     name: "load".into(),
    ///     filter_tags: Some([("role", "^web$")].into_iter().collect()),
    ///     ..QueryRequest::default()
    /// };
    ///
    /// let mut replies = client.query(query).await?;
    /// while let Some(reply) = replies.next().await {
    ///     if let QueryReply::Response { from, payload } = reply? {
    ///         println!("{from}: {}", String::from_utf8_lossy(&payload));
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The [shared errors](Client#errors), and [`Error::Agent`] in these cases:
    /// - The name begins with `_serf_`. Only `_serf_ping` without a payload is allowed.
    /// - The encoded query exceeds the size limit of the agent, 1024 bytes by default.
    /// - The agent has too many running queries.
    pub async fn query(&self, query: QueryRequest) -> Result<QueryResponses, Error> {
        self.subscribe(Request::Query(query)).await.map(QueryResponses)
    }

    /// Responds to an [`EventRecord::Query`] of this connection. `id` is its [`id`](crate::message::QueryEventRecord::id).
    ///
    /// # Errors
    /// The [shared errors](Client#errors), and [`Error::Agent`] in these cases:
    /// - The query has timed out, or `id` is unknown.
    /// - The agent's node has responded already.
    /// - The encoded response exceeds the size limit of the agent, 1024 bytes by default.
    pub async fn respond(&self, id: u64, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let payload = Some(payload.into()).filter(|payload| !payload.is_empty());
        self.call(Request::Respond(RespondRequest { id, payload })).await
    }

    /// Adds a key, in base64, to the keyring of every member. Members can then decrypt with it, but do not
    /// encrypt with it yet.
    ///
    /// A key is replaced in three steps. Each must succeed on all members before the next one begins:
    ///
    /// ```no_run
    /// # use serfdom_client::{Client, Error};
    /// # async fn example(client: Client, old_key: &str, new_key: &str) -> Result<(), Error> {
    /// client.install_key(new_key).await?;
    /// client.use_key(new_key).await?;
    /// client.remove_key(old_key).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Keys`] if the key is invalid, or if a member reports an error or does not respond. Also the
    /// [shared errors](Client#errors).
    pub async fn install_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::InstallKey(KeyRequest { key: key.into() })).await
    }

    /// Makes an installed key the primary key: all members encrypt with it.
    ///
    /// # Errors
    /// The same as for [`install_key`](Self::install_key). A member that lacks the key reports an error.
    pub async fn use_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::UseKey(KeyRequest { key: key.into() })).await
    }

    /// Removes a key from the keyring of every member.
    ///
    /// # Errors
    /// The same as for [`install_key`](Self::install_key). A member reports an error if this is its primary
    /// key.
    pub async fn remove_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::RemoveKey(KeyRequest { key: key.into() })).await
    }

    /// Returns all keys that members have, with the number of members for each.
    ///
    /// # Errors
    /// [`Error::Keys`] if a member reports an error or does not respond, and the [shared
    /// errors](Client#errors). A member without encryption reports an error.
    pub async fn list_keys(&self) -> Result<KeyResponse, Error> {
        self.call(Request::ListKeys).await
    }

    /// Returns the network coordinate of a member, or `None` if it is unknown. See [`Coordinate::distance_to`].
    ///
    /// # Errors
    /// The [shared errors](Client#errors).
    pub async fn coordinate(&self, node: impl Into<Text>) -> Result<Option<Coordinate>, Error> {
        let request = Request::GetCoordinate(GetCoordinateRequest { node: node.into() });
        let GetCoordinateResponse { coord, ok } = self.call(request).await?;
        Ok(ok.then_some(coord))
    }

    /// Returns statistics of the agent, in sections such as `agent`, `runtime`, `serf` and `tags`.
    ///
    /// # Errors
    /// The [shared errors](Client#errors).
    pub async fn stats(&self) -> Result<StatsResponse, Error> {
        self.call(Request::Stats).await
    }

    /// Makes the agent probe the node at a gossip address, or its members if the address is empty. Faults are
    /// findings in the response, not errors.
    ///
    /// # Errors
    /// The [shared errors](Client#errors). HashiCorp's agent reports `Unsupported command` and disconnects.
    pub async fn doctor(&self, address: impl Into<Text>) -> Result<DoctorResponse, Error> {
        self.call(Request::Doctor(DoctorRequest { address: address.into() })).await
    }

    /// Returns the latest changes of all members, or those of one member with its current state. Returns
    /// `None` if the agent keeps no history: it is HashiCorp's agent, or an early build of Serfdom 0.1.0.
    ///
    /// # Errors
    /// [`Error::Agent`] if the member is neither listed nor in the history, and the [shared errors](Client#errors).
    pub async fn history(&self, node: Option<Text>) -> Result<Option<HistoryResponse>, Error> {
        let tags = node.map(|node| Pairs::from_iter([(node, "")]));
        let request = MembersFilteredRequest { tags, status: HISTORY_STATUS.into(), name: Text::default() };
        Ok(self.call::<HistoryEnvelope>(Request::MembersFiltered(request)).await?.history)
    }

    /// Returns the latest changes of the service with this name or ID, with the failures and drains of the members
    /// that ran it. Returns `None` if the agent is older than Serfdom 0.5.0.
    ///
    /// # Errors
    /// The [shared errors](Client#errors).
    pub async fn history_of_service(
        &self,
        service: impl Into<Text>,
    ) -> Result<Option<HistoryResponse>, Error> {
        let tags = Some(Pairs::from_iter([(service.into(), "")]));
        let request =
            MembersFilteredRequest { tags, status: SERVICE_HISTORY_STATUS.into(), name: Text::default() };
        Ok(self.call::<HistoryEnvelope>(Request::MembersFiltered(request)).await?.history)
    }

    /// Sends a call with a JSON body, and returns its result in JSON. `None` if the agent has no calls, like HashiCorp's.
    /// The module `remote`, with the feature of that name, has a typed function for each call.
    ///
    /// # Errors
    /// The [shared errors](Client#errors) of all requests.
    pub async fn call_by_name(&self, name: &str, body: Vec<u8>) -> Result<Option<Vec<u8>>, Error> {
        let status = format!("{CALL_STATUS}{name}").into();
        let request = MembersFilteredRequest {
            tags: Some(Pairs::from_iter([(body, "")])),
            status,
            name: Text::default(),
        };
        Ok(self.call::<CallEnvelope>(Request::MembersFiltered(request)).await?.result)
    }

    async fn call<V: Value>(&self, request: Request) -> Result<V, Error> {
        decode(&self.send(request, None).await?.1)
    }

    async fn subscribe<V>(&self, request: Request) -> Result<Records<V>, Error> {
        let ((sender, queue), status) = (mpsc::channel(RECORDS_MAX), Arc::new(StreamStatus::default()));
        let (seq, _) = self.send(request, Some((sender, status.clone()))).await?;
        Ok(Records { queue, status, seq, client: self.clone(), _of: PhantomData })
    }

    async fn send(&self, request: Request, records: Option<RecordSender>) -> Result<(u64, Vec<u8>), Error> {
        let (response, received) = oneshot::channel();
        let pending = PendingRequest { command: request.command(), response, records };
        self.outgoing.send((request, pending)).await.map_err(|_| Error::Closed)?;
        received.await.map_err(|_| Error::Closed)?
    }
}

fn decode<V: Value>(bytes: &[u8]) -> Result<V, Error> {
    Ok(V::decode(&mut Reader::new(bytes))?)
}

/// Sent requests by sequence number.
type PendingRequests = Mutex<HashMap<u64, PendingRequest>>;

/// Sends queued requests. Sequence numbers are assigned here, so requests are sent in ascending order.
async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<(Request, PendingRequest)>,
    requests: &PendingRequests,
) {
    for seq in 1.. {
        let Some((request, pending)) = queue.recv().await else { return };
        requests.lock().await.insert(seq, pending);
        let Ok(written) = timeout(TIMEOUT, writer.write_all(&request.encode(seq))).await else { return };
        if written.is_err() {
            // Keep reading: the agent may have sent an error before it closed the connection.
            queue.close();
            std::future::pending().await
        }
    }
}

/// Passes each response and record to the request that waits for it.
async fn read(mut reader: impl AsyncRead + Unpin, requests: &PendingRequests) -> io::Result<()> {
    /// The agent sends these errors before it evaluates the command, so they have no body.
    const EARLY_ERRORS: [&str; 3] = ["Authentication required", "Handshake required", "Unsupported command"];
    let mut decoder = FrameDecoder::default();
    // Streams that the agent has accepted, by sequence number.
    let mut streams = HashMap::<u64, RecordSender>::new();
    loop {
        let header = next_value(&mut reader, &mut decoder).await?;
        let ResponseHeader { seq, error } = decode(header).map_err(io::Error::other)?;
        if let Some((queue, status)) = streams.get(&seq) {
            let body = next_value(&mut reader, &mut decoder).await?;
            // The final record of a query is not queued. Records of other streams have no type.
            if decode(body).is_ok_and(|record: QueryRecord| record.kind == "done") {
                status.done.store(true, Relaxed);
                streams.remove(&seq);
            } else if let Err(TrySendError::Full(_)) = queue.try_send(body.to_vec()) {
                status.lost.fetch_add(1, Relaxed);
            }
            // Let the subscriber empty its queue. On a runtime with one thread, it gets no other chance.
            tokio::task::yield_now().await;
            continue;
        }
        // A response to an unknown request has an unknown form. Assume that it has no body.
        let Some(pending) = requests.lock().await.remove(&seq) else { continue };
        let has_body = pending.command.response_body() == ResponseBody::Body
            && EARLY_ERRORS.iter().all(|early| error != *early);
        let body = if has_body { next_value(&mut reader, &mut decoder).await? } else { &[] };
        // The caller may have dropped the request. The response still had to be read.
        let _ = pending.response.send(match pending.command {
            _ if error.is_empty() => {
                streams.extend(pending.records.map(|sender| (seq, sender)));
                Ok((seq, body.to_vec()))
            }
            Command::InstallKey | Command::UseKey | Command::RemoveKey | Command::ListKeys if has_body => {
                decode(body).and_then(|report| Err(Error::Keys { error, report: Box::new(report) }))
            }
            _ => Err(Error::Agent(error)),
        });
    }
}

/// Reads until a complete value is buffered, and returns it.
async fn next_value<'i>(
    reader: &mut (impl AsyncRead + Unpin),
    decoder: &'i mut FrameDecoder,
) -> io::Result<&'i [u8]> {
    let mut chunk = [0; 8 * 1024];
    while !decoder.has_value(RESPONSE_BYTES_MAX).map_err(io::Error::other)? {
        match reader.read(&mut chunk).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => decoder.receive(&chunk[..count]),
        }
    }
    Ok(decoder.take_value())
}
