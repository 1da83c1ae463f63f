//! The cluster of an agent, as a template sees it. It subscribes to what the template uses, and polls only older agents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serfdom_agent::catalog::{Catalog, Outages, RoundTrips};
use serfdom_agent::remote::StateReader;
use serfdom_agent::templates::{Cluster, SharedState, Snapshot, Template};
use serfdom_client::{Client, TIMEOUT};
use serfdom_templates::subscriber::{Subscriber, silence};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::catalog::request_catalog;
use crate::command::{Failure, Result, failed};
use crate::connect::{node_name, reconnect};
use crate::flags::Flags;
use crate::output::log_error;

/// Minimum time between two requests to an agent without subscriptions. The event stream is no alternative: agents delay
/// member events by up to 3 s, and omit a change that is undone in that time.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a request is this many times its duration, so that a large cluster does not keep the agent busy.
const POLL_FACTOR: u32 = 20;

const STATE_ERROR: &str = "Error retrieving services and values";
/// Time between two requests that test whether the agent still responds.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct RemoteAgent(watch::Sender<Latest>);

/// The connection to an agent, and its latest data.
#[derive(Clone)]
struct Latest {
    connection: Arc<Connection>,
    /// Whether the connection was made for an earlier template, or has failed.
    is_lost: bool,
    data: Data,
    reachability_changes: u64,
}

struct Connection {
    client: Client,
    subscriber: Subscriber,
    state: StateReader,
}

#[derive(Clone)]
struct Data {
    /// With a subscription, it has only the local member.
    catalog: Arc<Catalog>,
    members: usize,
    source: Source,
}

#[derive(Clone)]
enum Source {
    Subscription(Snapshot),
    Copy(Outages, Arc<SharedState>),
}

impl Connection {
    async fn open(client: Client, template: &Template) -> Result<(Arc<Self>, Data)> {
        let subscriber = Subscriber::new(client.clone(), template);
        let connection = Self { subscriber, state: StateReader::new(client.clone()), client };
        let data = match connection.begin().await? {
            Some(data) => data,
            None => connection.copy(template).await?,
        };
        Ok((Arc::new(connection), data))
    }

    /// `None` if the agent has no subscriptions.
    async fn begin(&self) -> Result<Option<Data>> {
        let begun = timeout(TIMEOUT, self.subscriber.begin()).await;
        match begun.map_err(|_| format!("Error retrieving members: no response in {TIMEOUT:?}"))? {
            Ok((catalog, members, snapshot)) => {
                Ok(Some(Data { catalog: Arc::new(catalog), members, source: Source::Subscription(snapshot) }))
            }
            Err(error) if error.is_too_old() => Ok(None),
            Err(error) => Err(failed("Error retrieving members")(error)),
        }
    }

    /// Requests all that the template may use.
    async fn copy(&self, template: &Template) -> Result<Data> {
        let request = async {
            let local = node_name(&self.client).await?.to_string();
            request_catalog(&self.client, local).await
        };
        let members = timeout(TIMEOUT, request).await;
        let (catalog, outages) =
            members.map_err(|_| format!("Error retrieving members: no response in {TIMEOUT:?}"))??;

        // The values can take many responses, so only a silent agent ends the wait.
        let state = tokio::select! {
            state = self.state.read(template) => state.map_err(failed(STATE_ERROR))?,
            () = silence(&self.client, PROBE_INTERVAL) => return Err(format!("{STATE_ERROR}: no response in {TIMEOUT:?}").into()),
        };
        Ok(Data {
            members: catalog.entries.len(),
            catalog: Arc::new(catalog),
            source: Source::Copy(outages, Arc::new(state)),
        })
    }
}

impl Latest {
    /// Returns whether the data may differ from the last.
    fn set(&mut self, mut data: Data) -> bool {
        // An agent that leaves must not remove its node from the file.
        if data.catalog.local_entry().is_some_and(|local| local.status() != serfdom::Status::Alive) {
            return false;
        }

        // An agent without seeds lists only itself after a restart, until a peer has joined it again.
        let has_reconnected = std::mem::take(&mut self.is_lost);
        let expects_others = self.data.catalog.awaits_join || has_reconnected && self.data.members > 1;
        if expects_others && data.members <= 1 {
            Arc::make_mut(&mut data.catalog).awaits_join = true;
        }

        let old = std::mem::replace(&mut self.data, data);
        let (Source::Copy(old_outages, old_state), Source::Copy(outages, state)) =
            (&old.source, &self.data.source)
        else {
            return true;
        };
        self.reachability_changes += u64::from(!outages.names().eq(old_outages.names()));
        (&old.catalog, old_outages, old_state) != (&self.data.catalog, outages, state)
    }
}

