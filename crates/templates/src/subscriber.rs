//! How `serf render` asks its agent for just what a template uses, and waits until that changes.

use std::sync::Arc;
use std::time::Duration;

use serfdom_client::remote::wire::name;
use serfdom_client::remote::{CallError, call, values};
use serfdom_client::{Client, TIMEOUT};
use serfdom_support::text::printable;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use crate::query::{Answer, AskError, Head, Needs, Query, Question, Row};
use crate::view::Catalog;
use crate::{Snapshot, Template};

/// The client's side of a subscription. A connection has only one.
#[derive(derive_more::Debug)]
#[debug("Subscriber")]
pub struct Subscriber {
    client: Client,
    needs: Needs,
}

impl Subscriber {
    /// Sends nothing until [`Self::begin`].
    #[must_use]
    pub fn new(client: Client, template: &Template) -> Self {
        Self { client, needs: Needs { may_use_values: template.may_use_values() } }
    }

    /// Begins a rendering. Returns a catalog with only the local member, the number of all members, and a snapshot that
    /// asks the agent.
    ///
    /// # Errors
    ///
    /// The agent has no subscriptions or is leaving, or the connection has failed.
    pub async fn begin(&self) -> Result<(Catalog, usize, Snapshot), CallError> {
        let head: Head = call(&self.client, name::TEMPLATES_BEGIN, &self.needs).await?;
        let members = head.members;

        // Templates render on a thread that may block. A task ends with the runtime, and so frees that thread.
        let (client, runtime) = (self.client.clone(), Handle::current());
        let ask = move |question| {
            let task = runtime.spawn(ask(client.clone(), question));
            runtime.block_on(task).unwrap_or_else(|error| Err(error.to_string().into()))
        };
        let (catalog, snapshot) = Snapshot::of_agent(head, Arc::new(ask));
        Ok((catalog, members, snapshot))
    }

    /// See [`Cluster::note_command`](crate::Cluster::note_command). An older agent lacks the call, and has no suspicions
    /// either.
    #[doc(hidden)]
    pub async fn note_command(&self) {
        let _: Result<(), _> = call(&self.client, name::TEMPLATES_COMMAND, &()).await;
    }

    /// Waits until something that a rendering has used may have changed. Returns the agent's
    /// [changes of reachability](crate::Cluster::reachability_changes).
    ///
    /// # Errors
    ///
    /// The connection has failed.
    pub async fn changed(&self) -> Result<u64, CallError> {
        call(&self.client, name::TEMPLATES_WAIT, &()).await
    }
}

/// Returns when the agent has not answered a request within [`TIMEOUT`]. It sends one after each pause.
pub async fn silence(client: &Client, pause: Duration) {
    sleep(pause).await;
    while timeout(TIMEOUT, client.stats()).await.is_ok() {
        sleep(pause).await;
    }
}

/// A long list takes many responses, so only a silent agent ends the wait.
async fn ask(client: Client, question: Question) -> Result<Answer, AskError> {
    tokio::select! {
        answer = exchange(&client, &question) => answer.map_err(|error| printable(&error.to_string()))?,
        () = silence(&client, TIMEOUT / 10) => Err(format!("the agent has not responded in {TIMEOUT:?}").into()),
    }
}

async fn exchange(client: &Client, question: &Question) -> Result<Result<Answer, AskError>, CallError> {
    let mut answer: Result<Answer, AskError> = call(client, name::TEMPLATES_ASK, question).await?;
    if let (Ok(answer), Question::Rows { query: Query::Values { prefix }, .. }) = (&mut answer, question) {
        for value in values::list(client, prefix).await? {
            answer.rows.push(Row::Value(value.key, str::from_utf8(&value.bytes).ok().map(Arc::from)));
        }
    }
    Ok(answer)
}
