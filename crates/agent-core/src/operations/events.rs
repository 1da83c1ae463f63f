//! Sends and receives user events and queries.

use serfdom::{Events, Name, Query, QueryEvent, QueryResponses};
use serfdom_client::operations;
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

/// No token may subscribe, because the stream has the payloads of all events and queries.
impl Execute for SubscribeToEvents {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.subscribe())
    }
}

impl Execute for RespondToQuery {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::RpcAuth)?)
    }

    async fn execute(_: Caller, (query, payload): Self::Request) -> Outcome<Self::Response> {
        query.ok_or(Failure::UnknownQuery)?.respond(payload).await.map_err(Failure::NotResponded)
    }
}
