//! Applies the program's types for names and addresses: rejects peers that do not fit, and converts the rest.
//!
//! The `convert_…` functions drop what cannot be converted. The [`TypeFilter`] has already rejected such
//! peers, so this only happens if a conversion is not deterministic.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serfdom_proto::serf::{Member, MemberEvent, Policies, QueryReply};
use serfdom_proto::swim::{Address, Claim, Name, Refusal};

use crate::identity::{Identity, NodeAddress, convert_name};
use crate::node::event::Event;

/// Limit for the bytes of a rejected name in a message.
const SHOWN_MAX: usize = 128;

/// Rejects names and addresses that do not fit the program's types. Clones share the counter.
#[derive(Debug, Clone)]
pub(super) struct TypeFilter {
    is_valid: fn(&Name) -> bool,
    /// The claims, queries and query responses that were rejected.
    rejected: Arc<AtomicU64>,
}

impl TypeFilter {
    /// Adds a policy that rejects members that do not fit these types. The program's own policy must accept
    /// them too.
    pub(super) fn install<I: Identity, A: NodeAddress>(policies: &mut Policies) -> Self {
        let rejected = Arc::new(AtomicU64::new(0));
        if I::ACCEPTS_ALL && A::ACCEPTS_ALL {
            return Self { is_valid: |_| true, rejected };
        }

        let own_policy = policies.identity.take();
        let counter = rejected.clone();
        policies.identity = Some(Arc::new(move |claim| {
            if let Err(refusal) = validate_claim::<I, A>(claim) {
                counter.fetch_add(1, Ordering::Relaxed);
                return Err(refusal);
            }
            match &own_policy {
                Some(policy) => policy(claim),
                None => Ok(()),
            }
        }));

        Self { is_valid: |name| convert_name::<I>(name).is_ok(), rejected }
    }

    /// Whether a name can be converted. Counts the name if not.
    pub(super) fn admit(&self, name: &Name) -> bool {
        let is_valid = (self.is_valid)(name);
        if !is_valid {
            self.rejected.fetch_add(1, Ordering::Relaxed);
        }
        is_valid
    }

    /// Number of rejected claims, queries and query responses.
    pub(super) fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }
}

fn validate_claim<I: Identity, A: NodeAddress>(claim: &Claim<'_>) -> Result<(), Refusal> {
    let address = Address::new(claim.host, claim.port);
    let invalid = if let Err(error) = convert_name::<I>(&claim.name.into()) {
        format!("name: {error}")
    } else if let Err(error) = A::from_address(&address) {
        format!("address {address}: {error}")
    } else {
        return Ok(());
    };

    let shown = claim.name.len().min(SHOWN_MAX);
    let name = Name::from(&claim.name[..shown]);
    Err(Refusal(format!("member '{name}' has an invalid {invalid}")))
}

pub(super) fn convert_member<I: Identity, A: NodeAddress>(member: &Member) -> Option<Member<I, A>> {
    Some(Member {
        name: convert_name(&member.name).ok()?,
        addr: A::from_address(&member.addr).ok()?,
        meta: member.meta.clone(),
        status: member.status,
        versions: member.versions,
    })
}

pub(super) fn convert_event<I: Identity, A: NodeAddress>(event: &Event) -> Option<Event<I, A>> {
    match event {
        Event::Member(MemberEvent { kind, members }) => {
            let members: Vec<_> = members.iter().filter_map(convert_member).collect();
            if members.is_empty() {
                return None;
            }
            Some(Event::Member(MemberEvent { kind: *kind, members }))
        }
        Event::User(event) => Some(Event::User(event.clone())),
        Event::Query(event) => {
            let source = convert_name(&event.source).ok()?;
            Some(Event::Query(event.with_source(source)))
        }
        Event::PresumedFailed => Some(Event::PresumedFailed),
        Event::Lagged(count) => Some(Event::Lagged(*count)),
        Event::NameLost { ours, all } => Some(Event::NameLost { ours: *ours, all: *all }),
    }
}

