//! The least that each route needs from a token, so that a hopeless request is refused before its body is read.

use axum::extract::{MatchedPath, Request};
use axum::http::Method;
use axum::middleware::Next;
use serfdom_config::tokens::Need;
use serfdom_config::tokens::Need::{AnyPattern, AnyToken, RpcAuth};
use serfdom_config::tokens::Right::{Event, Query, ReadValue, Service, Value};

use crate::connection::Context;
use crate::error::{ApiResult, forbidden};

/// The methods of a route, its path, and its need. With [`AnyPattern`], the operation also checks the name in the request.
pub type Rule = (&'static str, &'static str, Need<'static>);

/// In place of the methods of a [`Rule`].
pub const ALL_METHODS: &str = "*";

const RULES: &[Rule] = &[
    ("GET", "/metrics", AnyToken),
    ("GET", "/v1/coordinates", AnyToken),
    ("GET", "/v1/history", AnyToken),
    ("GET", "/v1/info", AnyToken),
    ("GET", "/v1/local/tags", AnyToken),
    ("GET", "/v1/members", AnyToken),
    ("GET", "/v1/problems", AnyToken),
    ("GET", "/v1/rtt", AnyToken),
    ("GET", "/v1/sd/prometheus", AnyToken),
    ("GET", "/v1/sd/traefik", AnyToken),
    ("GET", "/v1/service-changes", AnyToken),
    ("GET", "/v1/services", AnyToken),
    ("GET", "/v1/services/{name}", AnyToken),
    ("GET", "/v1/stats", AnyToken),
    ("GET", "/v1/summary", AnyToken),
    // It only returns an error.
    (ALL_METHODS, "/v1/kv/", AnyToken),
    ("PUT DELETE", "/v1/local/services/{id}", AnyPattern(Service)),
    ("PUT DELETE", "/v1/local/services/{id}/drain", AnyPattern(Service)),
    ("PUT", "/v1/local/services/{id}/fail", AnyPattern(Service)),
    ("PUT", "/v1/local/services/{id}/pass", AnyPattern(Service)),
    ("PUT DELETE", "/v1/members/{name}/drain", AnyPattern(Service)),
    ("PUT DELETE", "/v1/members/{name}/weight", AnyPattern(Service)),
    ("POST", "/v1/event", AnyPattern(Event)),
    ("POST", "/v1/events", AnyPattern(Event)),
    ("POST", "/v1/queries", AnyPattern(Query)),
    ("POST", "/v1/query", AnyPattern(Query)),
    ("GET", "/v1/kv", AnyPattern(ReadValue)),
    ("GET", "/v1/kv-changes", AnyPattern(ReadValue)),
    ("GET", "/v1/kv-history", AnyPattern(ReadValue)),
    ("GET", "/v1/kv/{*key}", AnyPattern(ReadValue)),
    ("PUT DELETE", "/v1/kv/{*key}", AnyPattern(Value)),
    ("POST", "/v1/kv-revert", AnyPattern(Value)),
    ("DELETE", "/v1/members/{name}", RpcAuth),
    ("GET", "/v1/events", RpcAuth),
    ("GET", "/v1/render/{name}", RpcAuth),
    ("PUT DELETE", "/v1/local/drain", RpcAuth),
    ("PATCH", "/v1/local/tags", RpcAuth),
];

/// Refuses a request whose token lacks the right for its route. A route without a rule needs `rpc_auth`.
pub async fn check(cx: Context, route: MatchedPath, request: Request, next: Next) -> ApiResult {
    let need = need_of(RULES, request.method(), route.as_str()).unwrap_or(RpcAuth);
    cx.access().require(need).map_err(forbidden)?;

    Ok(next.run(request).await)
}

pub fn need_of(rules: &[Rule], method: &Method, route: &str) -> Option<Need<'static>> {
    let method = if *method == Method::HEAD { "GET" } else { method.as_str() };
    let has_method = |methods: &str| methods == ALL_METHODS || methods.split(' ').any(|name| name == method);

    let (_, _, need) = rules.iter().find(|(methods, path, _)| *path == route && has_method(methods))?;
    Some(*need)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openapi_tests::operations;

    #[test]
    fn every_route_has_a_rule() {
        for (method, route) in operations() {
            let needs_no_token = route == "/healthz" || route == "/readyz";
            assert_eq!(need_of(RULES, &method, &route).is_none(), needs_no_token, "{method} {route}");
        }
    }
}
