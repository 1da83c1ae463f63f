//! Streams: requests and replies, timeouts and limits.

use std::time::Duration;

use serfdom_proto::swim::{
    Address, Command, Config, Event, Failure, Input, Outcome, Peer, Severity, StreamAction, StreamEvent,
    StreamId, Topic,
};
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::msgpack::Writer;
use serfdom_proto::wire::swim::{Kind, PushPullHeader, UserHeader};

use crate::swim::net::address;
use crate::swim::rig::{
    Decoded, NodeClaim, Notified, Reply, Rig, ack, message, ping, push_pull, read_stream, rig_config,
    seal_request,
};

fn config() -> Config {
    Config { push_pull_interval: Duration::ZERO, probe_interval: Duration::ZERO, ..rig_config() }
}

fn user(len: i64, bytes: &[u8]) -> Vec<u8> {
    let mut out = message(Kind::User, |w| UserHeader { len }.write(w));
    out.extend_from_slice(bytes);
    out
}

fn header(nodes: i64, user_state_len: i64) -> Vec<u8> {
    message(Kind::PushPull, |w: &mut Writer<'_>| {
        PushPullHeader { nodes, user_state_len, ..PushPullHeader::default() }.write(w)
    })
}

fn key(byte: u8) -> Key {
    Key::new(&[byte; 16]).unwrap()
}

#[test]
fn stream_ping_gets_ack_without_payload() {
    let mut rig = Rig::with(config());
    rig.above.layer().payload = Some(b"coordinate".to_vec());
    assert_eq!(rig.request(&ping(9, "me", None)), Some(Reply::Ack { seq: 9, payload: None }));
    assert_eq!(rig.request(&ping(9, "", None)), Some(Reply::Ack { seq: 9, payload: None }));
    assert_eq!(rig.request(&ping(9, "you", None)), None);
}

#[test]
fn stream_ping_for_another_name_warns_unless_it_only_asks_for_the_name() {
    for (seq, want) in [(9, 1), (1, 0)] {
        let mut rig = Rig::with(config());

        assert_eq!(rig.request(&ping(seq, "you", None)), None);

        let is_warning = |it: &&Event| matches!(it, Event::Notice(n) if n.severity == Severity::Warn);
        assert_eq!(rig.events.iter().filter(is_warning).count(), want);
    }
}

#[test]
fn user_message_is_delivered_if_not_empty() {
    let mut rig = Rig::with(config());
    rig.quiet();
    assert_eq!(rig.request(&user(5, b"hello")), None);
    assert_eq!(rig.request(&user(0, b"")), None);
    assert_eq!(rig.above.notifications(), [Notified::Message(b"hello".to_vec())]);
}

/// Bytes after the request are ignored.
#[test]
fn request_can_arrive_in_pieces_of_any_size() {
    let mut rig = Rig::with(config());
    let request = push_pull(true, &[NodeClaim::of(2, 1), NodeClaim::of(3, 1)], b"state");
    for size in [1, 2, 7, 1000] {
        let id = rig.accept();
        for piece in request.chunks(size) {
            assert_eq!(rig.written(id), None);
            rig.stream(id, StreamEvent::Data(piece));
        }
        assert!(rig.written(id).is_some());
        rig.stream(id, StreamEvent::Data(b"and more"));
        rig.stream(id, StreamEvent::Ended);
        assert!(!rig.is_closed(id), "the reply is on its way");
        rig.stream(id, StreamEvent::Written);
        assert!(rig.is_closed(id));
    }
}

#[test]
fn invalid_request_closes_stream_without_reply() {
    let mut rig = Rig::with(config());
    for request in [
        header(10_000_000, 0),
        header(-1, 0),
        header(0, 30_000_000),
        header(0, -1),
        user(30_000_000, b""),
        user(-1, b""),
        vec![99],
        ack(1, None),
        NodeClaim::of(2, 1).message(),
    ] {
        assert_eq!(rig.request(&request), None, "{request:?}");
    }
    assert_eq!(rig.gossip.stats().bad_streams, 9);
    assert_eq!(rig.gossip.members().known(), 1);
}

