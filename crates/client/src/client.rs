//! The client side of a connection.

use std::collections::HashMap;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::Reader;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::{Mutex, oneshot};
use tokio::time::timeout;

use crate::dial::dial;
use crate::frame::FrameDecoder;
use crate::message::*;
use crate::{Command, DialError, Pairs, Request, ResponseBody, Text, VERSION, Value};

/// Timeout for connecting, for sending one request, and for the responses to `handshake` and `auth`. Other responses
/// have no timeout, because `leave` and `join` can take arbitrarily long.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response header or body in bytes. A member takes less than 1 KiB.
const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Number of records buffered for a subscriber. If the buffer is full, new records are dropped and counted.
const RECORDS_MAX: usize = 1024;

/// A connection to an agent. Any number of requests can be pending at once. Dropping the future of a request does not
/// cancel the request. Every request can fail with [`Error::Agent`], [`Error::Closed`] or [`Error::BadResponse`].
///
/// A task on the current tokio runtime serves the connection, until the last clone of the client is dropped.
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

/// The records that an agent sends for one subscription.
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
    pub async fn next(&mut self) -> Option<Result<V, Error>> {
        Some(decode(&self.queue.recv().await?))
    }

    /// Returns the number of records dropped so far because the buffer was full.
    pub fn lost(&self) -> u64 {
        self.status.lost.load(Relaxed)
    }

    /// Makes the agent stop sending records. If the stream is only dropped, the agent keeps sending.
    pub async fn stop(self) -> Result<(), Error> {
        self.client.call(Request::Stop(StopRequest { stop: self.seq })).await
    }
}

/// The replies to a query. A query cannot be cancelled; dropping this value discards its replies.
#[derive(Debug)]
pub struct QueryResponses(Records<QueryRecord>);

/// A reply to a query. `from` is the name of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs)]
pub enum QueryReply {
    /// The node has received the query.
    Ack { from: Text },
    /// The node has responded to the query.
    Response { from: Text, payload: Vec<u8> },
}

impl QueryResponses {
    /// Returns the next reply, or `None` when the query has ended. If the connection closes before, the last item is
    /// [`Error::Closed`]. Cancel safe.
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
    /// Connects to the agent at `address`, which is `HOST:PORT` or `unix:PATH`. Authenticates with `token` unless it
    /// is empty. A wrong token or another protocol version causes [`Error::Agent`].
    pub async fn connect(address: &str, token: impl Into<Text>) -> Result<Self, Error> {
        let (reader, writer) = dial(address, TIMEOUT).await?;
        let (outgoing, queue) = mpsc::channel(16);
        tokio::spawn(async move {
            // When either side closes the connection, this is dropped, and the requests fail with `Error::Closed`.
            let pending = PendingRequests::default();
            tokio::select! {
                _ = read(reader, &pending) => {}
                () = write(writer, queue, &pending) => {}
            }
        });
        let (client, auth_key) = (Self { outgoing }, token.into());
        let auth = (!auth_key.is_empty()).then_some(Request::Auth(AuthRequest { auth_key }));
        for request in [Request::Handshake(HandshakeRequest { version: VERSION })].into_iter().chain(auth) {
            let timed_out = Error::TimedOut(request.command());
            timeout(TIMEOUT, client.call::<()>(request)).await.map_err(|_| timed_out)??;
        }
        Ok(client)
    }

