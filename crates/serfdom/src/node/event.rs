//! The events that subscribers of a [`Serf`](crate::Serf) receive.

use std::fmt;

use serfdom_proto::serf::{MemberEvent, UserEvent};
use serfdom_proto::swim::{Address, Escaped, Name};

use crate::node::query_event::QueryEvent;

/// Something that happened in the cluster.
///
/// ```
/// use serfdom::Event;
///
/// fn print(event: &Event) {
///     match event {
///         Event::Member(change) => println!("{}: {} members", change.kind, change.members.len()),
///         Event::User(event) => println!("event {} with {} bytes", event.name, event.payload.len()),
///         Event::Lagged(count) => println!("missed {count} events"),
///         _ => {}
///     }
/// }
/// ```
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Event<I = Name, A = Address> {
    /// Members joined, left, failed, changed or were removed.
    Member(MemberEvent<I, A>),
    /// A node sent a user event. Each is delivered once.
    User(UserEvent),
    /// A node sent a query that this node may answer. Every subscriber receives it once; only one of them can
    /// respond.
    Query(QueryEvent<I>),
    /// This subscriber's queue was full, and so many events were dropped. To catch up, read
    /// [`Serf::members`](crate::Serf::members).
    Lagged(u64),
    /// Another node has this node's name, and too few members name this node as its owner. This node has shut
    /// down, and no event follows. `enable_name_conflict_resolution` controls this.
    NameLost {
        /// Number of responses that named this node as the owner.
        ours: usize,
        /// Number of all responses.
        all: usize,
    },
    /// Members have taken this node for unreachable or failed, for example because it was cut off or its runtime was
    /// blocked. It is back now. Others may have taken over its work meanwhile, so drop what that could have made stale.
    ///
    /// Both sides of a partition receive it, and so may all members when one that was cut off returns.
    PresumedFailed,
}

/// One line for human readers: `member-join: web-1`, `user-event: deploy`, `query: load`. Control characters
/// in names from peers are escaped.
impl<I: fmt::Display, A> fmt::Display for Event<I, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Member(MemberEvent { kind, members }) => {
                let names: Vec<String> = members.iter().map(|member| member.name.to_string()).collect();
                if names.is_empty() { kind.to_string() } else { format!("{kind}: {}", names.join(", ")) }
            }
            Self::User(event) => event.to_string(),
            Self::Query(query) => query.to_string(),
            Self::PresumedFailed => "presumed failed: this node has refuted it".to_owned(),
            Self::Lagged(count) => format!("lagged: {count} events dropped"),
            Self::NameLost { ours, all } => format!("name lost: {ours} of {all} responses name this node"),
        };
        Escaped(text).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serfdom_proto::serf::{Member, MemberEventKind, Status, Versions};
    use serfdom_proto::swim::{Address, Name};

    use super::*;

    fn joined(names: &[&str]) -> Event {
        let member = |name: &&str| Member {
            name: Name::from(*name),
            addr: Address::new(&[127, 0, 0, 1], 7946),
            meta: Arc::from(&[][..]),
            status: Status::Alive,
            versions: Versions::default(),
        };
        Event::Member(MemberEvent {
            kind: MemberEventKind::Join,
            members: names.iter().map(member).collect(),
        })
    }

    #[test]
    fn events_display_as_one_line_with_control_characters_escaped() {
        assert_eq!(joined(&["web-1"]).to_string(), "member-join: web-1");
        assert_eq!(joined(&["a", "ü"]).to_string(), "member-join: a, ü");
        assert_eq!(joined(&["\x1b[2Ja\nb"]).to_string(), "member-join: \\u{1b}[2Ja\\nb");
        let event =
            UserEvent { ltime: 1, name: "de\tploy".into(), payload: Arc::from(&[][..]), coalesce: false };
        assert_eq!(Event::<Name>::User(event).to_string(), "user-event: de\\tploy");
        let lost: Event = Event::NameLost { ours: 1, all: 3 };
        assert_eq!(lost.to_string(), "name lost: 1 of 3 responses name this node");
    }

    #[cfg(all(feature = "serde", feature = "config"))]
    #[test]
    fn events_serialize_with_decoded_tags() {
        let json = serde_json::to_value(joined(&["web-1"])).unwrap();
        assert_eq!(json["member"]["kind"], "member-join");
        let member = &json["member"]["members"][0];
        assert_eq!((&member["name"], &member["addr"]), (&"web-1".into(), &"127.0.0.1:7946".into()));
        assert_eq!((&member["status"], &member["tags"]), (&"alive".into(), &serde_json::json!({"role": ""})));
    }
}