impl RemoteAgent {
    pub(super) async fn new(client: Client, template: &Template) -> Result<Self> {
        let (connection, data) = Connection::open(client, template).await?;
        Ok(Self(watch::Sender::new(Latest { connection, is_lost: false, data, reachability_changes: 0 })))
    }

    pub(super) fn client(&self) -> Client {
        self.0.borrow().connection.client.clone()
    }

    /// Reports each change that may concern the template. Reconnects after an error.
    pub(super) async fn watch(&self, flags: &Flags, template: &Template, changed: watch::Sender<()>) {
        loop {
            let Latest { connection, is_lost, data, .. } = self.0.borrow().clone();
            match data.source {
                _ if is_lost => {}
                Source::Subscription(_) => tokio::select! {
                    () = self.follow(&connection, &changed) => {}
                    () = silence(&connection.client, TIMEOUT) => {}
                },
                Source::Copy(..) => self.poll(&connection, template, &changed).await,
            }

            self.recover(flags, template).await;
            changed.send_replace(());
        }
    }

    async fn follow(&self, connection: &Connection, changed: &watch::Sender<()>) {
        let mut known = None;
        while let Ok(count) = connection.subscriber.changed().await {
            let is_new = known.replace(count).is_some_and(|known| known != count);
            self.0.send_modify(|latest| latest.reachability_changes += u64::from(is_new));
            changed.send_replace(());
        }
    }

    async fn poll(&self, connection: &Connection, template: &Template, changed: &watch::Sender<()>) {
        let mut pause = POLL_INTERVAL;
        loop {
            sleep(pause).await;
            let start = Instant::now();
            let Ok(data) = connection.copy(template).await else { return };
            pause = (start.elapsed() * POLL_FACTOR).clamp(POLL_INTERVAL, TIMEOUT);

            if self.0.send_if_modified(|latest| latest.set(data)) {
                changed.send_replace(());
            }
        }
    }

    async fn recover(&self, flags: &Flags, template: &Template) {
        let mut reported = String::new();
        loop {
            sleep(POLL_INTERVAL).await;
            match self.reconnect(flags, template).await {
                Ok(()) => return log_error("connected to the agent again"),
                Err(Failure::Message(error)) if error != reported => {
                    log_error(&format!("keeping the file until the agent returns: {error}"));
                    reported = error;
                }
                Err(_) => {}
            }
        }
    }

    pub(super) async fn reconnect(&self, flags: &Flags, template: &Template) -> Result {
        self.0.send_modify(|latest| latest.is_lost = true);
        let (connection, data) = Connection::open(reconnect(flags).await?, template).await?;
        self.0.send_modify(|latest| {
            latest.connection = connection;
            latest.set(data);
        });
        if self.0.borrow().is_lost { Err("the agent is shutting down".into()) } else { Ok(()) }
    }
}

impl Cluster for RemoteAgent {
    fn catalog(&self) -> Arc<Catalog> {
        self.0.borrow().data.catalog.clone()
    }

    fn snapshot(&self) -> Snapshot {
        let Data { catalog, source, .. } = self.0.borrow().data.clone();
        match source {
            Source::Subscription(snapshot) => snapshot,
            Source::Copy(outages, state) => Snapshot::with_state(&catalog, &outages, state),
        }
    }

    async fn settled(&self) {
        let Latest { connection, data: Data { source: Source::Subscription(_), .. }, .. } =
            self.0.borrow().clone()
        else {
            return;
        };
        let begun = connection.begin().await;

        self.0.send_modify(|latest| {
            // A new connection has just begun a rendering of its own.
            if !Arc::ptr_eq(&latest.connection, &connection) {
                return;
            }
            let is_current = !latest.is_lost && begun.ok().flatten().is_some_and(|data| latest.set(data));

            // A failed update is repeated, and one with old data would not be.
            if !is_current && let Source::Subscription(snapshot) = &mut latest.data.source {
                snapshot.invalidate("the agent is shutting down or does not respond".into());
            }
        });
    }

    async fn note_command(&self) {
        let connection = self.0.borrow().connection.clone();
        connection.subscriber.note_command().await;
    }

    fn reachability_changes(&self) -> u64 {
        self.0.borrow().reachability_changes
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        let (client, catalog) = (self.client(), self.catalog());
        let members = timeout(TIMEOUT, client.members()).await.map_err(|it| it.to_string())?;

        let mut coordinates = BTreeMap::new();
        for name in members.map_err(|error| error.to_string())?.iter().map(|member| member.name.to_string()) {
            let found =
                timeout(TIMEOUT, client.coordinate(name.clone())).await.map_err(|it| it.to_string())?;
            coordinates.extend(found.map_err(|error| error.to_string())?.map(|found| (name, found)));
        }
        let local = coordinates.get(&catalog.local);
        Ok(coordinates
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), local?.distance_to(it)?)))
            .collect())
    }
}
