//! The names of the tokens that change the services of this node. An entry follows from the announcement of a change,
//! which has no such name.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serfdom::Name;
use serfdom_discovery::history::entry::{Change, Entry};

/// A request that has caused no entry within this time has failed, or has changed nothing.
const REQUEST_LIFETIME: Duration = Duration::from_secs(10);
/// Maximum number of requests that wait for their entries. The entries of further ones have no token.
const REQUESTS_MAX: usize = 1024;

/// What a client does to a service. It is displayed as its word in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(crate) enum ServiceAction {
    #[display("register")]
    Register,
    #[display("deregister")]
    Deregister,
    #[display("drain")]
    Drain,
    #[display("undrain")]
    Undrain,
}

struct Request {
    token: String,
    time: Instant,
}

/// The requests of tokens that have no entry yet, by the ID of the service and the action.
#[derive(Default)]
pub(super) struct TokenRequests(BTreeMap<(Name, ServiceAction), Request>);

impl TokenRequests {
    /// A request without a token replaces an earlier one too.
    pub(super) fn add(&mut self, id: &str, action: ServiceAction, token: Option<String>) {
        let key = (Name::from(id), action);
        self.0.retain(|other, request| *other != key && request.time.elapsed() < REQUEST_LIFETIME);

        if let Some(token) = token
            && self.0.len() < REQUESTS_MAX
        {
            self.0.insert(key, Request { token, time: Instant::now() });
        }
    }

    /// Takes the name of the token that has caused an entry of this node.
    pub(super) fn take(&mut self, entry: &Entry) -> Option<String> {
        let action = match entry.change {
            Change::ServiceRegistered => ServiceAction::Register,
            Change::ServiceDeregistered => ServiceAction::Deregister,
            Change::ServiceDrained => ServiceAction::Drain,
            Change::ServiceUndrained => ServiceAction::Undrain,
            _ => return None,
        };

        let request = self.0.remove(&(entry.subject.service_id.clone()?, action))?;
        (request.time.elapsed() < REQUEST_LIFETIME).then_some(request.token)
    }
}
