//! What a handler knows about its request. As in Consul, unknown parameters are ignored.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serfdom_agent_core::core::Core;
use serfdom_agent_core::model::selection::Errors;
use serfdom_agent_core::operations::access::Access;
use serfdom_http::connection::Client;
use serfdom_http::routes::logged;
use serfdom_support::text::logged_name;

use crate::answer::Answer;
use crate::datacenter::Datacenter;
use crate::error::{ApiError, ApiResult, bad_request, server_error};
use crate::{AllResults, Api, datacenter};

/// The routes that take `peer`. As in Consul, an unknown peer has no instances.
const PEER_ROUTES: [&str; 4] =
    ["/v1/catalog/service/", "/v1/catalog/connect/", "/v1/health/service/", "/v1/health/connect/"];

/// The extractor for the client and the parameters of a request.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) api: Arc<Api>,
    pub(crate) client: Arc<Client>,
    parameters: Vec<(String, String)>,
    /// The length of the URL in bytes.
    pub(crate) url_length: usize,
    /// The key that replaces the one in the path, which has `//` or `.` as a segment.
    pub(crate) clean_key: Option<String>,
}

impl<S: Sync> FromRequestParts<S> for Context {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        parts.extensions.remove().ok_or_else(|| server_error("the request has no context"))
    }
}

impl Context {
    pub(crate) fn new(api: Arc<Api>, client: Arc<Client>, path: &str, query: &str) -> Self {
        // A '+' that stands for itself is escaped, so it survives this.
        let query_text = query.replace('+', " ");
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let pairs = query_text.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let parameters = pairs.map(|(name, value)| (decode(name), decode(value))).collect();
        Self { api, client, parameters, url_length: path.len() + query.len(), clean_key: None }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        self.client.shared_core()
    }

    pub(crate) fn access(&self) -> &Access {
        self.client.access()
    }

    /// The name of the agent's own datacenter.
    pub(crate) fn datacenter(&self) -> &str {
        self.api.datacenter.name()
    }

    /// The datacenter in the parameter `dc`, or else the agent's own.
    pub(crate) fn requested_datacenter(&self) -> Datacenter {
        let own = &self.api.datacenter;
        match self.value("dc") {
            None | Some("") => own.clone(),
            Some(name) => datacenter::by_name(own, name),
        }
    }

    /// The address of this API.
    pub(crate) fn listener(&self) -> SocketAddr {
        self.api.listener
    }

    pub(crate) fn results(&self) -> &AllResults {
        &self.api.results
    }

    /// Whether the client may read the output of checks.
    pub(crate) fn errors(&self) -> Errors {
        if self.client.is_read_only() { Errors::Omitted } else { Errors::Included }
    }

    /// All values of a parameter.
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter(move |(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// The first value of a parameter.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// A parameter that is on if it has no value.
    pub(crate) fn flag(&self, name: &str) -> ApiResult<bool> {
        match self.value(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(value) => parse_flag(value).ok_or_else(|| invalid(name, value, "use true or false")),
        }
    }

    /// Logs a warning about the request, unless an earlier request has caused the same text.
    pub(crate) fn warn(&self, path: &str, text: &str) {
        if self.api.remarks.is_new(text.to_owned()) {
            log::warn!(target: "agent.http", "{text}: client={} path={}", self.client.address(), logged(path));
        }
    }

    pub(crate) fn is_pretty(&self) -> bool {
        self.has("pretty")
    }

    pub(crate) fn json(&self, value: &impl Serialize) -> Response {
        Answer::json(value, self.is_pretty()).into_response()
    }

    /// Whether the request is for what another cluster exports.
    pub(crate) fn has_peer(&self) -> bool {
        self.values("peer").any(|name| !name.is_empty())
    }

    /// Refuses a request for another namespace, partition or peer. Ignoring that would select something else.
    pub(crate) fn check_scope(&self, path: &str, headers: &HeaderMap) -> ApiResult<()> {
        let remedy = "remove it: this agent has no namespaces, partitions or peers";
        let check = |name, value: &str| match value {
            "" | "default" => Ok(()),
            _ => Err(invalid(name, value, remedy)),
        };

        for name in ["ns", "partition"] {
            self.values(name).try_for_each(|value| check(name, value))?;
        }
        for (name, value) in headers {
            if matches!(name.as_str(), "x-consul-namespace" | "x-consul-partition") {
                check(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))?;
            }
        }

        if self.has_peer() && !PEER_ROUTES.iter().any(|route| path.starts_with(route)) {
            return Err(invalid("peer", self.value("peer").unwrap_or_default(), remedy));
        }
        Ok(())
    }

    /// Refuses a request for another datacenter, unless it only reads, and the datacenter is a site of the cluster.
    pub(crate) async fn check_datacenter(&self, operation: Operation) -> ApiResult<()> {
        let own = &self.api.datacenter;
        let Some(name) = self.values("dc").find(|name| !name.is_empty() && !own.is_named(name)) else {
            return Ok(());
        };
        let shown = logged_name(name.as_bytes());

        if own.site().is_none() {
            return Err(server_error(format!(
                "no path to datacenter '{shown}'; this agent serves only '{}', its setting 'consul_datacenter'",
                own.name()
            )));
        }

        match operation {
            Operation::Values => Err(server_error(format!(
                "datacenter '{shown}' has no values of its own, because values are common to all sites; remove 'dc'"
            ))),
            Operation::Write => Err(server_error(format!(
                "this agent cannot write to datacenter '{shown}'; remove 'dc', or send the request to an agent there"
            ))),
            Operation::Read => {
                let catalog = self.core().catalog().with_services().await;
                let catalog = catalog.map_err(server_error)?;
                if datacenter::by_name(own, name).exists(&catalog) {
                    return Ok(());
                }

                // The first words are Consul's.
                Err(server_error(format!(
                    "No path to datacenter '{shown}': no member is in that site; /v1/catalog/datacenters lists the sites"
                )))
            }
        }
    }
}

/// What a request does, as far as it matters for the parameter `dc`.
#[derive(Clone, Copy)]
pub(crate) enum Operation {
    /// It reads or writes shared values.
    Values,
    Read,
    Write,
}

impl Operation {
    pub(crate) fn of(method: &Method, path: &str) -> Self {
        if path == "/v1/kv" || path.starts_with("/v1/kv/") {
            Self::Values
        } else if method.is_safe() {
            Self::Read
        } else {
            Self::Write
        }
    }
}

/// A truth value in the spellings of Go.
pub(crate) fn parse_flag(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// The error for a wrong value of a parameter.
pub(crate) fn invalid(name: &str, value: &str, remedy: &str) -> ApiError {
    bad_request(format!("'{name}' is '{}'; {remedy}", logged_name(value.as_bytes())))
}
