//! Sends and receives user events and queries.

use serfdom::{Events, Name, Query, QueryEvent, QueryResponses};
use serfdom_client::operations;
use serfdom_client::remote::queries::CheckMessage;
use serfdom_config::tokens::{Need, Right};
use serfdom_support::text::lossy;

use super::entrance::{Caller, Execute};
use super::error::{Failure, Outcome};
use crate::core::queries::ClientQuery;
use crate::operations::access::Access;

operations! {
    pub FireEvent(NewEvent) -> ();
    pub SendQuery(Query) -> QueryResponses;
    pub SubscribeToEvents(()) -> Events;
    /// The query is `None` if the client has named an unknown one.
    pub RespondToQuery((Option<QueryEvent>, Vec<u8>)) -> ();
}

pub struct NewEvent {
    pub name: Name,
    pub payload: Vec<u8>,
    pub coalesce: bool,
}

impl Execute for FireEvent {
    fn authorize(access: &Access, event: &Self::Request) -> Outcome<()> {
        Ok(access.require_write("event", Need::Name(Right::Event, &lossy(event.name.as_bytes())))?)
    }

    async fn execute(caller: Caller, event: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.user_event(event.name, event.payload, event.coalesce, caller.token()).await?)
    }
}

impl Execute for SendQuery {
    fn authorize(access: &Access, query: &Self::Request) -> Outcome<()> {
        Ok(access.require_write("query", Need::Name(Right::Query, &lossy(query.name.as_bytes())))?)
    }

    async fn execute(caller: Caller, query: Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.query(ClientQuery::new(query)?, caller.token()).await?)
    }
}

impl Execute for CheckMessage {
    fn authorize(access: &Access, message: &Self::Request) -> Outcome<()> {
        Ok(access
            .require(Need::Name(if message.is_query { Right::Query } else { Right::Event }, &message.name))?)
    }

    async fn execute(caller: Caller, message: Self::Request) -> Outcome<Self::Response> {
        let mut query = Query::new(message.name.as_str())
            .with_timeout(message.timeout)
            .to_nodes(message.nodes.iter().map(String::as_bytes));
        (query.payload, query.tags) = (vec![0; message.payload_bytes.into()], message.tags);

        let checked = if message.is_query {
            ClientQuery::new(query.clone())?;
            caller.core.node().inspect(|node, _| node.check_query(&query))
        } else {
            caller.core.node().inspect(|node, _| node.check_event(&query.name, &query.payload))
        };
        Ok(checked.map_err(serfdom::Error::Failed)?)
    }
}

/// No token may subscribe, because the stream has the payloads of all events and queries.
impl Execute for SubscribeToEvents {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Guest)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.subscribe())
    }
}

impl Execute for RespondToQuery {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::Guest)?)
    }

    async fn execute(_: Caller, (query, payload): Self::Request) -> Outcome<Self::Response> {
        query.ok_or(Failure::UnknownQuery)?.respond(payload).await.map_err(Failure::NotResponded)
    }
}
