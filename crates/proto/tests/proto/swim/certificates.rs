//! Checks of node names against TLS certificates (`verify_names`). A node may announce itself under the names
//! in its certificate. If another member announces a new node or address, the local node first connects to
//! that address and checks the certificate there.

use std::sync::Arc;

use serfdom_proto::swim::{
    Address, Command, Config, Input, PeerCertificate, State, StreamEvent, StreamId, Topic,
};

use crate::swim::net::{Net, address, secs};
use crate::swim::rig::{Decoded, NodeClaim, Notified, Reply, Rig, ack, nack, ping, push_pull, rig_config};

/// A certificate that is valid for these names.
#[derive(Debug)]
struct Names(Vec<String>);

impl PeerCertificate for Names {
    fn carries(&self, name: &[u8]) -> bool {
        self.0.iter().any(|own| own.as_bytes() == name)
    }
}

pub(crate) fn certificate(name: &str) -> Arc<dyn PeerCertificate> {
    Arc::new(Names(vec![name.to_owned()]))
}

fn config() -> Config {
    Config { verify_names: true, ..rig_config() }
}

impl Rig {
    /// Feeds a datagram that comes from the node `n{i}` with its certificate.
    fn hear_node(&mut self, i: usize, bytes: &[u8]) {
        let (from, certificate) = (address(i), certificate(&format!("n{i}")));
        self.feed(Input::CertifiedDatagram { from, certificate, bytes: &mut bytes.to_vec() });
    }

    /// Completes an outgoing connection: the peer presents a certificate for `name` and answers the ping.
    fn answer_call(&mut self, id: StreamId, name: &str) {
        self.stream(id, StreamEvent::Connected);
        let request = self.written(id).unwrap();
        let Reply::Ping(Decoded::Ping { seq, .. }) = self.reply(&request) else { panic!("no ping") };
        self.stream(id, StreamEvent::Certificate(certificate(name)));
        self.stream(id, StreamEvent::Data(&ack(seq, None)));
    }

    /// Creates a node with `n - 1` other members that have each announced themselves.
    fn among_certified(n: usize) -> Self {
        let mut rig = Self::with(config());
        (2..=n).for_each(|i| rig.hear_node(i, &NodeClaim::of(i, 1).message()));
        rig.quiet();
        rig
    }
}

#[test]
fn node_that_announces_itself_joins_without_verification_dial() {
    let mut rig = Rig::with(config());
    rig.forget();
    rig.hear_node(2, &NodeClaim::of(2, 1).message());
    assert_eq!(rig.above.notifications(), [Notified::Joined("n2".into())]);
    // The same with a push/pull on a stream that the other node opened.
    let id = rig.accept_from(address(3));
    rig.stream(id, StreamEvent::Certificate(certificate("n3")));
    rig.stream(id, StreamEvent::Data(&push_pull(true, &[NodeClaim::of(3, 1)], b"")));
    assert_eq!(rig.above.notifications()[0], Notified::Joined("n3".into()));
    assert_eq!(rig.dialled(), []);
}

#[test]
fn claim_of_name_missing_from_certificate_is_rejected() {
    let mut rig = Rig::with(config());
    rig.forget();
    let id = rig.accept_from(address(2));
    rig.stream(id, StreamEvent::Certificate(certificate("n2")));
    rig.stream(id, StreamEvent::Data(&push_pull(true, &[NodeClaim::named("a", address(2), 1)], b"")));
    assert!(!rig.has_member("a"));
    assert!(!rig.above.notifications().contains(&Notified::Joined("a".into())));
    // The node connects to the address four times. The transport reports a certificate with another name.
    let calls = |rig: &Rig| -> Vec<StreamId> {
        rig.dialled().into_iter().filter(|(_, to)| *to == address(2)).map(|(id, _)| id).collect()
    };
    for made in 1..=4 {
        assert_eq!(calls(&rig).len(), made);
        rig.stream(*calls(&rig).last().unwrap(), StreamEvent::Failed("another name".into()));
        if made < 4 {
            rig.hear_node(2, &NodeClaim::named("a", address(2), 1).message());
            assert_eq!(calls(&rig).len(), made, "the next call comes after a pause");
            // Messages from other members do not shorten the pause.
            rig.hear_node(3, &NodeClaim::of(3, made as u32).message());
            rig.millis(1000 << made);
            rig.millis(1000);
        }
    }
    assert!(!rig.has_member("a"));
    assert_eq!(rig.notices(Topic::RefusedClaim).len(), 1);
    assert_eq!(rig.gossip.stats().unverified_claims, 1);
}

