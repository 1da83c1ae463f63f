//! Blocking queries: a client sends the index of the result that it has, and waits for another result.
//!
//! While clients wait, one task follows the source of their results. After a change it encodes each result that the
//! change may concern, once for all its clients. It wakes them only if the encoding differs.

use std::hash::{BuildHasher, Hash, RandomState};
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serfdom::Closed;
use serfdom::duration::GoDuration;
use serfdom_agent_core::core::Core;
use serfdom_agent_core::telemetry::Telemetry;
use serfdom_support::connection_limit::{ActiveRequest, LimitReached};
use tokio::sync::Mutex;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::sleep;

use crate::answer::{Answer, Indexed};
use crate::error::{ApiResult, server_error};
use crate::floor::IndexFloor;
use crate::index::Indexes;
use crate::request::{Context, invalid};
use crate::revision::{Basis, Comparison};

/// The wait of a query without `wait`, as in Consul.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);
/// The longest wait, as in Consul. It also frees the query of a client whose machine has disappeared.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The wait of a client whose agents have different results. Without it, the client would ask them without a pause.
const CONFLICT_WAIT: Duration = Duration::from_secs(1);
/// A wait is longer by a random part, up to one in this many, so that clients do not return together.
const JITTER_SHARE: u32 = 16;
/// A result of more bytes is encoded on another thread, so that the node runs meanwhile.
const INLINE_MAX: usize = 64 << 10;

/// What the results of a group of routes are made from.
pub(crate) trait Source: 'static {
    /// All that a result depends on, besides the state.
    type Query: Clone + Eq + Hash + Send + Sync + 'static;
    /// A snapshot that is cheap to clone.
    type State: Clone + Send + Sync + 'static;
    type Changes: Send;

    /// Waits for the first change after this call. The error means that the node has shut down.
    fn next_change(core: &Core) -> impl Future<Output = Result<(), serfdom::Error>> + Send + 'static;

    /// Fails while the agent could give only a partial answer.
    fn state(core: &Arc<Core>) -> impl Future<Output = ApiResult<Self::State>> + Send;

    /// `None` if the states are the same.
    fn changes(before: &Self::State, after: &Self::State) -> Option<Self::Changes>;

    /// Whether the result of a query may have changed. A needless `true` costs an encoding, but wakes no client.
    fn concerns(changes: &Self::Changes, query: &Self::Query) -> bool;

    fn answer(state: &Self::State, query: &Self::Query, basis: Basis) -> ApiResult<Indexed>;

    /// Whether even a small result can take long. It is then encoded on another thread.
    fn is_costly(_query: &Self::Query) -> bool {
        false
    }

    /// Whether a result also depends on the coordinates. They can change with each probe, and wake no client.
    fn reads_coordinates(_query: &Self::Query) -> bool {
        false
    }
}

/// The results of one source.
pub(crate) struct Results<S: Source>(Arc<Mutex<Table<S>>>);

struct Table<S: Source> {
    /// The state of all answers in `indexes`. `None` until the first request.
    state: Option<S::State>,
    indexes: Indexes<S::Query>,
    /// The number of probes before the answers that read coordinates.
    probes: u64,
    has_follower: bool,
}

impl<S: Source> Results<S> {
    pub(crate) fn new(floor: Arc<IndexFloor>) -> Self {
        Self(Arc::new(Mutex::new(Table {
            state: None,
            indexes: Indexes::new(floor),
            probes: 0,
            has_follower: false,
        })))
    }

    /// Responds with the result of a query. If the client has that result, first waits for another.
    pub(crate) async fn read(&self, cx: &Context, query: S::Query) -> ApiResult {
        let known = known_index(cx)?;
        let wait = wait(cx)?;

        let mut table = self.0.lock().await;
        let result = table.current(cx, &query, known).await?;
        let wait = match result.revision.compare(known) {
            Comparison::Current => wait,
            Comparison::Conflicting => wait.min(CONFLICT_WAIT),
            Comparison::Outdated => return Ok(respond(result, known)),
        };
        let Some(mut changes) = table.indexes.subscribe(&query) else { return Ok(respond(result, known)) };

        let open = OpenQuery::new(cx)?;
        if !table.has_follower {
            table.has_follower = true;
            tokio::spawn(follow(self.0.clone(), cx.core().clone()));
        }
        drop((table, result));

        open.wait(cx, changes.changed(), wait).await?;
        let result = self.0.lock().await.current(cx, &query, known).await?;
        Ok(respond(result, known))
    }
}

impl<S: Source> Table<S> {
    async fn current(&mut self, cx: &Context, query: &S::Query, known: u64) -> ApiResult<Indexed> {
        // Boxed, because each open query would otherwise keep room for these futures.
        let state = Box::pin(self.advance(cx.core())).await?;
        if S::reads_coordinates(query) {
            let probes = cx.core().node().stats().gossip.probe_time.count();
            if mem::replace(&mut self.probes, probes) != probes {
                self.indexes.drop_answers(S::reads_coordinates);
            }
        }

        match self.indexes.get(query) {
            Some(kept) if !kept.revision.is_behind(known) => Ok(kept),
            _ => Box::pin(self.encode(state, query, cx.url_length, known)).await,
        }
    }