#[test]
fn undecodable_request_gets_error_reply() {
    let unreadable = [0x0a, 0, 0, 0, 4, b'a', b'b', b'c', b'd'];
    let mut rig = Rig::with(config());
    let Some(Reply::Error(reason)) = rig.request(&unreadable) else { panic!("no answer") };
    assert_eq!(reason, "remote state is encrypted and encryption is not configured");
    assert!(!rig.notices(Topic::BadStream).is_empty());
}

#[test]
fn interrupted_request_has_no_effect() {
    let mut rig = Rig::with(config());
    rig.quiet();
    let request = push_pull(true, &[NodeClaim::of(2, 1)], b"state");
    for len in 0..request.len() {
        for event in [StreamEvent::Ended, StreamEvent::Failed("reset".into())] {
            let failed = matches!(event, StreamEvent::Failed(_));
            let id = rig.accept();
            rig.stream(id, StreamEvent::Data(&request[..len]));
            rig.stream(id, event);
            assert_eq!(rig.is_closed(id), !failed, "one that failed needs no closing");
            rig.stream(id, StreamEvent::Data(&request));
            rig.stream(id, StreamEvent::Ended);
            assert_eq!(rig.written(id), None);
        }
    }
    assert_eq!((rig.gossip.members().known(), rig.above.notifications()), (1, vec![]));
    assert_eq!(rig.due(), None, "no deadline is left");
}

/// The timeout holds for requests that do not arrive and for replies that are not read.
#[test]
fn slow_streams_are_closed_after_timeout() {
    let mut rig = Rig::with(Config { stream_timeout: Duration::from_millis(50), ..config() });
    let idle = rig.accept();
    rig.millis(40);
    let slow = rig.accept();
    rig.stream(slow, StreamEvent::Data(&ping(1, "", None)[..5]));
    rig.millis(10);
    assert_eq!(rig.actions.last(), Some(&(idle, StreamAction::Abort)));
    rig.millis(39);
    assert!(!rig.is_closed(slow));
    rig.stream(slow, StreamEvent::Data(&ping(1, "", None)[5..]));
    rig.millis(49);
    assert!(!rig.is_closed(slow), "the answer has its own time");
    rig.millis(1);
    assert!(rig.is_closed(slow));
    assert_eq!(rig.gossip.stats().slow_streams, 2);
}

#[test]
fn second_request_on_stream_is_ignored() {
    let mut rig = Rig::with(config());
    let id = rig.accept();
    rig.stream(id, StreamEvent::Data(&[ping(1, "", None), ping(2, "", None)].concat()));
    rig.stream(id, StreamEvent::Data(&ping(3, "", None)));
    rig.stream(id, StreamEvent::Written);
    assert_eq!(rig.written(id).map(|b| rig.reply(&b)), Some(Reply::Ack { seq: 1, payload: None }));
    assert!(rig.is_closed(id));
}

/// The node uses its own compression and key for the reply, whatever the request uses.
#[test]
fn reply_is_compressed_and_encrypted_as_configured() {
    for (keys, compression) in [(vec![], true), (vec![key(1)], false), (vec![key(1), key(2)], true)] {
        let mut rig = Rig::with(Config { keys: keys.clone(), compression, ..config() });
        let id = rig.accept();
        // Any key of the keyring is accepted.
        rig.stream(id, StreamEvent::Data(&seal_request(&ping(5, "", None), b"", keys.last(), !compression)));
        let bytes = rig.written(id).unwrap();
        assert_eq!(bytes[0], if keys.is_empty() { 9 } else { 10 });
        assert_eq!(rig.reply(&bytes), Reply::Ack { seq: 5, payload: None });
    }
}