#[test]
fn indirect_claim_of_new_member_is_accepted_and_forwarded_after_verification() {
    let mut rig = Rig::among_certified(2);
    rig.hear_node(2, &NodeClaim::of(3, 4).meta(b"old").message());
    rig.hear_node(2, &NodeClaim::of(3, 5).meta(b"new").message());
    assert!(!rig.has_member("n3") && rig.gossip.queued() == 0);
    let [(id, to)] = &rig.dialled()[..] else { panic!("one call") };
    assert_eq!(*to, address(3));
    rig.answer_call(*id, "n3");
    assert_eq!(rig.above.notifications(), [Notified::Joined("n3".into())]);
    assert_eq!((rig.member("n3").incarnation, &*rig.member("n3").meta), (5, &b"new"[..]));
    assert_eq!(rig.gossip.queued(), 1);
}

#[test]
fn indirect_claim_changes_address_or_revives_only_after_verification() {
    let mut rig = Rig::among_certified(4);
    rig.hear_node(3, &crate::swim::rig::dead("n2", 1, "n2"));
    assert_eq!(rig.state("n2"), State::Left);
    rig.quiet();
    for claim in [NodeClaim::of(2, 2), NodeClaim::of(2, 2).at(address(9)), NodeClaim::of(3, 9).at(address(9))]
    {
        rig.hear_node(4, &claim.message());
    }
    let calls = rig.dialled();
    assert_eq!(
        calls.iter().map(|(_, to)| to.clone()).collect::<Vec<Address>>(),
        [address(2), address(9), address(9)]
    );
    assert_eq!((rig.above.notifications(), rig.state("n2"), rig.gossip.queued()), (vec![], State::Left, 0));
    rig.answer_call(calls[0].0, "n2");
    assert_eq!((rig.state("n2"), &rig.member("n2").addr), (State::Alive, &address(2)));
    // Two nodes with certificates for the same name are in conflict, as they are without certificates.
    rig.above.notifications();
    rig.answer_call(calls[2].0, "n3");
    assert!(matches!(&rig.above.notifications()[..], [Notified::Conflict(name, ..)] if name == "n3"));
}

#[test]
fn refutation_of_known_member_needs_no_verification() {
    let mut rig = Rig::among_certified(3);
    rig.hear_node(3, &crate::swim::rig::suspect("n2", 1, "n3"));
    assert_eq!(rig.state("n2"), State::Suspect);
    rig.hear_node(3, &NodeClaim::of(2, 2).message());
    assert_eq!((rig.state("n2"), rig.dialled().len()), (State::Alive, 0));
}

#[test]
fn member_that_leaves_during_verification_does_not_join() {
    let mut rig = Rig::among_certified(2);
    rig.hear_node(2, &NodeClaim::of(3, 1).message());
    let id = rig.dialled()[0].0;
    rig.hear_node(2, &crate::swim::rig::dead("n3", 1, "n3"));
    rig.answer_call(id, "n3");
    assert!(!rig.has_member("n3"));
}

#[test]
fn verification_dials_are_limited_and_shared_fairly_between_peers() {
    let mut rig = Rig::among_certified(3);
    for i in 0..20_000 {
        rig.hear_node(2, &NodeClaim::named(&format!("x{i}"), address(1000 + i % 1000), 1).message());
    }
    assert_eq!(rig.dialled().len(), 32);
    rig.hear_node(3, &NodeClaim::of(4, 1).message());
    // The next free slot goes to the peer that has made only one claim.
    let id = rig.dialled()[0].0;
    rig.stream(id, StreamEvent::Failed("refused".into()));
    assert_eq!(rig.dialled().len(), 32, "a failed call keeps its place for a while");
    rig.millis(2000);
    assert_eq!(rig.dialled().iter().filter(|(_, to)| *to == address(4)).count(), 1);
    assert!(rig.gossip.stats().unverified_claims > 3000);
}

