//! Copies all services and shared values. `serf render` does that only for an agent without subscriptions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serfdom::StateError;
use serfdom_client::remote::values::Change;
use serfdom_client::remote::{CallError, if_supported, send, values};
use serfdom_client::{Client, operations};
use serfdom_discovery::locality::Locality;
use serfdom_discovery::service::announcement::Announcement;
use serfdom_support::confirmation::UNCONFIRMED_KEY;
use serfdom_support::text::printable;
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::query::AskError;
use crate::{SharedState, Template, Texts};

/// Time between two requests while the values of the agent are not confirmed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

operations! {
    pub ListAnnouncements(()) -> Result<BTreeMap<String, Announcement>, AskError> = SNAPSHOT_SERVICES;
    pub GetLocality(()) -> Arc<Locality> = SNAPSHOT_LOCALITY;
}

/// Reads the services and the shared values of an agent, for [`Snapshot::with_state`](crate::Snapshot).
#[derive(derive_more::Debug)]
#[debug("StateReader")]
pub struct StateReader {
    client: Client,
    values: OnceCell<ValueCopy>,
}

/// All shared values. They are transferred once, and a watch keeps them up to date.
struct ValueCopy {
    latest: watch::Receiver<Result<Arc<Texts>, AskError>>,
    _task: JoinSet<()>,
}

impl StateReader {
    /// Sends nothing until [`Self::read`].
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self { client, values: OnceCell::new() }
    }

    /// The services and the shared values, as far as this template may use them. With an agent that has none, the
    /// template fails where it uses them.
    ///
    /// # Errors
    ///
    /// The connection has failed, or a response is malformed.
    pub async fn read(&self, template: &Template) -> Result<SharedState, CallError> {
        let mut state = SharedState {
            announcements: Err(AskError::Unrequested),
            values: Err(AskError::Unrequested),
            is_possibly_stale: false,
            locality: Arc::default(),
        };

        if template.may_use_services() {
            state.announcements = or_unsupported(send::<ListAnnouncements>(&self.client, &()).await)?;
        }
        if template.may_use_locality() {
            state.locality = locality(&self.client).await?;
        }
        if template.may_use_values() {
            let copy = self.values.get_or_try_init(|| ValueCopy::start(&self.client)).await;
            state.values = or_unsupported(copy.map(|copy| copy.latest.borrow().clone()))?;
        }
        if template.uses_only_values() && state.values.is_ok() {
            let status = values::status(&self.client).await.ok().flatten();
            state.is_possibly_stale = status.is_some_and(|status| status.possibly_stale);
        }
        Ok(state)
    }
}

impl ValueCopy {
    async fn start(client: &Client) -> Result<Self, CallError> {
        let mut values = values::watch(client, "").await?;
        // A watch also returns the values of an old data directory.
        let mut wait = unconfirmed(client).await?;

        let reason = wait.clone().unwrap_or(AskError::Values(StateError::NotCaughtUp));
        let (sender, latest) = watch::channel(Err(reason));
        if wait.is_none() && values.was_caught_up() {
            let changes = values.changed().await?;
            sender.send_modify(|texts| apply(texts, changes));
        }

        // A lost connection also fails the next request for the members.
        let mut task = JoinSet::new();
        let client = client.clone();
        task.spawn(async move {
            while let Some(reason) = wait {
                sender.send_modify(|texts| *texts = Err(reason));
                sleep(POLL_INTERVAL).await;
                wait = match unconfirmed(&client).await {
                    Ok(wait) => wait,
                    Err(error) => return sender.send_modify(|texts| *texts = Err(error.to_string().into())),
                };
            }

            loop {
                match values.changed().await {
                    Ok(changes) => sender.send_modify(|texts| apply(texts, changes)),
                    Err(error) => return sender.send_modify(|texts| *texts = Err(error.to_string().into())),
                }
            }
        });
        Ok(Self { latest, _task: task })
    }
}

/// Where the agent is. One that lacks the call has no site.
async fn locality(client: &Client) -> Result<Arc<Locality>, CallError> {
    Ok(if_supported(send::<GetLocality>(client, &()).await)?.unwrap_or_default())
}

/// What the agent waits for. `None` if it serves its values, or it is of a version that does not report that.
async fn unconfirmed(client: &Client) -> Result<Option<AskError>, CallError> {
    let stats = client.stats().await?;
    let reason = stats.get("serf").and_then(|section| section.get(UNCONFIRMED_KEY));
    Ok(reason.map(|reason| AskError::Unavailable(printable(&reason.to_string()))))
}

fn apply(copy: &mut Result<Arc<Texts>, AskError>, changes: Vec<Change>) {
    let mut texts = copy.as_deref().map_or_else(|_| BTreeMap::new(), Texts::clone);
    for change in changes {
        match change.value() {
            Some(value) => texts.insert(value.key.clone(), str::from_utf8(&value.bytes).ok().map(Arc::from)),
            None => texts.remove(change.key()),
        };
    }
    *copy = Ok(Arc::new(texts));
}

/// An agent without calls is an error of the template, not of the connection.
fn or_unsupported<T>(
    result: Result<Result<T, AskError>, CallError>,
) -> Result<Result<T, AskError>, CallError> {
    match result {
        Err(error @ CallError::Unsupported) => Ok(Err(error.to_string().into())),
        result => result,
    }
}
