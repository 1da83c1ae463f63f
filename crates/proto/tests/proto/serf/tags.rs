//! Changing the tags of a node.

use std::time::Duration;

use serfdom_proto::serf::MemberEventKind::{Join, Update};
use serfdom_proto::serf::{Command, Failure, Outcome, Tags, TagsTooLong};
use serfdom_proto::wire::encrypt::Key;

use crate::serf::cluster::{Cluster, quick};

fn tags(pairs: &[(&str, &str)]) -> Tags {
    pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
}

#[test]
fn new_tags_are_visible_on_all_nodes() {
    let mut c = Cluster::joined(1, 2);
    for (i, port) in [(0, "8000"), (1, "8001")] {
        let outcome = c.command(i, |id| Command::SetTags { id, tags: tags(&[("port", port)]) });
        assert_eq!(outcome, Outcome::Ok);
        assert_eq!(c.node(i).local_member().unwrap().tags(), tags(&[("port", port)]));
        assert_eq!(*c.node(i).tags(), tags(&[("port", port)]));
    }
    c.until("each sees the other's", |c| {
        c.node(0).member(b"b").unwrap().tags() == tags(&[("port", "8001")])
            && c.node(1).member(b"a").unwrap().tags() == tags(&[("port", "8000")])
    });
    for i in 0..2 {
        assert_eq!((c.history(i, "a"), c.history(i, "b")), (vec![Join, Update], vec![Join, Update]));
    }
    assert!(c.lines(0).contains(&"EventMemberUpdate: b"));
}

#[test]
fn unchanged_tags_emit_no_update() {
    let mut c = Cluster::joined(2, 2);
    for _ in 0..2 {
        let outcome = c.command(0, |id| Command::SetTags { id, tags: tags(&[("x", "1"), ("y", "2")]) });
        assert_eq!(outcome, Outcome::Ok);
        c.run(Duration::from_secs(5));
    }
    assert_eq!(c.history(1, "a"), [Join, Update]);
}

#[test]
fn too_long_tags_change_nothing() {
    let mut c = Cluster::joined(3, 2);
    let long = tags(&[("k", &"v".repeat(512))]);
    let outcome = c.command(0, |id| Command::SetTags { id, tags: long });
    assert_eq!(outcome, Outcome::Failed(Failure::TagsTooLong(TagsTooLong)));
    assert_eq!((c.node(0).tags(), c.history(0, "a")), (&Tags::new(), vec![Join]));
}

#[test]
fn tags_apply_locally_even_if_broadcast_times_out() {
    let mut c = Cluster::new(4);
    let mut config = quick("a", 1);
    config.gossip.gossip_interval = Duration::ZERO;
    config.gossip.probe_interval = Duration::ZERO;
    let (a, b) = (c.add_with(config), c.add("b"));
    c.join(b, a);
    c.cut(a, b);
    let outcome = c.command(a, |id| Command::SetTags { id, tags: tags(&[("x", "1")]) });
    assert_eq!(outcome, Outcome::Failed(Failure::TagsTimeout));
    assert_eq!(c.node(a).local_member().unwrap().tags(), tags(&[("x", "1")]));
}

#[test]
fn encrypted_nodes_form_a_cluster() {
    let mut c = Cluster::new(6);
    for (i, name) in ["a", "b", "c"].into_iter().enumerate() {
        let mut config = quick(name, i as u8 + 1);
        config.gossip.keys = vec![Key::new(&[9; 32]).unwrap()];
        c.add_with(config);
        if i > 0 {
            assert_eq!(c.join(i, 0), 1);
        }
    }
    c.until("all know each other", |c| (0..3).all(|i| c.alive(i) == 3));
    c.leave(2);
    c.until("it has left", |c| (0..2).all(|i| c.node(i).gauges().left == 1));
}

#[test]
fn tags_cannot_be_changed_after_leave() {
    let mut c = Cluster::joined(7, 2);
    c.leave(0);
    let outcome = c.command(0, |id| Command::SetTags { id, tags: tags(&[("x", "1")]) });
    assert_eq!(outcome, Outcome::Failed(Failure::Gossip(serfdom_proto::swim::Failure::Left)));
    assert_eq!((c.node(0).tags(), c.node(0).local_member().unwrap().tags()), (&Tags::new(), Tags::new()));
}