#[test]
fn join_with_silent_peer_times_out() {
    let mut rig = Rig::with(Config { stream_timeout: Duration::from_millis(50), ..config() });
    for (connected, written, millis) in [(false, false, 50), (true, false, 60), (true, true, 70)] {
        rig.forget();
        let began = rig.now;
        let peers = vec![rig.unnamed_peer(2)];
        let id = rig.command(|id| Command::Join { id, peers });
        let (stream, _) = rig.dialled()[0];
        if connected {
            rig.millis(10);
            rig.stream(stream, StreamEvent::Connected);
        }
        if written {
            rig.millis(10);
            rig.stream(stream, StreamEvent::Written);
        }
        rig.pass((began + Duration::from_millis(millis - 1)).since(rig.now));
        assert_eq!(rig.outcome(id), None);
        rig.millis(1);
        let Some(Outcome::Joined { contacted, failed }) = rig.outcome(id) else { panic!("no answer") };
        assert!(contacted.is_empty());
        assert!(failed[0].0 == address(2) && failed[0].1.to_string().contains("timeout"), "{failed:?}");
        assert!(rig.is_closed(stream));
    }
    assert_eq!(rig.due(), None);
    let stats = rig.gossip.stats();
    assert_eq!(
        (stats.push_pull_time.count(), stats.push_pull_time.sum()),
        (3, Duration::from_millis(50 + 60 + 70))
    );
    assert_eq!(stats.states_sent, 2, "the third address is not reachable");
}

/// Only some of the addresses are contacted at the same time.
#[test]
fn join_contacts_all_addresses_and_has_one_outcome() {
    let mut rig = Rig::with(config());
    let peers: Vec<Peer> = (2..32).map(|i| rig.unnamed_peer(i)).collect();
    let id = rig.command(|id| Command::Join { id, peers });
    let mut seen = 0;
    while rig.outcome(id).is_none() {
        let open: Vec<(StreamId, Address)> = rig.dialled().into_iter().skip(seen).collect();
        assert!((1..=8).contains(&open.len()), "a few at a time");
        seen += open.len();
        for (stream, to) in open {
            match to.host.as_bytes()[3] % 5 {
                0 => rig.stream(stream, StreamEvent::Failed("refused".into())),
                answer => {
                    rig.stream(stream, StreamEvent::Connected);
                    let asked = read_stream(&rig.written(stream).unwrap(), b"", &[], true);
                    assert!(matches!(asked, Reply::State { join: true, .. }));
                    rig.stream(stream, StreamEvent::Written);
                    let reply = match answer {
                        1 => message(Kind::Err, |w| {
                            serfdom_proto::wire::swim::ErrReply { error: b"full" }.write(w)
                        }),
                        2 => ack(0, None),
                        3 => vec![200],
                        _ => push_pull(true, &[NodeClaim::of(usize::from(to.host.as_bytes()[3]), 1)], b""),
                    };
                    rig.stream(stream, StreamEvent::Data(&reply));
                    assert!(rig.is_closed(stream));
                }
            }
        }
    }
    let Some(Outcome::Joined { contacted, failed }) = rig.outcome(id) else { panic!() };
    assert_eq!((contacted.len(), failed.len()), (6, 24));
    assert!(contacted.iter().all(|a| a.host.as_bytes()[3] % 5 == 4));
    assert!(failed.iter().any(|f| f.1.to_string() == "remote error: full"));
    assert_eq!(rig.gossip.members().known(), 7);
    // A join without addresses ends at once.
    let id = rig.command(|id| Command::Join { id, peers: vec![] });
    assert_eq!(rig.outcome(id), Some(Outcome::Joined { contacted: vec![], failed: vec![] }));
}

