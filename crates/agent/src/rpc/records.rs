//! Conversions between the node's types and the records of the RPC protocol.

use std::net::IpAddr;
use std::time::UNIX_EPOCH;

use serfdom::{Event, Status, Tags};
use serfdom_client::message::{
    Condition, ConditionsResponse, EventRecord, Member, MemberEventRecord, QueryEventRecord, UserEventRecord,
};
use serfdom_client::{Pairs, Text};
use serfdom_proto::wire::tags;

/// Converts the tags or tag filters of a request. Returns `None` if a name or value is not UTF-8.
pub(super) fn utf8_pairs(pairs: Option<&Pairs<Text>>) -> Option<Tags> {
    let mut tags = Tags::new();
    for (key, value) in pairs.into_iter().flatten() {
        let key = str::from_utf8(key.as_bytes()).ok()?;
        let value = str::from_utf8(value.as_bytes()).ok()?;
        tags.insert(key.to_owned(), value.to_owned());
    }
    Some(tags)
}

/// Converts a member. Its name and tags stay the bytes that the node has received.
pub(super) fn member_record(member: &serfdom::Member) -> Member {
    let addr = match member.addr.host.ip() {
        Some(IpAddr::V4(ip)) => ip.octets().to_vec(),
        _ => member.addr.host.as_bytes().to_vec(),
    };
    let (tags, _error) = tags::decode(&member.meta);

    Member {
        name: member.name.as_bytes().into(),
        addr: Some(addr),
        port: member.addr.port,
        tags: tags.into_iter().collect(),
        status: member.status.as_str().into(),
        protocol_min: member.versions.protocol_min,
        protocol_max: member.versions.protocol_max,
        protocol_cur: member.versions.protocol_cur,
        delegate_min: member.versions.delegate_min,
        delegate_max: member.versions.delegate_max,
        delegate_cur: member.versions.delegate_cur,
    }
}

/// Converts members and conditions. The condition of a member that is alive and reachable is left out.
pub(super) fn conditions_response<'a>(
    members: impl IntoIterator<Item = &'a serfdom::Member>,
    conditions: &[(serfdom::Member, serfdom::Condition)],
) -> ConditionsResponse {
    let mut records = Vec::new();
    for (member, condition) in conditions {
        if condition.is_unreachable || member.status != Status::Alive {
            records.push((member.name.as_bytes(), condition_record(condition)));
        }
    }

    let mut response = ConditionsResponse::default();
    response.members = members.into_iter().map(member_record).collect();
    response.conditions = records.into_iter().collect();
    response
}

fn condition_record(condition: &serfdom::Condition) -> Condition {
    let since = condition.since.duration_since(UNIX_EPOCH).unwrap_or_default();

    let mut record = Condition::default();
    record.is_unreachable = condition.is_unreachable;
    record.since = since.as_millis() as u64;
    record.cause = condition.cause.as_str().into();
    record.reason = condition.cause.to_string().into();
    record
}

/// Converts an event. A query has the ID 0. Returns `None` for an event that clients do not receive.
pub(super) fn event_record(event: &Event) -> Option<EventRecord> {
    match event {
        Event::Member(event) => Some(EventRecord::Members(MemberEventRecord {
            event: event.kind.as_str().into(),
            members: event.members.iter().map(member_record).collect(),
        })),
        Event::User(event) => Some(EventRecord::User(UserEventRecord {
            event: "user".into(),
            ltime: event.ltime,
            name: event.name.as_bytes().into(),
            payload: payload_record(&event.payload),
            coalesce: event.coalesce,
        })),
        Event::Query(query) => Some(EventRecord::Query(QueryEventRecord {
            event: "query".into(),
            id: 0,
            ltime: query.ltime,
            name: query.name.as_bytes().into(),
            payload: payload_record(&query.payload),
        })),
        _ => None,
    }
}

/// HashiCorp's agent sends an empty payload as nil.
pub(super) fn payload_record(payload: &[u8]) -> Option<Vec<u8>> {
    if payload.is_empty() { None } else { Some(payload.to_vec()) }
}

#[cfg(test)]
mod tests {
    use serfdom::Address;
    use serfdom_agent_core::model::members::MemberDocument;
    use serfdom_discovery::catalog::Catalog;
    use serfdom_discovery::testing::member;
    use serfdom_templates::view;

    use super::*;

    /// Commands convert the records that they receive, and the agent converts its own members.
    #[test]
    fn agent_and_commands_show_a_member_alike() {
        // The first two bytes of a character of three: each becomes U+FFFD.
        let cut = &b"cut-\xe2\x82"[..];
        let members = [
            member("web 10.0.0.1 alive role=web failing=disk"),
            member("WEB ::ffff:10.0.0.2 left"),
            member("v6 2001:db8::1 failed"),
            serfdom::Member { addr: Address::new(b"pipe-7", 7), ..member("pipe 10.0.0.3 alive") },
            serfdom::Member {
                name: cut.into(),
                meta: tags::encode_pairs(5, [(cut, cut)].into_iter()).into(),
                ..member("_ 10.0.0.4 leaving")
            },
        ];

        for member in &members {
            assert_eq!(MemberDocument::of_member(member), MemberDocument::of(&member_record(member)));
        }
        let of_agent = view::Catalog::of(&Catalog::new("web".into(), &members, false));
        let of_command = view::Catalog::new("web".into(), members.iter().map(member_record), false);
        assert_eq!(of_agent, of_command);
        assert_eq!(of_agent.entries.len(), 4);
    }
}
