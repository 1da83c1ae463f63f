//! The least that each route needs from a token, so that a hopeless request is refused before its body is read.

use axum::http::Method;
use serfdom_config::tokens::Need;
use serfdom_config::tokens::Need::{AnyPattern, AnyToken, RpcAuth};
use serfdom_config::tokens::Right::{ReadValue, Service, Value};

use crate::error::{ApiResult, forbidden};
use crate::request::Context;

/// The methods of a route, its path, and its need. The operation checks any right that depends on a name in the request.
type Rule = (&'static str, &'static str, Need<'static>);

/// In place of the methods of a [`Rule`].
const ALL_METHODS: &str = "*";

const RULES: &[Rule] = &[
    ("GET", "/", AnyToken),
    ("GET", "/v1/agent/checks", AnyToken),
    ("GET", "/v1/agent/health/service/id/{*id}", AnyToken),
    ("GET", "/v1/agent/health/service/name/{*name}", AnyToken),
    ("GET", "/v1/agent/host", AnyToken),
    ("GET", "/v1/agent/members", AnyToken),
    ("GET", "/v1/agent/self", AnyToken),
    ("GET", "/v1/agent/service/{*id}", AnyToken),
    ("GET", "/v1/agent/services", AnyToken),
    ("GET", "/v1/catalog/connect/{*name}", AnyToken),
    ("GET", "/v1/catalog/datacenters", AnyToken),
    ("GET", "/v1/catalog/gateway-services/{*name}", AnyToken),
    ("GET", "/v1/catalog/node-services/{*name}", AnyToken),
    ("GET", "/v1/catalog/node/", AnyToken),
    ("GET", "/v1/catalog/node/{*name}", AnyToken),
    ("GET", "/v1/catalog/nodes", AnyToken),
    ("GET", "/v1/catalog/service/", AnyToken),
    ("GET", "/v1/catalog/service/{*name}", AnyToken),
    ("GET", "/v1/catalog/services", AnyToken),
    ("GET", "/v1/coordinate/datacenters", AnyToken),
    ("GET", "/v1/coordinate/node/{*name}", AnyToken),
    ("GET", "/v1/coordinate/nodes", AnyToken),
    ("GET", "/v1/health/checks/", AnyToken),
    ("GET", "/v1/health/checks/{*name}", AnyToken),
    ("GET", "/v1/health/connect/{*name}", AnyToken),
    ("GET", "/v1/health/ingress/{*name}", AnyToken),
    ("GET", "/v1/health/node/", AnyToken),
    ("GET", "/v1/health/node/{*name}", AnyToken),
    ("GET", "/v1/health/service/", AnyToken),
    ("GET", "/v1/health/service/{*name}", AnyToken),
    ("GET", "/v1/health/state/", AnyToken),
    ("GET", "/v1/health/state/{*status}", AnyToken),
    ("GET", "/v1/query", AnyToken),
    ("GET", "/v1/query/{name}/execute", AnyToken),
    ("GET", "/v1/session/info/{*id}", AnyToken),
    ("GET", "/v1/session/list", AnyToken),
    ("GET", "/v1/session/node/{*name}", AnyToken),
    ("GET", "/v1/status/leader", AnyToken),
    ("GET", "/v1/status/peers", AnyToken),
    // The routes that the agent lacks. They only return an error.
    ("POST", "/v1/query", AnyToken),
    (ALL_METHODS, "/v1/{*path}", AnyToken),
    ("PUT", "/v1/agent/check/deregister/{*id}", AnyPattern(Service)),
    ("PUT", "/v1/agent/check/fail/{*id}", AnyPattern(Service)),
    ("PUT", "/v1/agent/check/pass/{*id}", AnyPattern(Service)),
    ("PUT", "/v1/agent/check/register", AnyPattern(Service)),
    ("PUT", "/v1/agent/check/update/{*id}", AnyPattern(Service)),
    ("PUT", "/v1/agent/check/warn/{*id}", AnyPattern(Service)),
    ("PUT", "/v1/agent/service/deregister/", AnyPattern(Service)),
    ("PUT", "/v1/agent/service/deregister/{*id}", AnyPattern(Service)),
    ("PUT", "/v1/agent/service/maintenance/", AnyToken),
    ("PUT", "/v1/agent/service/maintenance/{*id}", AnyToken),
    ("PUT", "/v1/agent/service/register", AnyPattern(Service)),
    ("GET", "/v1/kv", AnyPattern(ReadValue)),
    ("GET", "/v1/kv/", AnyPattern(ReadValue)),
    ("GET", "/v1/kv/{*key}", AnyPattern(ReadValue)),
    ("PUT DELETE", "/v1/kv", AnyPattern(Value)),
    ("PUT DELETE", "/v1/kv/", AnyPattern(Value)),
    ("PUT DELETE", "/v1/kv/{*key}", AnyPattern(Value)),
    ("PUT", "/v1/agent/maintenance", AnyToken),
    ("PUT", "/v1/agent/reload", RpcAuth),
];

/// Refuses a request whose token lacks the right for its route. A route without a rule needs `rpc_auth`.
pub(crate) fn check(cx: &Context, method: &Method, route: &str) -> ApiResult<()> {
    if !cx.access().is_limited() {
        return Ok(());
    }

    let method = if *method == Method::HEAD { "GET" } else { method.as_str() };
    let has_method = |methods: &str| methods == ALL_METHODS || methods.split(' ').any(|name| name == method);

    let rule = RULES.iter().find(|(methods, path, _)| *path == route && has_method(methods));
    let need = rule.map_or(RpcAuth, |(_, _, need)| *need);
    cx.access().require(need).map_err(forbidden)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    /// A router cannot list its routes, so this reads the source.
    #[test]
    fn every_route_has_a_rule() {
        let mut routes = BTreeSet::new();
        for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).expect("the source") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                continue;
            }

            let source = fs::read_to_string(path).expect("a file");
            for call in source.split(concat!(".route", "(")).skip(1) {
                routes.insert(call.split('"').nth(1).expect("a path").to_owned());
            }
        }

        let listed: BTreeSet<String> = RULES.iter().map(|(_, path, _)| (*path).to_owned()).collect();
        assert_eq!(routes, listed);
    }
}
