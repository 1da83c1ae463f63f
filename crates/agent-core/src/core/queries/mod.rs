//! The queries that clients send.

pub mod majority;
pub mod results;

use serfdom::proto::serf::INTERNAL_PREFIX;
use serfdom::{Query, QueryResponses, Serf};
use serfdom_discovery::history::action::Action;
use serfdom_support::text::{list, logged_name, logged_payload};

/// The only internal query that clients may send. Nodes acknowledge it, and report no event.
pub(crate) const PING: &[u8] = b"_serf_ping";

/// A query that a client may send.
#[derive(Debug)]
pub(crate) struct ClientQuery(Query);

/// A client has tried to send an internal query, such as one that changes keys.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("Queries cannot contain the '_serf_' prefix")]
pub struct InternalQuery;

impl ClientQuery {
    /// A filter that this agent cannot evaluate is accepted: HashiCorp's agents may answer it. The node logs it.
    pub(crate) fn new(query: Query) -> Result<Self, InternalQuery> {
        let name = query.name.as_bytes();
        let is_ping = name == PING && query.payload.is_empty();
        if name.starts_with(INTERNAL_PREFIX.as_ref()) && !is_ping {
            return Err(InternalQuery);
        }
        Ok(Self(query))
    }

    /// The query for the history. `None` for a ping, which changes nothing.
    pub(super) fn action(&self, token: Option<&str>) -> Option<Action> {
        let Query { name, payload, nodes, tags, .. } = &self.0;
        let filters = tags.iter().map(|(key, pattern)| format!("{key}={pattern}"));

        (name.as_bytes() != PING).then(|| Action {
            token: token.map(str::to_owned),
            targets: nodes.iter().map(ToString::to_string).collect(),
            text: if tags.is_empty() { String::new() } else { list(filters) },
            ..Action::of_message(name, payload)
        })
    }

    pub(super) async fn send(self, serf: &Serf) -> Result<QueryResponses, serfdom::Error> {
        let Self(query) = self;
        let name = logged_name(query.name.as_bytes());
        let payload = logged_payload(&query.payload);
        log::debug!(target: "agent", "Requesting query send: {name}. Payload: {payload}");

        let sent = serf.query(query).await;
        sent.inspect_err(|error| log::warn!(target: "agent", "failed to start user query: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ping_without_payload_is_the_only_internal_query_clients_may_send() {
        let check =
            |name: &str, payload: &str| ClientQuery::new(Query::new(name).with_payload(payload)).map(drop);

        assert_eq!(check("_serf_ping", ""), Ok(()));
        assert_eq!(check("serf_ping", "x"), Ok(()));
        for (name, payload) in
            [("_serf_ping", "x"), ("_serf_", ""), ("_serf_ping2", ""), ("_serf_conflict", "")]
        {
            assert_eq!(check(name, payload), Err(InternalQuery), "{name}");
        }
    }
}