#[test]
fn ack_from_relay_extends_suspicion_but_does_not_prevent_it() {
    let mut rig = Rig::among_certified(3);
    rig.forget();
    let (seq, target) = loop {
        rig.millis(100);
        if let Some((to, decoded)) = rig.sent.pop()
            && let Decoded::Ping { seq, .. } = decoded[0]
        {
            break (seq, if to == address(2) { 2 } else { 3 });
        }
    };
    let relay = 5 - target;
    let name = format!("n{target}");
    rig.millis(600);
    rig.hear_node(relay, &ack(seq, None));
    rig.hear_node(relay, &nack(seq));
    rig.millis(500);
    assert_eq!((rig.state(&name), rig.gossip.health()), (State::Suspect, 0));
    // In a cluster of three, a suspicion lasts 4 seconds, and at most 24 if a relay reports acks.
    for _ in 0..22 {
        rig.hear_node(relay, &NodeClaim::of(relay, 1).message());
        rig.millis(1000);
        assert_eq!(rig.state(&name), State::Suspect);
    }
    rig.millis(3000);
    assert_eq!(rig.state(&name), State::Dead);
}

#[test]
fn ping_with_forged_source_is_answered_to_its_sender() {
    let mut rig = Rig::among_certified(3);
    rig.hear_node(2, &ping(7, "me", Some((&address(3), "n3"))));
    assert_eq!(rig.sent.pop().unwrap().0, address(2));
    rig.hear_node(3, &ping(7, "me", Some((&address(3), "n3"))));
    assert_eq!(rig.sent.pop().unwrap().0, address(3));
}

#[test]
fn claim_in_datagram_without_certificate_is_verified_first() {
    let mut rig = Rig::with(config());
    rig.receive(&NodeClaim::of(2, 1).message());
    assert!(!rig.has_member("n2"));
    let id = rig.dialled()[0].0;
    rig.answer_call(id, "n2");
    assert!(rig.has_member("n2"));
}

/// Joins all nodes to the first one at once. Returns the time until each node lists all others.
fn time_to_form(net: &mut Net) -> std::time::Duration {
    let n = net.node_count();
    for i in 1..n {
        net.start_join(i, 0);
    }
    net.until(secs(120.0), "all members know each other", |net| {
        net.nodes().all(|node| node.members().present() == n)
    })
}

#[test]
fn cluster_with_certificates_forms_as_quickly_as_one_without() {
    for n in [3, 50] {
        let (plain, certified) = (time_to_form(&mut Net::of(n)), time_to_form(&mut Net::certified(n)));
        assert!(certified <= plain + secs(1.0), "{n} nodes: {certified:?}, without certificates {plain:?}");
    }
}

#[test]
fn members_with_certificates_fail_return_and_leave() {
    let mut net = Net::certified(5);
    time_to_form(&mut net);
    let all = |net: &Net, state: State| [0, 1, 3, 4].iter().all(|i| net.state(*i, 2) == Some(state));
    net.suspend(2);
    net.until(secs(60.0), "dead everywhere", |net| all(net, State::Dead));
    net.resume(2);
    net.until(secs(60.0), "alive everywhere", |net| all(net, State::Alive));
    net.command(2, |id| Command::Leave { id, timeout: secs(5.0) });
    net.until(secs(10.0), "left everywhere", |net| all(net, State::Left));
}

#[test]
fn members_that_cannot_reach_each_other_stay_alive_through_others() {
    let mut net = Net::certified(5);
    time_to_form(&mut net);
    net.cut(1, 2);
    for _ in 0..600 {
        net.pass(secs(1.0));
        let is_gone = |i, of| net.state(i, of).is_none_or(State::is_gone);
        assert!(!(0..5).any(|i| is_gone(i, 1) || is_gone(i, 2)));
    }
}
