//! The members, their network coordinates, and round-trip times computed from these.

#![allow(deprecated, reason = "the attribute marks parameters in the OpenAPI document")]

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum_extra::extract::Query;
use serde::{Deserialize, Serialize};
use serfdom::{Condition, Coordinate, Member, Name};
use serfdom_agent_core::core::member_filter;
use serfdom_agent_core::core::member_filter::MatchError;
use serfdom_agent_core::model::members::{MemberDocument, RoundTrip};
use serfdom_support::text::{lossy, quote, rfc3339};
use utoipa::{IntoParams, ToSchema};

use crate::auth::Auth;
use crate::connection::Context;
use crate::deprecated::json_line;
use crate::error::{ApiResult, bad_request, unavailable};

/// Which members to list. A member must match all conditions.
#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct Filter {
    /// Regular expression that must match the whole name. Empty: all names match.
    name: String,
    /// Regular expression that must match the whole status: `alive`, `leaving`, `left` or `failed`. Empty: all
    /// match.
    status: String,
    /// `KEY=REGEXP`: the expression must match the whole value of this tag. A missing tag has an empty value.
    /// May be repeated.
    tag: Vec<String>,
}

impl Filter {
    fn parse(&self) -> ApiResult<member_filter::Filter> {
        let mut filter = member_filter::Filter::new(&whole(&self.name), &whole(&self.status));
        for tag in &self.tag {
            match tag.split_once('=') {
                Some((key, expression)) if !key.is_empty() => {
                    filter.require_tag(key.as_bytes(), &whole(expression))
                }
                _ => {
                    let hint = "expected KEY=REGEXP, as in tag=role=web";
                    return Err(bad_request(format!("invalid tag {}: {hint}", quote(tag.as_bytes()))));
                }
            }
        }
        Ok(filter)
    }
}

/// A filter adds `^` and `$` as text, so without a group `a|b` would match all values that begin with `a`.
fn whole(expression: &str) -> Vec<u8> {
    if expression.contains('|') { format!("(?:{expression})").into() } else { expression.into() }
}

#[derive(Serialize, ToSchema)]
struct Members {
    members: Vec<ListedMember>,
}

/// A member, with the time and the reason of its state.
#[derive(Serialize, ToSchema)]
struct ListedMember {
    #[serde(flatten)]
    member: MemberDocument,
    /// The version of Serfdom that its agent runs. It is absent for HashiCorp's agents and embedded nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// The role of its invitation, if it is verified. Limited tokens and read-only listeners don't show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    /// Whether several members cannot reach it, or it is flapping. Its status is still `alive` or `leaving`.
    unreachable: bool,
    /// When the status or the reachability last changed on this agent.
    #[schema(format = DateTime)]
    since: String,
    /// The cause of that change: `joined`, `answered`, `flapping`, `silent`, `refused`, `reported`, `left`,
    /// `forced` or `site`. Later versions may add others.
    cause: &'static str,
    /// The member that has declared it unreachable or failed, if that is known.
    reporter: Option<String>,
    /// Cause and reporter as a phrase for operators.
    reason: String,
}

impl ListedMember {
    fn of((member, condition): &(Member, Condition), role: Option<String>) -> Self {
        Self {
            member: MemberDocument::of_member(member),
            version: member.agent_version(),
            role,
            unreachable: condition.is_unreachable,
            since: rfc3339(condition.since),
            cause: condition.cause.as_str(),
            reporter: condition.cause.reporter().map(|name| lossy(name.as_bytes())),
            reason: condition.cause.to_string(),
        }
    }
}

/// List members
///
/// Returns the document of `serf members -format=json`, with the version of each agent, and the time and the reason of
/// each state. An empty list is `[]`, not `null`.
#[utoipa::path(get, path = "/v1/members", params(Filter),
    responses((status = 200, description = "The members, sorted by name.", body = Members)))]
pub(crate) async fn members(cx: Context, Query(filter): Query<Filter>) -> ApiResult {
    let filter = filter.parse()?;
    let members = cx.core().conditions(&filter).await.map_err(|error| match error {
        MatchError::Expression(_) | MatchError::TooMany(_) => bad_request(error),
        MatchError::TooSlow => unavailable(error),
    })?;

    let shows_roles = !cx.access().is_limited() && !matches!(cx.auth(), Auth::ReadOnly);
    let role_of = |member: &Member| {
        let verified = shows_roles.then(|| cx.core().node().trust().member(&member.name))??.ok()?;
        Some(verified.role.name().to_owned())
    };

    let listed = || members.iter().map(|it| ListedMember::of(it, role_of(&it.0))).collect();
    Ok(cx.expensive(|| Json(Members { members: listed() })).await)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct Selection {
    /// Name of a member. Default: all members.
    node: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct Coordinates {
    coordinates: Vec<NodeCoordinate>,
}

/// The position of a member in the space of round-trip times.
#[derive(Serialize, ToSchema)]
struct NodeCoordinate {
    /// Name of the member.
    node: String,
    /// Position, in seconds along each axis.
    vec: Vec<f64>,
    /// Estimated error of the position: 0 is exact, 1.5 is the initial value.
    error: f64,
    /// Correction that is added to distances, in seconds.
    adjustment: f64,
    /// The node's own share of every distance, in seconds.
    height: f64,
    /// The same four values as an object.
    coordinate: Position,
}

#[derive(Serialize, ToSchema)]
#[schema(deprecated)]
struct Position {
    vec: Vec<f64>,
    error: f64,
    adjustment: f64,
    height: f64,
}

/// List network coordinates
#[utoipa::path(get, path = "/v1/coordinates", params(Selection),
    responses((status = 200, description = "The coordinates.", body = Coordinates)))]
