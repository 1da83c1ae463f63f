//! What a handler knows about its request. As in Consul, unknown parameters are ignored.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use serde::Serialize;

use super::error::{ApiError, ApiResult, bad_request, server_error};
use super::index::Answer;
use super::{AllResults, Api};
use crate::api::http::connection::Client;
use crate::core::Core;
use crate::model::selection::Errors;
use crate::support::text::logged_name;

/// The extractor for the client and the parameters of a request.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) api: Arc<Api>,
    pub(super) client: Arc<Client>,
    parameters: Arc<[(String, String)]>,
    /// The length of the URL in bytes.
    pub(super) url_length: usize,
}

impl<S: Sync> FromRequestParts<S> for Context {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        parts.extensions.get().cloned().ok_or_else(|| server_error("the request has no context"))
    }
}

impl Context {
    pub(super) fn new(api: Arc<Api>, client: Arc<Client>, path: &str, query: &str) -> Self {
        let decode =
            |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let parameters = pairs.map(|(name, value)| (decode(name), decode(value))).collect();
        Self { api, client, parameters, url_length: path.len() + query.len() }
    }

    pub(super) fn core(&self) -> &Arc<Core> {
        self.client.shared_core()
    }

    pub(super) fn datacenter(&self) -> &str {
        &self.api.datacenter
    }

    /// The address of this API.
    pub(super) fn listener(&self) -> SocketAddr {
        self.api.listener
    }

    pub(super) fn results(&self) -> &AllResults {
        &self.api.results
    }

    /// Whether the client may read the output of checks.
    pub(super) fn errors(&self) -> Errors {
        if self.client.is_read_only() { Errors::Omitted } else { Errors::Included }
    }

    /// All values of a parameter.
    pub(super) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter(move |(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// The first value of a parameter.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// A parameter that is on if it has no value.
    pub(super) fn flag(&self, name: &str) -> ApiResult<bool> {
        match self.value(name) {
            Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true),
            None | Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false),
            Some(value) => Err(invalid(name, value, "use true or false")),
        }
    }

    pub(super) fn is_pretty(&self) -> bool {
        self.has("pretty")
    }

    pub(super) fn json(&self, value: &impl Serialize) -> Response {
        Answer::json(value, self.is_pretty()).into_response()
    }

    /// Refuses the parameters that would select something else if they were ignored.
    pub(super) fn check_parameters(&self) -> ApiResult<()> {
        let given = |name| self.values(name).find(|value| !value.is_empty());

        if given("filter").is_some() {
            return Err(bad_request(
                "this agent does not evaluate 'filter'; remove it, and select with 'tag', 'node-meta' or 'passing'",
            ));
        }
        for name in ["ns", "partition", "peer"] {
            if let Some(value) = given(name) {
                return Err(invalid(
                    name,
                    value,
                    "remove it: this agent has no namespaces, partitions or peers",
                ));
            }
        }
        if self.has("stale") && self.has("consistent") {
            return Err(bad_request("'stale' and 'consistent' exclude each other; remove one"));
        }

        let own = self.datacenter();
        match self.values("dc").find(|name| !name.is_empty() && !name.eq_ignore_ascii_case(own)) {
            Some(other) => Err(server_error(format!(
                "no path to datacenter '{}'; this agent serves only '{own}', its setting 'consul_datacenter'",
                logged_name(other.as_bytes())
            ))),
            None => Ok(()),
        }
    }
}

/// The error for a wrong value of a parameter.
pub(super) fn invalid(name: &str, value: &str, remedy: &str) -> ApiError {
    bad_request(format!("'{name}' is '{}'; {remedy}", logged_name(value.as_bytes())))
}
