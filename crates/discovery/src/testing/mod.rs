//! Members and catalogs for tests.

pub mod formats;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;
use serfdom_proto::serf::state::MemberState;
use serfdom_proto::serf::{Member, Status};
use serfdom_proto::swim::Rng;
use serfdom_proto::wire::msgpack::{Dialect, Writer};
use serfdom_proto::wire::tags::encode_pairs;

use crate::catalog::Catalog;
use crate::locality::Locality;
use crate::node::Node;
use crate::outages::Outage;
use crate::service::announcement::{AnnouncedState, Announcement, Records};
use crate::service::suspicion::{Suspicion, Symptom};
use crate::service::{CheckResult, Service};

/// Creates a member from `NAME IP STATUS KEY=VALUE...`.
pub fn member(line: &str) -> Member {
    let words: Vec<_> = line.split(' ').collect();
    let ip: IpAddr = words[1].parse().expect("an address");
    let statuses = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];
    let status = statuses.into_iter().find(|status| status.as_str() == words[2]).expect("a status");
    let tags: Vec<_> = words[3..].iter().map(|tag| tag.split_once('=').expect("a tag")).collect();
    Member {
        name: words[0].into(),
        addr: SocketAddr::new(ip, 7946).into(),
        meta: encode_pairs(5, tags.into_iter()).into(),
        status,
        versions: [1, 5, 2, 2, 5, 5].into(),
    }
}

/// Like [`member`], with the mark of an agent of Serfdom after its tags.
pub fn agent(line: &str) -> Member {
    const MARK: &[u8] = &[0xc1, b'S', 0b1101];

    let member = member(line);
    Member { meta: [&member.meta[..], MARK].concat().into(), ..member }
}

/// Creates a catalog whose local node is `a`, from lines for [`node`].
pub fn catalog(lines: &[impl AsRef<str>]) -> Arc<Catalog> {
    catalog_with_outages(lines, &[])
}

/// Like [`catalog`], with unreachable members as for [`outages`].
pub fn catalog_with_outages(lines: &[impl AsRef<str>], unreachable: &[&str]) -> Arc<Catalog> {
    let outages = outages(unreachable);
    let nodes = lines.iter().map(|line| {
        let mut node = node(line.as_ref());
        node.outage = outages.get(&node.name).cloned().map(Box::new);
        node
    });
    Catalog::of_nodes("a".into(), nodes, false)
}

/// The zone `z1` of the site `ams`, with failover to `fra` and `lon`.
pub fn locality() -> Locality {
    let failover = vec!["fra".into(), "lon".into()];
    Locality { site: Some("ams".into()), zone: Some("z1".into()), failover, minimum: 1 }
}

/// Creates a node from a line for [`member`], followed by ` | SERVICE` for each of its services; see [`service`].
pub fn node(line: &str) -> Node {
    let mut parts = line.split(" | ");
    let node = Node::of(&member(parts.next().expect("a member"))).expect("an address");
    node.with_announcement(Announcement {
        services: parts.map(service).map(Arc::new).collect(),
        ..Announcement::default()
    })
}

/// Creates a service from `NAME PORT`, and any of `failing`, `suspect=`, `looping`, `loopback`, `drained`, `id=`, `address=`,
/// `weight=`, `tag=` and `KEY=VALUE` for metadata. `suspect=` takes the argument of [`suspect`].
pub fn service(line: &str) -> Service {
    let words: Vec<_> = line.split(' ').collect();
    let mut service = Service::new(words[0], words[1].parse().expect("a port"));
    let (mut tags, mut meta) = (Vec::new(), BTreeMap::new());

    for word in &words[2..] {
        match word.split_once('=').unwrap_or((word, "")) {
            ("failing", _) => {
                service.checks = [CheckResult {
                    name: "http".into(),
                    is_failing: true,
                    error: "refused".into(),
                    ..CheckResult::default()
                }]
                .into();
            }
            ("suspect", symptom) => service.checks = [suspect(symptom)].into(),
            ("looping", _) => {
                let suspicion = Suspicion {
                    symptom: Symptom::Recovering,
                    crashed_ports: vec![service.port],
                    ..Suspicion::default()
                };
                service.checks =
                    [CheckResult { suspicion: Some(suspicion.into()), ..suspect("errors") }].into();
            }
            ("loopback", _) => service.details.get_or_insert_default().is_loopback_only = true,
            ("drained", _) => service.is_drained = true,
            ("id", id) => service.id = id.into(),
            ("address", address) => service.address = Some(address.parse().expect("an address")),
            ("weight", weight) => service.weight = weight.parse().expect("a weight"),
            ("tag", tag) => tags.push(tag.into()),
            (key, value) => _ = meta.insert(key.to_owned(), value.to_owned()),
        }
    }
    Service { tags: tags.into(), meta: meta.into(), ..service }
}

/// A suspect check. The text is a symptom, or else the number of a port that refuses connections.
pub fn suspect(text: &str) -> CheckResult {
    let suspicion = match text.parse() {
        Ok(port) => Suspicion { symptom: Symptom::Refused, closed_ports: vec![port], ..Suspicion::default() },
        Err(_) => serde_json::from_value(json!({"symptom": text})).expect("a symptom"),
    };
    CheckResult {
        name: "http".into(),
        suspicion: Some(suspicion.into()),
        error: text.into(),
        ..CheckResult::default()
    }
}

/// Creates unreachable members from lines of `NAME SECONDS_SINCE_1970 CAUSE`.
pub fn outages(lines: &[&str]) -> BTreeMap<String, Outage> {
    let mut outages = BTreeMap::new();
    for line in lines {
        let words: Vec<_> = line.split(' ').collect();
        let since = UNIX_EPOCH + Duration::from_secs(words[1].parse().expect("a number"));
        outages.insert(words[0].into(), Outage::new(since, words[2], words[2].into()));
    }
    outages
}

/// A random line for [`node`]. Its few names, addresses and tags often collide.
pub fn random_line(rng: &mut Rng) -> String {
    let mut pick = |choices: &[&'static str]| choices[rng.below(choices.len())];
    let parts = [
        pick(&["a", "b", "B", "c", "web", "Web", "WEB", "x.y", "z.y", "y"]),
        pick(&[" 10.0.0.1", " 10.0.0.2", " 10.0.0.3", " fd00::1"]),
        pick(&[" alive", " alive", " alive", " alive", " leaving", " left", " failed"]),
        pick(&["", " dc=east", " dc=west"]),
        pick(&["", "", "", " service=web port=81", " failing=disk", " drained=true"]),
        pick(&["", " | api 9000", " | api 9000 address=10.9.9.9 tag=v2", " | api 9000 suspect=9000"]),
        pick(&[
            "",
            " | web 80",
            " | web 80 failing",
            " | Web 80 tag=v2 weight=5",
            " | web 80 drained",
            " | web 80 suspect=errors",
        ]),
    ];
    parts.concat()
}

/// A state that has these records in its first part.
pub fn member_state(records: &Records) -> MemberState {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes, Dialect::Gossip);
    for (key, value) in records {
        let Some(value) = value else { continue };
        writer.str(key.as_bytes());
        writer.str(value);
    }
    MemberState::from_bytes(&bytes).expect("within the limits")
}

/// What a node without roles reads in a state.
pub fn decode(state: &MemberState) -> Announcement {
    AnnouncedState::new(state.clone(), None).decode()
}