pub(super) fn convert_reply<I: Identity>(reply: QueryReply) -> Option<QueryReply<I>> {
    let from = convert_name(reply.sender()).ok()?;
    match reply {
        QueryReply::Ack { .. } => Some(QueryReply::Ack { from }),
        QueryReply::Response { payload, .. } => Some(QueryReply::Response { from, payload }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, SocketAddrV4};

    use serfdom_proto::serf::{MemberEventKind, Status, Versions};
    use serfdom_proto::swim::State;

    use super::*;
    use crate::config::Config;
    use crate::identity::tests::Number;
    use crate::node::serf::Serf;

    fn plain(name: &str, host: &[u8]) -> Member {
        Member {
            name: name.into(),
            addr: Address::new(host, 7946),
            meta: Arc::from(&[][..]),
            status: Status::Alive,
            versions: Versions::default(),
        }
    }

    #[test]
    fn default_types_need_no_policy() {
        let mut policies = Policies::default();
        TypeFilter::install::<Name, Address>(&mut policies);
        assert!(policies.identity.is_none());
    }

    #[tokio::test]
    async fn member_list_is_made_once_for_each_change() {
        let bind = "127.0.0.1:0".parse().unwrap();
        let config = Config { bind, ..Config::lan("1") };
        let (serf, _) = Serf::<Number, SocketAddr>::start_typed(config).await.unwrap();
        let first = serf.members();
        assert_eq!(first.iter().map(|m| (m.name.0, m.addr)).collect::<Vec<_>>(), [(1, serf.local_addr())]);
        assert!(Arc::ptr_eq(&first, &serf.members()));
        serf.set_tags([("role".into(), "web".into())].into()).await.unwrap();
        assert_eq!(serf.members()[0].tags()["role"], "web");
    }

    #[test]
    fn members_with_invalid_types_are_rejected_and_counted() {
        let not_three =
            |claim: &Claim<'_>| if claim.name == b"3" { Err(Refusal("not three".into())) } else { Ok(()) };
        let mut policies = Policies { identity: Some(Arc::new(not_three)), ..Policies::default() };
        let types = TypeFilter::install::<Number, SocketAddrV4>(&mut policies);
        let policy = policies.identity.unwrap();
        let check = |name: &[u8], host: &[u8]| {
            let claim = Claim {
                name,
                host,
                port: 7946,
                meta: b"",
                versions: &[],
                state: State::Alive,
                incarnation: 1,
            };
            policy(&claim).map_err(|refusal| refusal.0)
        };
        let here = [127, 0, 0, 1];
        let refused = |text: &str| Err(text.to_owned());
        assert_eq!(check(b"1", &here), Ok(()));
        assert_eq!(check(b"3", &here), refused("not three"));
        assert_eq!(types.rejected(), 0);
        assert_eq!(
            check(b"web-1", &here),
            refused("member 'web-1' has an invalid name: invalid digit found in string")
        );
        assert_eq!(
            check(b"2", &[1; 16]),
            refused(
                "member '2' has an invalid address [101:101:101:101:101:101:101:101]:7946: \
                 not an IPv4 address"
            )
        );
        let long = check(&[b'x'; 60_000], &here).unwrap_err();
        assert!(long.len() < 300, "{}", long.len());
        assert_eq!(types.rejected(), 3);
        assert!(types.admit(&"1".into()) && !types.admit(&"01".into()) && !types.admit(&"".into()));
        assert_eq!(types.rejected(), 5);
    }

    #[test]
    fn events_and_replies_are_converted_to_custom_types() {
        let members = vec![plain("1", &[127, 0, 0, 1]), plain("x", &[127, 0, 0, 1]), plain("2", b"")];
        let event_in = Event::Member(MemberEvent { kind: MemberEventKind::Join, members });
        let Some(Event::Member(event)) = convert_event::<Number, SocketAddr>(&event_in) else {
            panic!("no event")
        };
        assert_eq!(event.members.iter().map(|m| m.name.0).collect::<Vec<_>>(), [1]);
        let unconvertible = MemberEvent { kind: MemberEventKind::Join, members: vec![plain("x", b"")] };
        assert!(convert_event::<Number, SocketAddr>(&Event::Member(unconvertible)).is_none());
        assert_eq!(
            convert_reply(QueryReply::Ack { from: "7".into() }),
            Some(QueryReply::Ack { from: Number(7) })
        );
        assert_eq!(convert_reply::<Number>(QueryReply::Ack { from: "x".into() }), None);
        let payload = b"hello".to_vec();
        let response = QueryReply::Response { from: "7".into(), payload: payload.clone() };
        assert_eq!(convert_reply(response), Some(QueryReply::Response { from: Number(7), payload }));
    }
}
