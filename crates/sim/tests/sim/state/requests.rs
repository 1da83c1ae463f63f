//! Requests to one member.

use std::time::Duration;

use serfdom_proto::serf::{BODY_MAX, Command, Event, Failure, Outcome, Request, RequestError};
use serfdom_proto::swim::CommandId;
use serfdom_proto::wire::encrypt::Key;
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{MS, SECOND, cluster, formed, node, outcome, restart, unmarked};

fn send(sim: &mut Sim, from: NodeIndex, to: NodeIndex, body: Vec<u8>, timeout: Duration) -> CommandId {
    let to = sim.name(to);
    sim.command(from, |id| Command::Request { id, to, body, timeout })
}

#[track_caller]
fn received(sim: &mut Sim, recipient: NodeIndex) -> Request {
    let until = sim.now() + SECOND;
    loop {
        if let (at, Event::Request(request)) = sim.advance(until).expect("a request arrives") {
            assert_eq!(at, recipient);
            return request;
        }
    }
}

fn reply(sim: &mut Sim, at: NodeIndex, request: &Request, response: Result<Vec<u8>, String>) -> CommandId {
    sim.command(at, |id| Command::Reply { id, key: request.key, response })
}

#[track_caller]
fn error(sim: &mut Sim, id: CommandId) -> RequestError {
    match outcome(sim, id) {
        Outcome::Failed(Failure::Request(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn request_and_response_carry_up_to_a_mebibyte() {
    let mut encrypted = Sim::lan(0);
    encrypted.gossip.keys = vec![Key::new(&[7; 16]).unwrap()];
    for sim in &mut [cluster(3), formed(3, &encrypted)] {
        for (to, size) in [(1, 0), (1, BODY_MAX), (0, 5)] {
            let id = send(sim, 0, to, vec![1; size], SECOND);
            let request = received(sim, to);
            assert!(
                request.from == sim.name(0) && *request.body == *vec![1; size] && request.timeout == SECOND
            );

            reply(sim, to, &request, Ok(vec![2; size]));
            assert!(matches!(outcome(sim, id), Outcome::Response(body) if body == vec![2; size]));
        }
    }
}

#[test]
fn longer_bodies_are_refused() {
    let sim = &mut cluster(2);
    let id = send(sim, 0, 1, vec![0; BODY_MAX + 1], SECOND);
    assert_eq!(error(sim, id), RequestError::TooLong(BODY_MAX + 1));

    send(sim, 0, 1, Vec::new(), SECOND);
    let request = received(sim, 1);
    let id = reply(sim, 1, &request, Ok(vec![0; BODY_MAX + 1]));
    assert_eq!(error(sim, id), RequestError::TooLong(BODY_MAX + 1));
}

#[test]
fn rejection_has_a_reason_of_limited_length() {
    let sim = &mut cluster(2);
    let id = send(sim, 0, 1, Vec::new(), SECOND);
    let request = received(sim, 1);

    reply(sim, 1, &request, Err("€".repeat(200)));
    assert_eq!(error(sim, id), RequestError::Rejected("€".repeat(170)));
    let again = reply(sim, 1, &request, Ok(Vec::new()));
    assert_eq!(error(sim, again), RequestError::Closed);
}

#[test]
fn request_without_a_response_times_out() {
    let sim = &mut cluster(2);
    let began = sim.now();
    let id = send(sim, 0, 1, Vec::new(), SECOND);
    let request = received(sim, 1);
    assert_eq!((error(sim, id), sim.now().since(began)), (RequestError::Timeout, SECOND));

    sim.run(10 * MS);
    let late = reply(sim, 1, &request, Ok(Vec::new()));
    assert_eq!(error(sim, late), RequestError::Closed);
}

#[test]
fn request_to_an_unmarked_member_is_not_sent() {
    let sim = &mut cluster(1);
    sim.add(unmarked(1)).unwrap();
    sim.join(1, 0);
    sim.run(SECOND);

    let id = send(sim, 0, 1, Vec::new(), SECOND);
    assert_eq!(error(sim, id), RequestError::Unsupported(sim.name(1)));
    sim.run(SECOND);
    assert_eq!(node(sim, 1).stats().state_messages, 0);
}

#[test]
fn request_to_a_crashed_member_fails_before_its_timeout() {
    let sim = &mut cluster(3);
    let delivered = send(sim, 0, 1, Vec::new(), 600 * SECOND);
    received(sim, 1);
    sim.kill(1);

    let refused = send(sim, 0, 1, Vec::new(), 600 * SECOND);
    assert!(matches!(error(sim, refused), RequestError::Stream(_)));
    assert_eq!(error(sim, delivered), RequestError::NoMember(sim.name(1)));
    let late = send(sim, 0, 1, Vec::new(), 600 * SECOND);
    assert_eq!(error(sim, late), RequestError::NoMember(sim.name(1)));
}

#[test]
fn pending_requests_are_limited_on_both_sides() {
    let sim = &mut cluster(3);
    for _ in 0..4096 {
        send(sim, 0, 1, Vec::new(), 60 * SECOND);
    }
    let id = send(sim, 0, 1, Vec::new(), SECOND);
    assert_eq!(error(sim, id), RequestError::TooManyRequests);

    sim.run(5 * SECOND);
    assert_eq!(node(sim, 1).stats().requests_received, 4096);

    // Another member still gets half of what is left.
    for _ in 0..2048 {
        send(sim, 2, 1, Vec::new(), 60 * SECOND);
    }
    sim.run(5 * SECOND);
    assert_eq!(node(sim, 1).stats().requests_received, 4096 + 2048);
    let id = send(sim, 2, 1, Vec::new(), SECOND);
    assert!(matches!(error(sim, id), RequestError::Rejected(reason) if reason.contains("too many")));
}

#[test]
fn requests_that_have_timed_out_are_not_sent_later_and_delay_no_others() {
    let sim = &mut cluster(3);
    sim.power_off(1);
    for _ in 0..2 {
        for _ in 0..4096 {
            send(sim, 0, 1, Vec::new(), 100 * MS);
        }
        sim.run(200 * MS);
    }

    let id = send(sim, 0, 2, Vec::new(), SECOND);
    let request = received(sim, 2);
    reply(sim, 2, &request, Ok(Vec::new()));
    assert!(matches!(outcome(sim, id), Outcome::Response(_)));
}

#[test]
fn messages_for_a_failed_member_are_dropped() {
    let sim = &mut cluster(3);
    sim.power_off(1);
    for _ in 0..1000 {
        send(sim, 0, 1, Vec::new(), 600 * SECOND);
    }
    sim.run(30 * SECOND);

    restart(sim, 1, 0);
    sim.run(30 * SECOND);
    assert_eq!(node(sim, 1).stats().requests_received, 0);
}

#[test]
fn both_sides_wait_for_at_most_ten_minutes() {
    let sim = &mut cluster(2);
    let id = send(sim, 0, 1, Vec::new(), Duration::MAX);
    assert_eq!(received(sim, 1).timeout, 600 * SECOND);

    sim.run(599 * SECOND);
    assert_eq!(error(sim, id), RequestError::Timeout);
}
