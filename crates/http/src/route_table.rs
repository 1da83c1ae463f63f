//! Each handler of the API, with the least that it needs from a token. Its `utoipa::path` attribute has its method and
//! its path.

use std::sync::LazyLock;

use axum::Router;
use axum::extract::{MatchedPath, Request};
use axum::http::Method;
use axum::middleware::Next;
use axum::routing::{MethodFilter, MethodRouter, on};
use serfdom_config::tokens::Need;
use serfdom_config::tokens::Need::{AnyPattern, AnyToken, Guest};
use serfdom_config::tokens::Right::{Event, Query, ReadValue, Service, Value};
use utoipa::Path as _;
use utoipa::openapi::path::HttpMethod;

use crate::connection::Context;
use crate::error::{ApiResult, forbidden};
use crate::{
    deprecated, events, history, local, maintenance, members, problems, queries, rights, service_discovery,
    services, status, value_changes, values,
};

/// A row also names the type that the attribute generates, because a macro cannot build that name.
macro_rules! routes {
    ($($($module:ident::)+{$handler:ident, $attribute:ident} => $need:expr;)*) => {
        static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| vec![$(Route::new(
            &$($module::)+$attribute::methods(),
            &$($module::)+$attribute::path(),
            $need,
            |filter| on(filter, $($module::)+$handler),
        )),*]);

        #[cfg(test)]
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($($module::)+$handler),*))]
        pub(crate) struct Operations;
    };
}

routes! {
    members::{members, __path_members} => AnyToken;
    members::{coordinates, __path_coordinates} => AnyToken;
    members::{rtt, __path_rtt} => AnyToken;
    history::{history, __path_history} => AnyToken;
    problems::{list_problems, __path_list_problems} => AnyToken;
    rights::{rights, __path_rights} => AnyToken;
    status::{info, __path_info} => AnyToken;
    status::{summary, __path_summary} => AnyToken;
    status::{scrape_metrics, __path_scrape_metrics} => AnyToken;
    status::{health, __path_health} => None;
    status::{ready, __path_ready} => None;

    services::{list_services, __path_list_services} => AnyToken;
    services::{list_instances, __path_list_instances} => AnyToken;
    services::{stream_service_changes, __path_stream_service_changes} => AnyToken;
    service_discovery::prometheus::{prometheus_targets, __path_prometheus_targets} => AnyToken;
    service_discovery::traefik::{traefik_services, __path_traefik_services} => AnyToken;
    service_discovery::{render, __path_render} => Guest;

    events::{stream_events, __path_stream_events} => Guest;
    events::{fire_event, __path_fire_event} => AnyPattern(Event);
    queries::{send_query, __path_send_query} => AnyPattern(Query);

    local::{register_service, __path_register_service} => AnyPattern(Service);
    local::{deregister_service, __path_deregister_service} => AnyPattern(Service);
    local::{pass_check, __path_pass_check} => AnyPattern(Service);
    local::{fail_check, __path_fail_check} => AnyPattern(Service);
    local::{drain_service, __path_drain_service} => AnyToken;
    local::{undrain_service, __path_undrain_service} => AnyToken;
    local::{drain_node, __path_drain_node} => AnyToken;
    local::{undrain_node, __path_undrain_node} => AnyToken;
    local::{local_tags, __path_local_tags} => AnyToken;
    local::{change_tags, __path_change_tags} => Guest;

    maintenance::{drain_member, __path_drain_member} => AnyToken;
    maintenance::{undrain_member, __path_undrain_member} => AnyToken;
    maintenance::{set_weight, __path_set_weight} => AnyToken;
    maintenance::{reset_weight, __path_reset_weight} => AnyToken;
    maintenance::{remove_member, __path_remove_member} => Guest;

    values::{list_values, __path_list_values} => AnyPattern(ReadValue);
    values::{get_value, __path_get_value} => AnyPattern(ReadValue);
    values::{value_history, __path_value_history} => AnyPattern(ReadValue);
    value_changes::{stream_value_changes, __path_stream_value_changes} => AnyPattern(ReadValue);
    values::{put_value, __path_put_value} => AnyPattern(Value);
    values::{delete_value, __path_delete_value} => AnyPattern(Value);
    values::{revert_value, __path_revert_value} => AnyPattern(Value);

    deprecated::{deprecated_event, __path_deprecated_event} => AnyPattern(Event);
    deprecated::{deprecated_query, __path_deprecated_query} => AnyPattern(Query);
    deprecated::{deprecated_stats, __path_deprecated_stats} => AnyToken;
}

struct Route {
    method: Method,
    path: String,
    /// `None` if the route needs no token. The operation checks any right that depends on a name in the request.
    need: Option<Need<'static>>,
    handler: fn(MethodFilter) -> MethodRouter,
}

impl Route {
    fn new(
        methods: &[HttpMethod],
        path: &str,
        need: impl Into<Option<Need<'static>>>,
        handler: fn(MethodFilter) -> MethodRouter,
    ) -> Self {
        let method = match methods {
            [HttpMethod::Get] => Method::GET,
            [HttpMethod::Post] => Method::POST,
            [HttpMethod::Put] => Method::PUT,
            [HttpMethod::Patch] => Method::PATCH,
            [HttpMethod::Delete] => Method::DELETE,
            _ => panic!("{path} must have one of the usual methods"),
        };
        // OpenAPI has no syntax for a parameter with slashes.
        Self { method, path: path.replace("{key}", "{*key}"), need: need.into(), handler }
    }
}

/// The routes that need a token, or the others.
pub(crate) fn routes(needs_token: bool) -> Router {
    let selected = ROUTES.iter().filter(|route| route.need.is_some() == needs_token);
    selected.fold(Router::new(), |router, route| {
        let filter = MethodFilter::try_from(route.method.clone()).expect("a usual method");
        router.route(&route.path, (route.handler)(filter))
    })
}

/// Refuses a request whose token lacks the right for its route. No token has that for a method that the path lacks.
pub(crate) async fn check_right(cx: Context, path: MatchedPath, request: Request, next: Next) -> ApiResult {
    let method = if *request.method() == Method::HEAD { Method::GET } else { request.method().clone() };
    let route = ROUTES.iter().find(|route| route.path == path.as_str() && route.method == method);
    cx.access().require(route.and_then(|route| route.need).unwrap_or(Guest)).map_err(forbidden)?;

    Ok(next.run(request).await)
}