    /// Moves to the current state, and returns it.
    async fn advance(&mut self, core: &Arc<Core>) -> ApiResult<S::State> {
        let state = S::state(core).await?;
        if let Some(before) = self.state.replace(state.clone())
            && let Some(changes) = S::changes(&before, &state)
        {
            self.indexes.mark_outdated(|query| S::concerns(&changes, query));
            // Distances may count from any member.
            self.indexes.drop_answers(S::reads_coordinates);
        }
        Ok(state)
    }

    async fn encode(
        &mut self,
        state: S::State,
        query: &S::Query,
        url_length: usize,
        known: u64,
    ) -> ApiResult<Indexed> {
        let basis = self.indexes.basis(query, known);
        let is_small = self.indexes.last_size(query).is_some_and(|size| size <= INLINE_MAX);
        let result = if is_small && !S::is_costly(query) {
            S::answer(&state, query, basis)?
        } else {
            let query = query.clone();
            spawn_blocking(move || S::answer(&state, &query, basis)).await.map_err(server_error)??
        };

        self.indexes.set(query, url_length, result.clone());
        Ok(result)
    }

    /// Encodes the results that clients wait for, if they may have changed.
    async fn refresh(&mut self, core: &Arc<Core>) -> ApiResult<()> {
        let state = self.advance(core).await?;
        for query in self.indexes.awaited_and_outdated() {
            // The length of a URL counts only for an unknown query.
            self.encode(state.clone(), &query, 0, 0).await?;
            yield_now().await;
        }
        Ok(())
    }
}

/// Keeps the awaited results current. Ends with the node, or at a change for which no client waits.
async fn follow<S: Source>(shared: Arc<Mutex<Table<S>>>, core: Arc<Core>) {
    loop {
        let change = S::next_change(&core);
        let mut table = shared.lock().await;
        if !table.indexes.is_any_awaited() {
            table.has_follower = false;
            return;
        }

        let start = Instant::now();
        if table.refresh(&core).await.is_err() {
            // Each client then reads the error itself.
            table.indexes.wake_all();
        }
        drop(table);

        // During a stream of changes, this leaves half of the time to the node and the clients.
        sleep(start.elapsed()).await;
        if change.await.is_err() {
            return;
        }
    }
}

/// A query that waits. It counts against the limit and in the metrics until it is dropped.
pub(crate) struct OpenQuery<'a> {
    telemetry: &'a Telemetry,
    _wait: ActiveRequest,
}

impl<'a> OpenQuery<'a> {
    pub(crate) fn new(cx: &'a Context) -> ApiResult<Self> {
        let wait = cx.client.begin_wait().map_err(|LimitReached { limit, .. }| {
            let message = format!("{limit} blocking queries are open; try again later, or ask another agent");
            (StatusCode::TOO_MANY_REQUESTS, message)
        })?;

        let telemetry = cx.core().telemetry();
        telemetry.count(|agent| agent.consul_blocking_queries += 1);
        Ok(Self { telemetry, _wait: wait })
    }

    pub(crate) async fn wait(self, cx: &Context, change: impl Future, limit: Duration) -> ApiResult<()> {
        tokio::select! {
            biased;
            () = cx.core().node().closed() => return Err(server_error(Closed)),
            _ = change => self.telemetry.count(|agent| agent.consul_wakeups += 1),
            // The client has gone, or has only closed its sending side and still reads the answer.
            () = cx.client.input_ended() => {}
            () = sleep(limit) => {}
            // The client repeats its query, and the next agent takes it.
            () = cx.core().restarts().closing() => {}
        }
        Ok(())
    }
}

impl Drop for OpenQuery<'_> {
    fn drop(&mut self) {
        self.telemetry.count(|agent| agent.consul_blocking_queries -= 1);
    }
}

/// The index of the result that the client has, or 0.
fn known_index(cx: &Context) -> ApiResult<u64> {
    match cx.value("index") {
        // Spring sends -1 in its first request.
        None | Some("" | "-1") => Ok(0),
        Some(text) => {
            let remedy = "send the number from the header X-Consul-Index";
            text.parse().map_err(|_| invalid("index", text, remedy))
        }
    }
}

pub(crate) fn wait(cx: &Context) -> ApiResult<Duration> {
    let asked = match cx.value("wait") {
        None | Some("") => Duration::ZERO,
        Some(text) => {
            let remedy = "use a duration with a unit, such as 30s or 5m";
            let duration = text.parse::<GoDuration>().map_err(|_| invalid("wait", text, remedy))?;
            if duration.as_nanos() < 0 { Duration::ZERO } else { duration.to_std() }
        }
    };

    let wait = if asked.is_zero() { WAIT_DEFAULT } else { asked.min(WAIT_MAX) };
    let random = u32::from(RandomState::new().hash_one(()) as u16);
    Ok(wait + wait / JITTER_SHARE * random / u32::from(u16::MAX))
}

fn respond(result: Indexed, known: u64) -> Response {
    indexed(result.revision.header(known), result.answer)
}

/// The response with the headers that Consul's clients read.
pub(crate) fn indexed(index: u64, answer: Answer) -> Response {
    let mut response = answer.into_response();
    let headers = response.headers_mut();
    headers.insert(const { HeaderName::from_static("x-consul-index") }, index.into());
    headers.insert(
        const { HeaderName::from_static("x-consul-knownleader") },
        const { HeaderValue::from_static("true") },
    );
    headers.insert(
        const { HeaderName::from_static("x-consul-lastcontact") },
        const { HeaderValue::from_static("0") },
    );
    response
}
