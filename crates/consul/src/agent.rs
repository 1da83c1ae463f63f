//! `/v1/agent/self` and `/v1/agent/members`: this agent and its member list.

use std::env::consts::{ARCH, OS};
use std::time::UNIX_EPOCH;

use axum::Router;
use axum::response::Response;
use axum::routing::get;
use serde::Serialize;
use serde_json::json;
use serfdom::{Member, Tags};
use serfdom_discovery::tags;
use serfdom_support::text::lossy;

use crate::error::{ApiResult, server_error};
use crate::filter::{Filter, shapes};
use crate::objects::node_id;
use crate::request::{Context, invalid};
use crate::{coordinate, status};

/// The version of Consul that the agent reports. Nomad places services only on nodes with at least this one.
const CONSUL_VERSION: &str = "1.8.0";
/// The protocol between Consul's agents that `consul members` shows.
const CONSUL_PROTOCOL: &str = "2";

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/v1/agent/self", get(describe_self))
        .route("/v1/agent/members", get(list_members))
        .route("/v1/agent/host", get(host))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MemberObject {
    name: String,
    addr: String,
    port: u16,
    tags: Tags,
    /// 1 is alive, 2 leaving, 3 left and 4 failed.
    status: u8,
    protocol_min: u8,
    protocol_max: u8,
    protocol_cur: u8,
    delegate_min: u8,
    delegate_max: u8,
    delegate_cur: u8,
}

async fn describe_self(cx: Context) -> ApiResult {
    let node = cx.core().node();
    let member = node.local_member().ok_or_else(|| server_error("the agent is not a member of a cluster"))?;
    let coordinate = node.coordinate().as_ref().map_or_else(|| json!({}), coordinate::object);

    Ok(cx.json(&json!({
        "Config": {
            "Datacenter": cx.datacenter(),
            "NodeName": lossy(member.name.as_bytes()),
            "NodeID": node_id(&member.name),
            "Revision": concat!("serfdom-", env!("CARGO_PKG_VERSION")),
            "Server": false,
            "Version": CONSUL_VERSION,
        },
        "DebugConfig": {"ConnectEnabled": false, "GRPCPort": -1},
        "Coord": coordinate,
        "Member": MemberObject::new(&member, cx.datacenter()),
        "Stats": {
            "build": {"program": "serfdom", "version": env!("CARGO_PKG_VERSION")},
            "consul": {
                "acl": "disabled",
                "known_servers": "1",
                "leader_addr": status::own_address(&cx),
                "server": "false",
            },
        },
        "Meta": tags::of(&member),
    })))
}

/// Like `serf members`, this is the list that the agent has at the moment, also before it has joined.
/// As in Consul, it has only the own datacenter, whatever `dc` is.
async fn list_members(cx: Context) -> ApiResult {
    let filter = Filter::of(&cx, shapes::MEMBER)?;
    if let Some(segment) = cx.value("segment").filter(|name| !matches!(*name, "" | "_all")) {
        return Err(invalid("segment", segment, "remove it: this agent has no network segments"));
    }

    // The WAN pool has the servers, and the agent names itself as the only one. In Consul, any value selects it.
    if cx.value("wan").is_some_and(|value| !value.is_empty()) {
        let own = cx.core().node().local_member().map(|member| MemberObject::new(&member, cx.datacenter()));
        let own = own.map(|it| MemberObject { name: format!("{}.{}", it.name, cx.datacenter()), ..it });
        return Ok(cx.json(&filter.select(own)));
    }

    let own_site = cx.api.datacenter.site();
    let is_own = |member: &Member| own_site.is_none_or(|own| member.site().is_none_or(|site| site == own));

    let members = cx.core().members();
    let listed = members.iter().filter(|member| is_own(member));
    let objects = listed.map(|member| MemberObject::new(member, cx.datacenter()));
    Ok(cx.json(&filter.select(objects)))
}

impl MemberObject {
    fn new(member: &Member, datacenter: &str) -> Self {
        // `consul members` fills its columns from these. They replace tags of the member, which `Meta` keeps.
        let mut tags = tags::of(member);
        let id = node_id(&member.name).to_string();
        for (key, value) in [
            ("build", CONSUL_VERSION),
            ("dc", datacenter),
            ("id", &id),
            ("role", "node"),
            ("segment", ""),
            ("vsn", CONSUL_PROTOCOL),
        ] {
            tags.insert(key.to_owned(), value.to_owned());
        }

        let versions = &member.versions;
        Self {
            name: lossy(member.name.as_bytes()),
            // Consul's clients read it as an IP address.
            addr: member.addr.host.ip().map(|ip| ip.to_string()).unwrap_or_default(),
            port: member.addr.port,
            tags,
            status: member.status as u8,
            protocol_min: versions.protocol_min,
            protocol_max: versions.protocol_max,
            protocol_cur: versions.protocol_cur,
            delegate_min: versions.delegate_min,
            delegate_max: versions.delegate_max,
            delegate_cur: versions.delegate_cur,
        }
    }
}

/// The machine of the agent, as far as all systems report it.
/// As in Consul, a part that was not collected is `null`.
async fn host(cx: Context) -> Response {
    let os = if OS == "macos" { "darwin" } else { OS };
    cx.json(&json!({
        "Host": {"hostname": gethostname::gethostname().to_string_lossy(), "os": os, "kernelArch": ARCH},
        "Memory": null,
        "CPU": null,
        "Disk": null,
        "CollectionTime": UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64,
        "Errors": null,
    }))
}
