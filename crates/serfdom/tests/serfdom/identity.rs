//! Nodes with typed names and addresses.

use std::fmt;
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::sync::Arc;

use serfdom::{
    Config, ConversionError, Error, Event, Events, Identity, Key, MemberEventKind, Name, NodeAddress, Query,
    QueryReply, Serf, StartError, Stats, Status, Tags,
};

use crate::cluster::{becomes, config};
use crate::{on_both, within};

/// A machine in a data centre.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Rack {
    hall: u8,
    row: u16,
}

impl fmt::Display for Rack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.hall, self.row)
    }
}

impl Identity for Rack {
    fn to_name(&self) -> Name {
        self.to_string().as_str().into()
    }

    fn from_name(name: &Name) -> Result<Self, ConversionError> {
        let text = str::from_utf8(name.as_bytes()).map_err(ConversionError::new)?;
        let (hall, row) = text.split_once('-').ok_or_else(|| ConversionError::new("no hall"))?;
        let hall = hall.parse().map_err(ConversionError::new)?;
        Ok(Self { hall, row: row.parse().map_err(ConversionError::new)? })
    }
}

type Node = Serf<Rack, SocketAddr>;
type Told = Event<Rack, SocketAddr>;

const fn rack(row: u16) -> Rack {
    Rack { hall: 1, row }
}

fn settings(row: u16, bind: &str) -> Config {
    crate::changed(config(&rack(row).to_string(), bind), |c| {
        c.gossip.keys = vec![Key::new(&[7; 32]).unwrap()]
    })
}

async fn node(row: u16, bind: &str) -> (Node, Events<Told>) {
    Node::start_typed(settings(row, bind)).await.unwrap()
}

async fn plain(name: &str, bind: &str) -> Serf {
    Serf::start(crate::changed(settings(0, bind), |c| c.gossip.name = name.into())).await.unwrap().0
}

async fn first<T>(events: &mut Events<Told>, pick: impl Fn(Told) -> Option<T>) -> T {
    loop {
        if let Some(found) = pick(within(events.recv()).await.expect("the node is there")) {
            return found;
        }
    }
}