pub(crate) async fn coordinates(cx: Context, Query(Selection { node }): Query<Selection>) -> ApiResult {
    let found = match node.filter(|node| !node.is_empty()) {
        None => cx.core().coordinates(),
        Some(node) => vec![(Name::from(&*node), coordinate(&cx, &node)?)],
    };

    let of_node = |(node, Coordinate { vec, error, adjustment, height }): (Name, Coordinate)| {
        let coordinate = Position { vec: vec.to_vec(), error, adjustment, height };
        NodeCoordinate { node: node.to_string(), vec: vec.to_vec(), error, adjustment, height, coordinate }
    };
    Ok(cx.expensive(|| Json(Coordinates { coordinates: found.into_iter().map(of_node).collect() })).await)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct Pair {
    /// Name of a member. Required unless `to` is given.
    #[param(min_length = 1)]
    node: Option<String>,
    /// Name of another member. Default: the agent's own node.
    other: Option<String>,
    /// Use `node`. With `to`, the response has `from`, `to` and `seconds`.
    #[deprecated]
    #[param(min_length = 1)]
    to: Option<String>,
    /// Use `other`. Only valid with `to`.
    #[deprecated]
    from: Option<String>,
}

/// The response to a request with `to`.
#[derive(Serialize, ToSchema)]
#[schema(deprecated)]
struct RoundTripSeconds {
    from: String,
    to: String,
    seconds: f64,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
enum Estimate {
    Milliseconds(RoundTrip),
    Seconds(RoundTripSeconds),
}

/// Estimate the round-trip time between two members
///
/// Returns the same document as `serf rtt -format=json`. The estimate is the distance between their coordinates; no
/// packet is sent.
#[utoipa::path(get, path = "/v1/rtt", params(Pair),
    responses((status = 200, description = "The estimate.", body = Estimate)))]
pub(crate) async fn rtt(cx: Context, Query(pair): Query<Pair>) -> ApiResult {
    let local = || cx.core().name().to_string();
    let seconds = |a: &str, b: &str| -> ApiResult<f64> {
        Ok(coordinate(&cx, a)?.distance_to(&coordinate(&cx, b)?).as_secs_f64())
    };

    match pair {
        Pair { node: Some(node), other, to: None, from: None } => {
            let other = other.unwrap_or_else(local);
            let rtt_ms = seconds(&node, &other)? * 1000.0;
            Ok(Json(Estimate::Milliseconds(RoundTrip { node, other, rtt_ms })).into_response())
        }
        Pair { node: None, other: None, to: Some(to), from } if !to.is_empty() => {
            let from = from.filter(|from| !from.is_empty()).unwrap_or_else(local);
            let seconds = seconds(&from, &to)?;
            Ok(json_line(&Estimate::Seconds(RoundTripSeconds { from, to, seconds })))
        }
        Pair { node: None, to: None, .. } => Err(bad_request("the parameter 'node' is missing")),
        _ => Err(bad_request("give 'node' and optionally 'other', or else 'to' and optionally 'from'")),
    }
}

fn coordinate(cx: &Context, node: &str) -> ApiResult<Coordinate> {
    let cause = "the member does not exist or has not been probed yet, or one of the two nodes has \
                 coordinates disabled";
    let unknown =
        || (StatusCode::NOT_FOUND, format!("no coordinate for {}: {cause}", quote(node.as_bytes())));
    cx.core().coordinate(node.as_bytes()).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_become_a_member_filter() {
        let of = |query: &str| {
            let url = format!("/?{query}").parse().expect("a URL");
            let Query(filter) = Query::<Filter>::try_from_uri(&url).expect("known parameters");
            filter.parse()
        };
        let mut expected = member_filter::Filter::new(b"web-.*", b"(?:left|failed)");
        expected.require_tag(b"role", b"a=b");
        expected.require_tag(b"dc", b"");
        expected.require_tag(b"role", b"c");
        assert_eq!(of("name=web-.*&status=left|failed&tag=role=a%3Db&tag=dc=&tag=role=c"), Ok(expected));
        assert_eq!(of("name=&status="), Ok(member_filter::Filter::new(b"", b"")), "nothing is to be matched");
        for tag in ["role", "", "=x"] {
            let message = format!("invalid tag \"{tag}\": expected KEY=REGEXP, as in tag=role=web");
            assert_eq!(of(&format!("tag={tag}")), Err(bad_request(message)));
        }
    }
}