#[test]
fn reliable_message_succeeds_when_it_is_written() {
    let mut rig = Rig::with(config());
    let send = |rig: &mut Rig, bytes: Vec<u8>| {
        let to = rig.peer(2);
        let id = rig.command(|id| Command::SendReliable { id, to, bytes });
        (id, rig.dialled().last().map(|d| d.0))
    };
    let (id, stream) = send(&mut rig, b"hello".to_vec());
    let stream = stream.unwrap();
    rig.stream(stream, StreamEvent::Connected);
    assert_eq!(read_stream(&rig.written(stream).unwrap(), b"", &[], true), Reply::User(b"hello".to_vec()));
    // A fast peer can close the stream before the driver reports that everything is written.
    rig.stream(stream, StreamEvent::Ended);
    assert_eq!(rig.outcome(id), None);
    rig.stream(stream, StreamEvent::Written);
    assert_eq!(rig.outcome(id), Some(Outcome::Ok));
    assert!(rig.is_closed(stream));
    let (id, stream) = send(&mut rig, b"hello".to_vec());
    rig.stream(stream.unwrap(), StreamEvent::Failed("refused".into()));
    assert_eq!(
        rig.outcome(id),
        Some(Outcome::Failed(Failure::Stream(serfdom_proto::swim::ExchangeError::Io("refused".into()))))
    );
    let (id, stream) = send(&mut rig, b"hello".to_vec());
    rig.stream(stream.unwrap(), StreamEvent::Connected);
    rig.millis(10_000);
    assert!(
        matches!(rig.outcome(id), Some(Outcome::Failed(Failure::Stream(reason))) if reason.to_string().contains("timeout"))
    );
    let (id, _) = send(&mut rig, vec![0; 20 << 20]);
    assert_eq!(rig.outcome(id), Some(Outcome::Failed(Failure::MessageTooLong(20 << 20))));
    assert_eq!(rig.due(), None);
}

#[test]
fn new_peer_gets_stream_while_attacker_uses_all() {
    let mut config = config();
    config.limits.max_streams = 20;
    let mut rig = Rig::with(config);
    let attacker = |i: u16| Address::new(&[10, 9, 9, (i % 2) as u8], 1000 + i);
    let first: Vec<_> = (0..50).map(|i| rig.accept_from(attacker(i))).collect();
    assert_eq!(first.iter().filter(|id| rig.is_closed(**id)).count(), 30);
    assert!(!rig.is_closed(first[49]), "the latest is served");
    let id = rig.accept_from(address(2));
    // Further streams of the attacker replace its own.
    for i in 50..100 {
        rig.accept_from(attacker(i));
    }
    rig.stream(id, StreamEvent::Data(&push_pull(true, &[NodeClaim::of(2, 1)], b"")));
    assert!(rig.written(id).is_some() && rig.has_member("n2"));
    // Streams of members stay open, even if the attacker uses a new address for each stream.
    let member = rig.accept_from(Address::new(address(2).host.as_bytes(), 999));
    for i in 0..100 {
        rig.accept_from(Address::new(&[10, 9, 8, i], 1000));
    }
    assert!(!rig.is_closed(member));
    // Streams that this node opens do not count.
    let peers = vec![rig.unnamed_peer(3)];
    rig.command(|id| Command::Join { id, peers });
    assert_eq!(rig.dialled().len(), 1);
}

#[test]
fn stream_that_holds_most_bytes_is_closed_at_the_limit() {
    let mut config = config();
    config.limits.max_stream_bytes = 8 * 10_000;
    let mut rig = Rig::with(config);
    let attacker = |i: u16| Address::new(&[10, 9, 9, 9], 1000 + i);
    let held: Vec<_> = (0..4).map(|i| rig.accept_from(attacker(i))).collect();
    for id in &held {
        rig.stream(*id, StreamEvent::Data(&user(9000, &[1; 2400])));
    }
    assert!(held.iter().all(|id| !rig.is_closed(*id)));
    let honest = rig.accept_from(address(2));
    rig.stream(honest, StreamEvent::Data(&push_pull(true, &[NodeClaim::of(2, 1)], &[7; 1000])));
    assert!(rig.written(honest).is_some(), "the stream that sends a request is served");
    assert_eq!(held.iter().filter(|id| rig.is_closed(**id)).count(), 1);
    // Hosts with a member may hold more bytes than others.
    let member = rig.accept_from(Address::new(address(2).host.as_bytes(), 999));
    rig.stream(member, StreamEvent::Data(&user(90_000, &[1; 60_000])));
    assert!(!rig.is_closed(member));
    // A stream that exceeds the limit by itself is closed.
    let id = rig.accept_from(attacker(9));
    rig.stream(id, StreamEvent::Data(&user(90_000, &[1; 9000])));
    rig.stream(id, StreamEvent::Data(&[1; 9000]));
    assert!(rig.is_closed(id));
}

