//! The RPC service: accepts connections and executes the commands of clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use serfdom::{Event, Name, Serf};
use serfdom_client::message::*;
use serfdom_client::{Pairs, Request, Text, reply, reply_with};
use tokio::sync::{mpsc, watch};

use crate::api::connection_limit::{ConnectionLimit, Limits};
use crate::api::rpc::encoded_members::MemberListCache;
use crate::api::rpc::listener::Listener;
use crate::api::rpc::session;
use crate::core::catalog::LiveCatalog;
use crate::core::member_filter::MemberFilter;
use crate::core::tags::TagStore;
use crate::doctor::{self, Doctor};
use crate::support::logging::Log;
use crate::support::logging::log_limiter::LogLimiter;
use crate::support::text::{logged_name, logged_payload};
use crate::tasks::event_handlers::Handlers;
use crate::tasks::join::join;
use crate::telemetry::Telemetry;
use crate::templates::Template;

/// Limits for all clients together, far above what tools need. The number of connections is well below the
/// usual limit of open files. An event stream may buffer about 200 KiB for its client.
pub(crate) const LIMITS: Limits = Limits { connections: 512, streams: 1024, queries: 4096 };
/// Maximum number of addresses in one join. Joins run one after another, so a long list would delay all
/// others. One address that answers is enough to learn about all members.
const JOIN_ADDRESSES_MAX: usize = 256;
/// Pause after a failed accept.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What the RPC service and the HTTP API work on.
pub(crate) struct Service {
    pub(crate) serf: Serf,
    /// The token that clients must send. Empty if none is required.
    pub(crate) token: Vec<u8>,
    pub(crate) handlers: Handlers,
    pub(crate) tags: TagStore,
    pub(crate) telemetry: Telemetry,
    pub(crate) log: Log,
    pub(crate) member_filter: MemberFilter,
    pub(crate) member_list: MemberListCache,
    pub(crate) catalog: Arc<LiveCatalog>,
    pub(crate) doctor: tokio::sync::Mutex<Doctor>,
    /// The templates, as of the last reload.
    pub(crate) templates: watch::Sender<Vec<Template>>,
    /// Notifies the agent that a client has made the node leave. The agent then ends.
    pub(crate) left: mpsc::Sender<()>,
}

/// Rate-limited log lines about client errors, by kind.
#[derive(Clone, Debug)]
pub(crate) struct ClientErrorLogs {
    /// Connections that were closed because a limit was reached.
    pub(crate) limit: LogLimiter,
    /// Requests without a valid token.
    pub(crate) auth: LogLimiter,
    /// Messages that violate the protocol.
    pub(crate) protocol: LogLimiter,
    /// Messages that were dropped for slow clients.
    pub(crate) slow: LogLimiter,
}

/// Accepts clients until the task is dropped.
pub(crate) async fn serve(service: Arc<Service>, listener: Listener) {
    let limit = ConnectionLimit::new(LIMITS);
    let warnings = || LogLimiter::new("agent.ipc", log::Level::Warn);
    let errors = || LogLimiter::new("agent.ipc", log::Level::Error);
    let client_errors =
        ClientErrorLogs { limit: warnings(), auth: warnings(), protocol: errors(), slow: warnings() };
    let accept_errors = errors();
    loop {
        let client = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                accept_errors.log(format_args!("Failed to accept client: {error}"));
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let admission = limit.admit(service.token.is_empty());
        service.telemetry.count(|agent| agent.rpc_connections += 1);
        log::info!(target: "agent.ipc", "Accepted client: {}", client.from);
        tokio::spawn(session::run(service.clone(), client, client_errors.clone(), admission));
    }
}