    /// Returns all members that the agent knows.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.call::<MembersResponse>(Request::Members).await?.members)
    }

    /// Returns the members that match a filter. HashiCorp's agents close the connection if an expression is invalid.
    pub async fn members_filtered(&self, filter: MembersFilteredRequest) -> Result<Vec<Member>, Error> {
        Ok(self.call::<MembersResponse>(Request::MembersFiltered(filter)).await?.members)
    }

    /// Makes the agent join a cluster through these addresses. Returns the number of nodes reached; none is an error.
    pub async fn join(&self, peers: impl IntoIterator<Item: Into<Text>>, replay: bool) -> Result<i32, Error> {
        let existing = Some(peers.into_iter().map(Into::into).collect());
        Ok(self.call::<JoinResponse>(Request::Join(JoinRequest { existing, replay })).await?.num)
    }

    /// Moves a failed member to the state `left`. `prune` also removes it. An unknown name is not an error.
    pub async fn force_leave(&self, node: impl Into<Text>, prune: bool) -> Result<(), Error> {
        self.call(Request::ForceLeave(ForceLeaveRequest { node: node.into(), prune })).await
    }

    /// Makes the agent leave the cluster and exit. The agent responds before it exits.
    pub async fn leave(&self) -> Result<(), Error> {
        self.call(Request::Leave).await
    }

    /// Fires a user event. The agent limits name and payload to 512 bytes by default.
    pub async fn event(
        &self,
        name: impl Into<Text>,
        payload: Option<Vec<u8>>,
        coalesce: bool,
    ) -> Result<(), Error> {
        self.call(Request::Event(EventRequest { name: name.into(), payload, coalesce })).await
    }

    /// Changes the tags of the agent's node, which have at most 512 bytes. A tag in both lists ends up set.
    pub async fn tags(&self, set: Pairs<Text>, delete: Vec<Text>) -> Result<(), Error> {
        let delete_tags = Some(delete).filter(|names| !names.is_empty());
        self.call(Request::Tags(TagsRequest { tags: Some(set), delete_tags })).await
    }

    /// Subscribes to events. `filter` is a list such as `member-join,user:NAME,query:NAME`; `*` or empty selects all.
    pub async fn stream(&self, filter: impl Into<Text>) -> Result<Records<EventRecord>, Error> {
        self.subscribe(Request::Stream(StreamRequest { kind: filter.into() })).await
    }

    /// Subscribes to the agent's log: recent lines first, then new ones. `level` is the lowest level to send.
    pub async fn monitor(&self, level: impl Into<Text>) -> Result<Records<LogRecord>, Error> {
        self.subscribe(Request::Monitor(MonitorRequest { log_level: level.into() })).await
    }

    /// Sends a query to the cluster. It ends at its timeout, even if all nodes have responded earlier. The agent
    /// rejects names that begin with `_serf_`, and by default queries of more than 1024 encoded bytes.
    pub async fn query(&self, query: QueryRequest) -> Result<QueryResponses, Error> {
        self.subscribe(Request::Query(query)).await.map(QueryResponses)
    }

    /// Responds to an [`EventRecord::Query`] of this connection. The agent rejects a late response, a second response
    /// of its node, and by default one of more than 1024 encoded bytes.
    pub async fn respond(&self, id: u64, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let payload = Some(payload.into()).filter(|payload| !payload.is_empty());
        self.call(Request::Respond(RespondRequest { id, payload })).await
    }

    /// Adds a key, in base64, to the keyring of every member. Members can then decrypt with it, but do not encrypt
    /// with it yet. All four key commands can fail with [`Error::Keys`].
    pub async fn install_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::InstallKey(KeyRequest { key: key.into() })).await
    }

    /// Makes an installed key the primary key: all members encrypt with it.
    pub async fn use_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::UseKey(KeyRequest { key: key.into() })).await
    }

    /// Removes a key from the keyring of every member. Members reject the removal of their primary key.
    pub async fn remove_key(&self, key: impl Into<Text>) -> Result<KeyResponse, Error> {
        self.call(Request::RemoveKey(KeyRequest { key: key.into() })).await
    }

    /// Returns all keys that members have, with the number of members for each.
    pub async fn list_keys(&self) -> Result<KeyResponse, Error> {
        self.call(Request::ListKeys).await
    }

    /// Returns the network coordinate of a member, or `None` if it is unknown. See [`Coordinate::distance_to`].
    pub async fn coordinate(&self, node: impl Into<Text>) -> Result<Option<Coordinate>, Error> {
        let request = Request::GetCoordinate(GetCoordinateRequest { node: node.into() });
        let GetCoordinateResponse { coord, ok } = self.call(request).await?;
        Ok(ok.then_some(coord))
    }

    /// Returns statistics of the agent.
    pub async fn stats(&self) -> Result<StatsResponse, Error> {
        self.call(Request::Stats).await
    }

    /// Makes the agent probe the node at a gossip address, or its members if the address is empty. HashiCorp's agent
    /// reports `Unsupported command` and disconnects.
    pub async fn doctor(&self, address: impl Into<Text>) -> Result<DoctorResponse, Error> {
        self.call(Request::Doctor(DoctorRequest { address: address.into() })).await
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
            // On a runtime with one thread, the receiver can only empty its queue now.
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