/// A node of another cluster may have the address of a former member.
#[test]
fn join_with_named_peer_checks_its_name_first() {
    let mut rig = Rig::with(config());
    let join = |rig: &mut Rig| {
        rig.forget();
        let peers = vec![rig.peer(2)];
        let id = rig.command(|id| Command::Join { id, peers });
        let (stream, _) = rig.dialled()[0];
        rig.stream(stream, StreamEvent::Connected);
        let asked = read_stream(&rig.written(stream).unwrap(), b"", &[], true);
        assert!(matches!(asked, Reply::Ping(Decoded::Ping { node, .. }) if node == "n2"));
        (id, stream)
    };
    // A node with another name closes the stream without an ack.
    let (id, stream) = join(&mut rig);
    rig.stream(stream, StreamEvent::Written);
    rig.stream(stream, StreamEvent::Ended);
    let Some(Outcome::Joined { contacted, failed }) = rig.outcome(id) else { panic!() };
    assert_eq!((contacted.len(), rig.dialled().len()), (0, 1), "no state was sent");
    assert_eq!(failed[0].1.to_string(), "a node other than 'n2' uses this address");
    let (id, stream) = join(&mut rig);
    rig.stream(stream, StreamEvent::Data(&ack(1, None)));
    assert!(rig.is_closed(stream));
    let (stream, to) = rig.dialled()[1].clone();
    assert_eq!(to, address(2));
    rig.stream(stream, StreamEvent::Connected);
    rig.stream(stream, StreamEvent::Data(&push_pull(true, &[NodeClaim::of(2, 1)], b"")));
    assert!(matches!(rig.outcome(id), Some(Outcome::Joined { contacted, .. }) if contacted.len() == 1));
}

/// A driver that reuses the ID of an open stream must not replace that stream.
#[test]
fn accepted_stream_with_id_in_use_is_ignored() {
    let mut rig = Rig::with(config());
    let peers = vec![rig.unnamed_peer(2)];
    let id = rig.command(|id| Command::Join { id, peers });
    let (stream, _) = rig.dialled()[0];
    rig.stream(stream, StreamEvent::Accepted { from: address(7) });
    rig.stream(stream, StreamEvent::Failed("no".into()));
    assert!(rig.outcome(id).is_some());
    assert_eq!(rig.due(), None);
    rig.stream(StreamId(1000), StreamEvent::Accepted { from: address(7) });
    assert!(rig.is_closed(StreamId(1000)), "even numbers are ours");
}

#[test]
fn join_with_label_and_key_succeeds() {
    let keys = vec![key(3)];
    let mut rig = Rig::with(Config { keys: keys.clone(), label: b"lbl".to_vec(), ..config() });
    let peers = vec![rig.unnamed_peer(2)];
    let id = rig.command(|id| Command::Join { id, peers });
    let (stream, _) = rig.dialled()[0];
    rig.stream(stream, StreamEvent::Connected);
    let asked = rig.written(stream).unwrap();
    assert_eq!(asked[..6], [0xf4, 3, b'l', b'b', b'l', 10]);
    assert!(matches!(read_stream(&asked, b"lbl", &keys, true), Reply::State { join: true, .. }));
    // A reply has no label header, but its encryption authenticates the label.
    let mut out = Vec::new();
    let seal = serfdom_proto::wire::stream::StreamSeal {
        label: b"lbl",
        send_label_header: false,
        key: keys.first(),
        compress: Some(serfdom_proto::wire::compress::Compression::Lzw),
    };
    let plain = push_pull(true, &[NodeClaim::of(2, 1)], b"");
    serfdom_proto::wire::stream::seal_stream(&plain, &seal, &[1; 12], &mut Default::default(), &mut out);
    for piece in out.chunks(11) {
        rig.stream(stream, StreamEvent::Data(piece));
    }
    assert!(matches!(rig.outcome(id), Some(Outcome::Joined { contacted, .. }) if contacted.len() == 1));
    assert!(rig.has_member("n2"));
}