/// Executes a request and returns the reply.
pub(crate) async fn dispatch(service: &Service, seq: u64, request: Request) -> Vec<u8> {
    match request {
        Request::Join(request) => match join_peers(service, request).await {
            Ok(num) => reply_with(seq, "", &JoinResponse { num }),
            Err(error) => reply_with(seq, error, &JoinResponse::default()),
        },
        Request::ForceLeave(request) => reply(seq, error_text(force_leave(service, request).await)),
        Request::Event(request) => reply(seq, error_text(user_event(service, request).await)),
        Request::Leave => {
            log::info!(target: "agent.ipc", "Graceful leave triggered");
            log::info!(target: "agent", "requesting graceful leave from Serf");
            let left = service.serf.leave().await;
            let left = left.inspect_err(|error| log::error!(target: "agent.ipc", "leave failed: {error}"));
            reply(seq, error_text(left))
        }
        Request::Doctor(request) => {
            // Boxed, because each session would otherwise reserve the memory for all probes.
            reply_with(seq, "", &Box::pin(doctor::examine(service, &request.address.to_string())).await)
        }
        Request::GetCoordinate(request) => {
            let found = service.serf.cached_coordinate(request.node.as_bytes());
            let response = found.map(|serfdom::Coordinate { vec, error, adjustment, height }| {
                let coord = Coordinate { vec: Some(vec.to_vec()), error, adjustment, height };
                GetCoordinateResponse { coord, ok: true }
            });
            // An unknown node is not an error.
            reply_with(seq, "", &response.unwrap_or_default())
        }
        // The session executes all other commands itself.
        _ => reply(seq, "Unsupported command"),
    }
}

/// Returns the error for the client. It is empty on success.
pub(crate) fn error_text<T>(result: Result<T, impl ToString>) -> String {
    result.err().map(|error| error.to_string()).unwrap_or_default()
}

/// Returns the number of nodes contacted.
async fn join_peers(service: &Service, request: JoinRequest) -> Result<i32, String> {
    let addresses: Vec<String> = request.existing.unwrap_or_default().iter().map(Text::to_string).collect();
    if addresses.len() > JOIN_ADDRESSES_MAX {
        let n = addresses.len();
        return Err(format!("too many addresses for one join: {n}; the limit is {JOIN_ADDRESSES_MAX}"));
    }
    let joined = join(&service.serf, &addresses, request.replay).await.map_err(|error| error.to_string())?;
    Ok(i32::try_from(joined.contacted.len()).unwrap_or(i32::MAX))
}

async fn force_leave(service: &Service, request: ForceLeaveRequest) -> Result<(), serfdom::Error> {
    let action = if request.prune { "Force leaving node (prune)" } else { "Force leaving node" };
    log::info!(target: "agent", "{action}: {}", logged_name(request.node.as_bytes()));
    let name = Name::from(request.node.as_bytes());
    let serf = &service.serf;
    let result =
        if request.prune { serf.force_leave_and_prune(name).await } else { serf.force_leave(name).await };
    result.inspect_err(|error| log::warn!(target: "agent", "failed to remove node: {error}"))
}

/// Sends a user event and logs it.
pub(crate) async fn user_event(service: &Service, request: EventRequest) -> Result<(), serfdom::Error> {
    let EventRequest { name, payload, coalesce } = request;
    let payload = payload.unwrap_or_default();
    let (name, shown) = (name.as_bytes(), logged_name(name.as_bytes()));
    let data = logged_payload(&payload);
    log::debug!(target: "agent", "Requesting user event send: {shown}. Coalesced: {coalesce}. Payload: {data}");
    let sent = service.serf.user_event(Name::from(name), payload, coalesce).await;
    sent.inspect_err(|error| log::warn!(target: "agent", "failed to send user event: {error}"))
}

/// Changes the tags. Returns the warnings about a drain, if the request sets or deletes its tag.
pub(super) async fn set_tags(service: &Service, request: TagsRequest) -> Result<Option<Vec<String>>, String> {
    let set = utf8_pairs(request.tags).ok_or("Failed to encode tags: invalid UTF-8")?;
    let delete: Vec<String> = request.delete_tags.iter().flatten().map(Text::to_string).collect();
    service.tags.change(&service.serf, &delete, set).await
}

/// Converts the tags or tag filters of a request. Returns `None` if a name or value is not UTF-8.
pub(super) fn utf8_pairs(pairs: Option<Pairs<Text>>) -> Option<BTreeMap<String, String>> {
    let text = |bytes: &Text| str::from_utf8(bytes.as_bytes()).ok().map(str::to_owned);
    pairs.iter().flatten().map(|(key, value)| text(key).zip(text(value))).collect()
}

