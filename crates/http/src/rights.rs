//! `/v1/rights`: what the client may do, so that the web UI offers nothing else.

use std::collections::BTreeMap;

use axum::Json;
use axum_extra::extract::Query;
use serde::Serialize;
use serfdom_config::guest::Guest;
use serfdom_config::tokens::{Need, Right};
use utoipa::ToSchema;

use crate::connection::Context;
use crate::parameters::NoParameters;

/// A request needs its right in both the token and the role.
#[derive(Serialize, ToSchema)]
pub(crate) struct Rights {
    /// The client's token, or `null` if it has all rights. Without `rpc_auth`, other users and hosts have the name `guest`.
    token: Option<Grants>,
    /// The agent's role, or `null` if no role limits the agent. Read-only listeners don't show it.
    role: Option<Grants>,
}

/// The rights of a token or a role.
#[derive(Serialize, ToSchema)]
struct Grants {
    /// The name of the token or the role.
    name: String,
    /// The patterns of each right that it has.
    rights: BTreeMap<String, Vec<String>>,
}

impl Grants {
    fn new<'a>(name: &str, patterns: impl Iterator<Item = (impl ToString, &'a str)>) -> Self {
        let mut rights = BTreeMap::<_, Vec<_>>::new();
        for (right, pattern) in patterns {
            rights.entry(right.to_string()).or_default().push(pattern.to_owned());
        }
        Self { name: name.to_owned(), rights }
    }

    /// A guest may drain `node`, which is the agent's own.
    fn of_guest(guest: Guest, node: &str) -> Self {
        let rights = [Right::Service, Right::Event, Right::Query, Right::Value, Right::ReadValue];
        let allowed = rights.into_iter().filter(|right| guest.allows(Need::AnyPattern(*right)));
        let patterns = allowed.map(|right| (right.to_string(), "*"));
        Self::new("guest", patterns.chain([("drain".to_owned(), node)]))
    }
}

/// Get the rights of the client
#[utoipa::path(get, path = "/v1/rights",
    responses((status = 200, description = "What limits the client.", body = Rights)))]
pub(crate) async fn rights(cx: Context, _: Query<NoParameters>) -> Json<Rights> {
    let token = cx.access().token().map(|token| Grants::new(&token.name, token.all_patterns()));
    let token = token
        .or_else(|| cx.access().guest().map(|guest| Grants::of_guest(guest, &cx.core().name().to_string())));
    let role = cx.core().own_role().filter(|role| !role.is_admin() && !cx.is_read_only());
    Json(Rights { token, role: role.map(|role| Grants::new(role.name(), role.patterns())) })
}