/// At most 127 replies to push/pulls are written at the same time. At the limit, the oldest one is dropped.
#[test]
fn push_pull_is_answered_while_other_peers_do_not_read_replies() {
    let mut rig = Rig::with(config());
    let ids: Vec<_> = (0..130)
        .map(|_| {
            let id = rig.accept();
            rig.stream(id, StreamEvent::Data(&push_pull(false, &[], b"")));
            id
        })
        .collect();
    assert!(ids.iter().all(|id| rig.written(*id).is_some()));
    assert!(ids.iter().enumerate().all(|(at, id)| rig.is_closed(*id) == (at < 3)));
}

/// Delivers a whole join of node `i`, whose turn has not come yet.
fn join_of(rig: &mut Rig, i: usize, user_state: &[u8]) -> StreamId {
    let id = rig.accept();
    let request = push_pull(true, &[NodeClaim::of(i, 1)], user_state);
    rig.feed(Input::Stream { id, event: StreamEvent::Data(&request) });
    id
}

#[test]
fn join_whose_connection_breaks_before_its_turn_adds_no_member() {
    for size in [0, 1 << 20] {
        let mut rig = Rig::with(config());
        let id = join_of(&mut rig, 2, &vec![0; size]);

        rig.stream(id, StreamEvent::Failed("reset".into()));
        rig.millis(100);

        assert!(!rig.has_member("n2") && rig.written(id).is_none() && !rig.is_closed(id), "{size} bytes");
    }
}

#[test]
fn join_of_a_peer_that_has_closed_its_side_counts_only_if_it_takes_the_reply() {
    for (size, has_given_up) in [(0, true), (0, false), (1 << 20, true), (1 << 20, false)] {
        let mut rig = Rig::with(config());
        let id = join_of(&mut rig, 2, &vec![0; size]);
        rig.stream(id, StreamEvent::Ended);

        rig.millis(40);
        assert_eq!(rig.written(id).map(|bytes| bytes.len()), Some(1));
        rig.stream(id, StreamEvent::Written);
        rig.millis(50);
        assert!(matches!(rig.reply(&rig.written(id).unwrap()), Reply::State { .. }) && !rig.has_member("n2"));

        rig.stream(
            id,
            if has_given_up { StreamEvent::Failed("broken pipe".into()) } else { StreamEvent::Written },
        );
        assert_eq!((rig.has_member("n2"), rig.is_closed(id)), (!has_given_up, !has_given_up));
    }
}

#[test]
fn slow_seed_serves_a_few_joins_in_each_turn_and_closes_those_that_have_waited_too_long() {
    // Three replies of this size fill a step.
    let mut rig = Rig::among(700, Config { compression: false, ..config() });
    let ids: Vec<_> = (701..713).map(|i| join_of(&mut rig, i, b"")).collect();

    for served in [3, 6, 9] {
        rig.jump(Duration::from_secs(2));
        assert_eq!(ids.iter().filter(|id| rig.written(**id).is_some()).count(), served);
    }

    assert!(ids[9..].iter().all(|id| rig.is_closed(*id)));
    assert_eq!(rig.gossip.members().present(), 709);
}

#[test]
fn steps_do_not_let_a_complete_reply_time_out() {
    let mut rig = Rig::with(Config { stream_timeout: Duration::from_millis(12), ..rig_config() });
    let peers = vec![rig.unnamed_peer(2)];
    rig.command(|id| Command::Join { id, peers });
    let (id, _) = rig.dialled()[0];
    rig.stream(id, StreamEvent::Connected);

    rig.stream(id, StreamEvent::Data(&push_pull(true, &[NodeClaim::of(2, 1)], &vec![0; 1 << 20])));
    rig.pass(Duration::from_millis(40));

    assert!(rig.has_member("n2"));
}
