//! Finds mistakes without a cluster, by rendering a template for a made-up one in which each query has a result.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serfdom_discovery::catalog::RoundTrips;
use serfdom_discovery::locality::Locality;
use serfdom_discovery::service::Service;

use crate::doubts::Doubt;
use crate::functions::Input;
use crate::query::{InstanceRow, MemberRow, Query, Row};
use crate::view::Entry;

/// Each name and value. It also passes for a number, for JSON and for YAML.
const SAMPLE: &str = "1";
/// The limit of steps. It is low, because systemd runs the trial before each start.
pub(crate) const STEPS: u64 = 100_000;

pub(crate) fn input() -> Input {
    Input {
        local: SAMPLE.into(),
        node: Some(member()),
        round_trips: RoundTrips::new(),
        locality: Locality::default(),
        is_trial: true,
    }
}

/// Lists have two items, because some mistakes only show between two rounds of a loop.
pub(crate) fn answer(query: &Query) -> Vec<Row> {
    match query {
        Query::Members => vec![Row::Member(member()), Row::Member(member())],
        Query::Instances { .. } => vec![instance(), instance()],
        Query::Value { key } => vec![Row::Value(key.clone(), Some(SAMPLE.into()))],
        Query::Values { prefix } => {
            let value = |count| Row::Value(prefix.clone() + &SAMPLE.repeat(count), Some(SAMPLE.into()));
            vec![value(1), value(2)]
        }
    }
}

/// Whether a doubt comes from the template, and not from the made-up data.
pub(crate) fn holds_in_any_cluster(doubt: &Doubt) -> bool {
    match doubt {
        Doubt::InstanceField(name) | Doubt::MemberField(name) | Doubt::KeyInTagList(name) => {
            !name.contains(SAMPLE)
        }
        Doubt::MemberTag { .. }
        | Doubt::Keyword(_)
        | Doubt::NoneAsArgument(_)
        | Doubt::ServiceName { .. } => false,
        Doubt::Argument { .. }
        | Doubt::DnsName(_)
        | Doubt::TextAsNumber
        | Doubt::LostLineBreak
        | Doubt::LostIndentation => true,
    }
}

fn instance() -> Row {
    let service = Service::new(SAMPLE, 1);
    Row::Instance(Box::new(InstanceRow {
        rank: None,
        member: member(),
        service,
        status: "passing".into(),
        is_available: true,
    }))
}

fn member() -> MemberRow {
    let entry = Entry {
        name: SAMPLE.into(),
        hostname: SAMPLE.into(),
        ip: Ipv4Addr::LOCALHOST.into(),
        status: "alive".into(),
        tags: BTreeMap::new(),
    };
    MemberRow { entry, outage: None, suspicion: None }
}