/// Waits until the statistics of a node fulfil a condition.
async fn until(node: &Node, is_so: impl Fn(Stats) -> bool) {
    within(async {
        while !is_so(node.stats()) {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[test]
fn typed_node_reports_names_and_addresses_in_its_types() {
    on_both(async || {
        let ((a, mut told), (b, mut asked)) = (node(1, "127.0.0.1:0").await, node(2, "127.0.0.2:0").await);
        let joined = within(b.join([a.local_addr().to_string()])).await.unwrap();
        assert_eq!(joined.contacted, [a.local_addr()]);
        let member = first(&mut told, |event| match event {
            Event::Member(event) if event.members[0].name == rack(2) => Some(event),
            _ => None,
        })
        .await;
        assert_eq!((member.kind, member.members[0].addr), (MemberEventKind::Join, b.local_addr()));

        let members = a.members();
        assert_eq!(members.iter().map(|m| m.name).collect::<Vec<_>>(), [rack(1), rack(2)]);
        // The list is rebuilt only after a change.
        within(async {
            while !Arc::ptr_eq(&a.members(), &a.members()) {
                tokio::task::yield_now().await;
            }
        })
        .await;
        assert_eq!((a.name(), a.advertise_addr()), (&rack(1), &a.local_addr()));
        assert_eq!(a.member(rack(2)).unwrap().status, Status::Alive);
        assert!(a.member(rack(3)).is_none());
        assert_eq!(b.local_member().unwrap().name, rack(2));
        assert_eq!(a.coordinates()[0].0, rack(1));
        assert!(a.cached_coordinate(rack(1)).is_some());
        assert!(a.rtt(rack(1), rack(1)).is_some());

        let mut answers =
            a.query(Query::new("load").to_nodes([rack(2).to_name()]).with_acks()).await.unwrap();
        let query = first(&mut asked, |event| match event {
            Event::Query(query) => Some(query),
            _ => None,
        })
        .await;
        assert_eq!(query.source, rack(1));
        query.respond(b"0.7").await.unwrap();
        let mut from = Vec::new();
        while let Some(answer) = within(answers.next()).await {
            match answer {
                QueryReply::Ack { from: who } => from.push((who, None)),
                QueryReply::Response { from: who, payload } => from.push((who, Some(payload))),
                _ => {}
            }
        }
        from.sort();
        assert_eq!(from, [(rack(2), None), (rack(2), Some(b"0.7".to_vec()))]);

        let report = within(a.keys().install([1; 5])).await.unwrap();
        assert_eq!(report.messages.keys().copied().collect::<Vec<_>>(), [rack(1), rack(2)]);
        within(b.set_tags(Tags::from([("role".into(), "db".into())]))).await.unwrap();
        within(b.user_event("deploy", b"v1", false)).await.unwrap();
        assert_eq!(
            first(&mut told, |event| if let Event::User(event) = event { Some(event.name) } else { None })
                .await,
            "deploy"
        );
        within(b.leave()).await.unwrap();
        within(a.force_leave_and_prune(rack(2))).await.unwrap();
        until(&a, |stats| stats.gauges.members == 1).await;
        assert_eq!(a.stats().rejected_by_type, 0);
    });
}

#[test]
fn member_with_unconvertible_name_is_rejected_on_both_sides() {
    on_both(async || {
        let (typed, _) = node(1, "127.0.0.1:0").await;
        let stranger = plain("web-1", "127.0.0.2:0").await;
        let error = within(stranger.join([typed.local_addr().to_string()])).await.unwrap_err();
        let reason = "member 'web-1' has an invalid name: invalid digit found in string";
        let said = serfdom::text::with_causes(&error);
        assert!(said.contains(&format!("remote error: merge refused: {reason}")), "{said}");
        assert_eq!((stranger.members().len(), typed.members().len()), (1, 1));
        let stats = typed.stats();
        assert_eq!((stats.rejected_by_type, stats.serf.refused_claims), (1, 1));

        let error = within(typed.join([stranger.local_addr().to_string()])).await.unwrap_err();
        let Error::NotJoined(failures) = error else { panic!("{error}") };
        assert!(
            serfdom::text::with_causes(&failures).contains(&format!("merge refused: {reason}")),
            "{failures}"
        );
        assert_eq!(typed.members().len(), 1);
    });
}

#[test]
fn member_accepted_by_others_is_rejected_by_typed_node() {
    on_both(async || {
        let (typed, mut told) = node(1, "127.0.0.1:0").await;
        // This untyped node accepts all members, and its own name is valid for the typed node.
        let gate = plain("1-2", "127.0.0.2:0").await;
        within(gate.join([typed.local_addr().to_string()])).await.unwrap();
        let stranger = plain("web-1", "127.0.0.3:0").await;
        within(stranger.join([gate.local_addr().to_string()])).await.unwrap();
        becomes(&stranger, "1-1", Some(Status::Alive)).await;
        until(&typed, |stats| stats.rejected_by_type > 0).await;
        // Queries of the rejected node are dropped too. Only the second of these two queries is delivered.
        let counted = typed.stats().serf.queries;
        let _unheard = stranger.query(Query::new("stranger").with_timeout(crate::LIMIT)).await.unwrap();
        until(&typed, move |stats| stats.serf.queries > counted).await;
        let _heard = gate.query(Query::new("friend").with_timeout(crate::LIMIT)).await.unwrap();
        let query = first(&mut told, |event| match event {
            Event::Query(query) => Some(query),
            _ => None,
        })
        .await;
        assert_eq!((query.name, query.source), ("friend".into(), rack(2)));
        let members = typed.members();
        assert_eq!(members.iter().map(|m| m.name).collect::<Vec<_>>(), [rack(1), rack(2)]);
        let told = typed.stats();
        assert!(told.rejected_by_type > told.serf.refused_claims, "{told:?}");
    });
}

#[test]
fn own_name_and_address_must_convert_to_node_types() {
    on_both(async || {
        let start = async |name: &str| {
            Node::start_typed(crate::changed(settings(1, "127.0.0.1:0"), |c| c.gossip.name = name.into()))
                .await
        };
        for (name, reason) in [
            ("web-1", "node name 'web-1': invalid digit found in string"),
            ("1", "node name '1': no hall"),
            ("1-07", "node name '1-07': not in canonical form: use '1-7'"),
        ] {
            let error = start(name).await.unwrap_err();
            assert!(matches!(error, StartError::Identity { .. }));
            assert_eq!(error.to_string(), reason);
        }
        let error = Serf::<Rack, SocketAddrV6>::start_typed(settings(1, "127.0.0.1:0")).await.unwrap_err();
        let StartError::Address { address, reason } = error else { panic!("{error}") };
        assert_eq!(
            (address.host.as_bytes(), reason.to_string().as_str()),
            (&[127, 0, 0, 1][..], "not an IPv6 address")
        );
    });
}

#[test]
fn join_rejects_addresses_of_wrong_type() {
    on_both(async || {
        let (node, _) = Serf::<Rack, SocketAddrV4>::start_typed(settings(1, "127.0.0.1:0")).await.unwrap();
        let error = within(node.join(["[::1]:7946"])).await.unwrap_err();
        assert_eq!(
            serfdom::text::with_causes(&error),
            "no node could be joined: failed to resolve [::1]:7946: address [::1]:7946: not an IPv4 address"
        );
        assert_eq!(
            SocketAddrV4::from_address(&node.advertise_addr().to_address()),
            Ok(*node.advertise_addr())
        );
    });
}