/// The member's tags as received, byte for byte.
fn raw_tags(member: &serfdom::Member) -> Pairs<Text> {
    serfdom_proto::wire::tags::decode(&member.meta).0.into_iter().collect()
}

/// Converts a member to the record that clients receive.
pub(crate) fn member_record(m: &serfdom::Member) -> Member {
    let addr = match m.addr.host.ip() {
        Some(IpAddr::V4(ip)) => ip.octets().to_vec(),
        _ => m.addr.host.as_bytes().to_vec(),
    };
    Member {
        name: m.name.as_bytes().into(),
        addr: Some(addr),
        port: m.addr.port,
        tags: raw_tags(m),
        status: m.status.as_str().into(),
        protocol_min: m.versions.protocol_min,
        protocol_max: m.versions.protocol_max,
        protocol_cur: m.versions.protocol_cur,
        delegate_min: m.versions.delegate_min,
        delegate_max: m.versions.delegate_max,
        delegate_cur: m.versions.delegate_cur,
    }
}

/// Converts an event of the node to the record that RPC clients receive. A query has the ID 0. Returns `None` for
/// an event that clients do not receive.
pub(crate) fn event_record(event: &Event) -> Option<EventRecord> {
    let payload = |payload: &[u8]| Some(payload.to_vec()).filter(|payload| !payload.is_empty());
    Some(match event {
        Event::Member(e) => EventRecord::Members(MemberEventRecord {
            event: e.kind.as_str().into(),
            members: e.members.iter().map(member_record).collect(),
        }),
        Event::User(e) => {
            let (event, name, payload) = ("user".into(), e.name.as_bytes().into(), payload(&e.payload));
            EventRecord::User(UserEventRecord { event, ltime: e.ltime, name, payload, coalesce: e.coalesce })
        }
        Event::Query(e) => {
            let (event, name, payload) = ("query".into(), e.name.as_bytes().into(), payload(&e.payload));
            EventRecord::Query(QueryEventRecord { event, id: 0, ltime: e.ltime, name, payload })
        }
        _ => return None,
    })
}

/// Returns the statistics of the agent, as sections of names and values.
pub(crate) fn stats(service: &Service) -> StatsResponse {
    // Read once, because this system call takes longer than the rest of the function.
    static CPUS: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    };
    let runtime: [(_, String); 6] = [
        ("os", std::env::consts::OS.into()),
        ("arch", arch.into()),
        ("version", format!("rust-{}", env!("CARGO_PKG_RUST_VERSION"))),
        ("max_procs", "1".into()),
        ("goroutines", tokio::runtime::Handle::current().metrics().num_alive_tasks().to_string()),
        ("cpu_count", CPUS.to_string()),
    ];
    let gauges = service.serf.stats().gauges;
    let mut serf = vec![
        ("members", gauges.members.to_string()),
        ("failed", gauges.failed.to_string()),
        ("left", gauges.left.to_string()),
        ("health_score", gauges.health_score.to_string()),
        ("member_time", gauges.member_time.to_string()),
        ("event_time", gauges.event_time.to_string()),
        ("query_time", gauges.query_time.to_string()),
        ("intent_queue", gauges.intent_queue.to_string()),
        ("event_queue", gauges.event_queue.to_string()),
        ("query_queue", gauges.query_queue.to_string()),
        ("encrypted", gauges.encrypted.to_string()),
    ];
    serf.extend(gauges.coordinate_resets.map(|resets| ("coordinate_resets", resets.to_string())));
    let sections: [(_, Pairs<Text>); 5] = [
        ("agent", [("name", service.serf.name().as_bytes())].into_iter().collect()),
        ("runtime", runtime.into_iter().collect()),
        ("serf", serf.into_iter().collect()),
        ("tags", service.serf.local_member().map(|me| raw_tags(&me)).unwrap_or_default()),
        ("event_handlers", service.handlers.entries().into_iter().collect()),
    ];
    sections.into_iter().collect()
}
