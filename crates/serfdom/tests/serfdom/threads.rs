//! What a program may pass between threads and across a caught panic. The compiler checks these tests.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use serfdom::{
    Address, Config, Events, Identity, MemberWatch, Membership, MembershipConfig, Name, NodeAddress, Peer,
    Query, QueryEvent, QueryResponses, Serf, Tags,
};

fn send(_: impl Send) {}

fn shareable<T: Send + Sync + Unpin>() {}

fn unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

#[test]
fn handles_and_events_can_be_shared() {
    shareable::<Serf>();
    shareable::<Membership>();
    shareable::<MemberWatch>();
    shareable::<Events>();
    shareable::<QueryEvent>();
    shareable::<QueryResponses>();

    unwind_safe::<Events>();
    unwind_safe::<QueryEvent>();
    unwind_safe::<QueryResponses>();
}

#[test]
fn futures_can_be_sent_to_other_threads() {
    let _ = send_futures_of_serf::<Name, Address>;
    let _ = send_futures_of_membership;
}

fn send_futures_of_serf<I: Identity, A: NodeAddress>(serf: &Serf<I, A>, name: I, peer: Peer) {
    send(Serf::<I, A>::start_typed(Config::lan("a")));
    send(serf.join(["b"]));
    send(serf.join_and_replay(&["b".to_owned()]));
    send(serf.set_tags(Tags::new()));
    send(serf.user_event("deploy", "", false));
    send(serf.query(Query::new("load")));
    send(serf.force_leave(name.clone()));
    send(serf.force_leave_and_prune(name));
    send(serf.ping(peer));
    send(serf.keys().install([0; 16]));
    send(serf.keys().list());
    send(serf.watch_members().changed());
    send(serf.leave());
    send(serf.shutdown());
    send(serf.closed());
}

fn send_futures_of_membership(member: &Membership, peer: Peer) {
    send(Membership::start(MembershipConfig::lan("a")));
    send(member.join(["b"]));
    send(member.update_meta("", Duration::ZERO));
    send(member.ping(peer.clone()));
    send(member.send(peer.clone(), ""));
    send(member.send_reliable(peer, ""));
    send(member.wake());
    send(member.leave(Duration::ZERO));
    send(member.shutdown());
    send(member.closed());
}
