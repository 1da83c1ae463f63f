//! Sending queries, and responding to them.

use alloc::borrow::Cow;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{Address, CommandId};
use crate::wire::list::List;
use crate::wire::msgpack::Reader;
use crate::wire::serf::{self, FLAG_ACK, Filter, MessageKind, QueryResponse};

use super::{Bench, config, message};
use crate::serf::queries::default_timeout;
use crate::serf::{
    Command, Config, Event, Failure, Outcome, Query, QueryEvent, QueryOutcome, QueryReply, RespondError,
};

pub(super) const SECOND: Duration = Duration::from_secs(1);
const QUERY: CommandId = CommandId(100);

/// What a node reports about a query that it sent.
#[derive(Debug, PartialEq)]
pub(super) enum Received {
    Ack(String),
    Response(String, Vec<u8>),
    End(QueryOutcome),
}

fn ack(from: &str) -> Received {
    Received::Ack(from.into())
}

pub(super) fn response(from: &str, payload: &[u8]) -> Received {
    Received::Response(from.into(), payload.into())
}

impl Bench {
    /// A node with the members `foo` and `bar`, and with empty queues.
    pub(super) fn of_three() -> Self {
        Self::of_three_with(config())
    }

    pub(super) fn of_three_with(config: Config) -> Self {
        let mut bench = Self::with(config);
        bench.alive_with("foo", b"\xff\x81\xa4role\xa3web", 7946);
        bench.alive("bar");
        bench.broadcasts();
        bench.posts();
        bench.events();
        bench
    }

    /// Sends a query. Returns the gossiped message.
    pub(super) fn ask(&mut self, query: Query) -> Vec<u8> {
        self.command(Command::Query { id: QUERY, query });
        let mut sent = self.broadcasts();
        assert_eq!(sent.len(), 1);
        sent.remove(0)
    }

    fn refused(&mut self, query: Query) -> Failure {
        self.command(Command::Query { id: QUERY, query });
        assert_eq!(self.broadcasts(), Vec::<Vec<u8>>::new());
        match self.outcomes().remove(0) {
            (100, Outcome::Failed(reason)) => reason,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn received(&mut self) -> Vec<Received> {
        let received = |event| match event {
            Event::QueryReply { id, answer } => {
                assert_eq!(id, QUERY);
                Some(match answer {
                    QueryReply::Ack { from } => Received::Ack(from.to_string()),
                    QueryReply::Response { from, payload } => Received::Response(from.to_string(), payload),
                })
            }
            Event::QueryEnded { id: QUERY, reason } => Some(Received::End(reason)),
            _ => None,
        };
        self.events().into_iter().filter_map(received).collect()
    }

    pub(super) fn received_queries(&mut self) -> Vec<QueryEvent> {
        let query = |event| match event {
            Event::Query(query) => Some(query),
            _ => None,
        };
        self.events().into_iter().filter_map(query).collect()
    }

    /// Delivers a response or an ack from a member.
    pub(super) fn answer(&mut self, query: &[u8], from: &str, flags: u32, payload: Option<&[u8]>) {
        let query = read_query(query);
        let answer = answer_to(&query, from, flags, payload);
        self.datagram(&[&[8], &*answer].concat());
    }

    pub(super) fn respond(&mut self, query: &QueryEvent, payload: &[u8]) -> Result<(), RespondError> {
        self.command(Command::Respond { id: CommandId(7), key: query.key, payload: payload.into() });
        match self.outcomes().remove(0).1 {
            Outcome::Ok => Ok(()),
            Outcome::Failed(Failure::Respond(reason)) => Err(reason),
            other => panic!("{other:?}"),
        }
    }
}

pub(super) fn read_query(bytes: &[u8]) -> serf::Query<'_> {
    let (kind, body) = MessageKind::split(bytes).unwrap();
    assert_eq!(kind, MessageKind::Query);
    serf::Query::read(&mut Reader::new(body)).unwrap()
}

pub(super) fn read_answer(bytes: &[u8]) -> QueryResponse<'_> {
    let (kind, body) = MessageKind::split(bytes).unwrap();
    assert_eq!(kind, MessageKind::QueryResponse);
    QueryResponse::read(&mut Reader::new(body)).unwrap()
}

pub(super) fn answer_to(query: &serf::Query<'_>, from: &str, flags: u32, payload: Option<&[u8]>) -> Vec<u8> {
    let (ltime, id) = (query.ltime, query.id);
    let answer =
        QueryResponse { ltime, id, from: from.as_bytes(), flags, payload: payload.map(Cow::Borrowed) };
    message(MessageKind::QueryResponse, |w| answer.write(w))
}

/// The address of member `foo`.
pub(super) fn foo() -> Address {
    Address::new(&[10, 0, 0, 2], 7946)
}

/// A query from `foo`.
pub(super) fn wire(ltime: u64) -> serf::Query<'static> {
    serf::Query {
        ltime,
        id: 70 + ltime as u32,
        addr: (&[10, 0, 0, 2][..]).into(),
        port: 7946,
        source_node: b"foo",
        timeout: 1_000_000_000,
        name: b"load",
        ..serf::Query::default()
    }
}

pub(super) fn encode(query: &serf::Query<'_>) -> Vec<u8> {
    message(MessageKind::Query, |w| query.write(w))
}

fn tag(tag: &str, expr: &str) -> Vec<u8> {
    let mut bytes = vec![];
    Filter::Tag { tag: tag.as_bytes(), expr: expr.as_bytes() }.write(&mut bytes);
    bytes
}

fn nodes(names: &[&str]) -> Vec<u8> {
    let names: Vec<&[u8]> = names.iter().map(|name| name.as_bytes()).collect();
    let mut bytes = vec![];
    Filter::Nodes(List::of(&names)).write(&mut bytes);
    bytes
}

/// Returns whether a query with these filters is delivered.
fn is_delivered(bench: &mut Bench, filters: &[Vec<u8>]) -> bool {
    let ltime = bench.node.gauges().query_time;
    let filters: Vec<Cow<'_, [u8]>> = filters.iter().map(|filter| filter.as_slice().into()).collect();
    let bytes = encode(&serf::Query { filters: List::of(&filters), ..wire(ltime) });
    let may_pass = bytes.len() <= bench.node.layer().context().queues.room();
    assert_eq!(bench.message(&bytes), may_pass, "it is forwarded in any case");
    !bench.received_queries().is_empty()
}

#[test]
fn query_is_gossiped_with_all_options() {
    let mut bench = Bench::of_three();
    let query = Query::new("load")
        .with_payload(*b"hi")
        .to_nodes(["n11", "n13"])
        .to_tag("role", "^w")
        .to_tag("dc", "")
        .with_acks()
        .with_relays(1)
        .with_timeout(SECOND * 3);
    let sent = bench.ask(query);
    let query = read_query(&sent);
    let filters: Vec<Cow<'_, [u8]>> =
        [nodes(&["n11", "n13"]), tag("dc", ""), tag("role", "^w")].map(Cow::Owned).into();
    let want = serf::Query {
        ltime: 1,
        id: query.id,
        addr: (&[10, 0, 0, 1][..]).into(),
        port: 7946,
        source_node: b"me",
        filters: List::of(&filters),
        flags: FLAG_ACK,
        relay_factor: 1,
        timeout: 3_000_000_000,
        name: b"load",
        payload: Some((&b"hi"[..]).into()),
    };
    assert_eq!(query, want);
    assert!(query.id < 1 << 31);

    let bare = bench.ask(Query::new(""));
    let bare = read_query(&bare);
    assert!(bare.filters == List::absent() && bare.payload.is_none() && bare.flags == 0 && bare.ltime == 2);
}

// For a single node this is `gossip_interval` × `query_timeout_mult`.
#[test]
fn default_timeout_grows_with_member_count() {
    let table: serde_json::Value =
        serde_json::from_str(include_str!("../../../testdata/query_timeouts.json")).unwrap();
    for row in table["rows"].as_array().unwrap() {
        let [interval, mult, n, timeout] = core::array::from_fn(|i| row[i].as_u64().unwrap());
        let mut config = config();
        config.gossip.gossip_interval = Duration::from_nanos(interval);
        config.query_timeout_mult = mult as u32;
        assert_eq!(default_timeout(&config, n as usize), Duration::from_nanos(timeout), "{row}");
    }
    let mut bench = Bench::new();
    bench.ask(Query::new("q").with_timeout(Duration::ZERO));
    let asked = Outcome::QueryStarted { ltime: 1, timeout: Duration::from_millis(3200), present: 1 };
    assert_eq!(bench.outcomes(), [(100, asked)]);
}

#[test]
fn too_long_or_unsupported_query_is_rejected() {
    let mut bench = Bench::new();
    let reason = bench.refused(Query::new("q").with_payload([0; 1024]));
    assert_eq!(
        (reason.to_string().as_str(), &reason),
        ("query exceeds limit of 1024 bytes", &Failure::QueryTooLong(1024))
    );
    // A query that does not fit in a datagram cannot be gossiped, whatever the configured limit.
    let mut bench = Bench::with(Config { query_size_limit: 9000, ..config() });
    let room = bench.node.layer().context().queues.room();
    bench.ask(Query::new("q").with_payload([0; 1200]));
    bench.events();
    assert_eq!(bench.refused(Query::new("q").with_payload([0; 1400])), Failure::QueryTooLong(room));
    let mut bench = Bench::with(Config { protocol_version: 3, ..config() });
    assert_eq!(bench.refused(Query::new("q")), Failure::NotSupported);
}

#[test]
fn responses_are_reported_on_arrival_and_last_one_ends_query() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q").with_acks());
    assert_eq!(bench.received(), [ack("me")]);
    bench.answer(&query, "foo", FLAG_ACK, None);
    bench.answer(&query, "foo", 0, Some(b"1"));
    assert_eq!(bench.received(), [ack("foo"), response("foo", b"1")]);
    bench.answer(&query, "bar", 0, None);
    bench.answer(&query, "me", 0, Some(b"2"));
    assert_eq!(bench.received(), [response("bar", b""), response("me", b"2")]);
    bench.answer(&query, "bar", FLAG_ACK, None);
    assert_eq!(bench.received(), [ack("bar"), Received::End(QueryOutcome::Complete)]);
    bench.wait(SECOND * 60);
    bench.answer(&query, "bar", FLAG_ACK, None);
    assert_eq!(bench.received(), []);
    assert_eq!(bench.node.stats().late_answers, 1);
}

#[test]
fn duplicate_acks_and_responses_are_dropped() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q").with_acks());
    bench.received();
    for _ in 0..3 {
        bench.answer(&query, "foo", 0, Some(b"1"));
        bench.answer(&query, "foo", FLAG_ACK, None);
    }
    assert_eq!(bench.received(), [response("foo", b"1"), ack("foo")]);
    let stats = *bench.node.stats();
    assert_eq!((stats.query_acks, stats.query_duplicate_acks), (2, 2), "the first is our own");
    assert_eq!((stats.query_responses, stats.query_duplicate_responses), (1, 2));
}

#[test]
fn unrequested_ack_is_dropped() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q"));
    bench.answer(&query, "foo", FLAG_ACK, None);
    assert_eq!(bench.received(), []);
    assert_eq!(bench.node.stats().query_duplicate_acks, 1);
}

#[test]
fn incomplete_query_ends_after_timeout() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q").with_timeout(SECOND));
    bench.answer(&query, "foo", 0, None);
    bench.wait(SECOND - Duration::from_nanos(1));
    assert_eq!(bench.received(), [response("foo", b"")]);
    bench.wait(Duration::from_nanos(1));
    assert_eq!(bench.received(), [Received::End(QueryOutcome::TimedOut)]);
}

#[test]
fn query_waits_only_for_members_that_match_its_filters() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q").to_tag("role", "w.b").to_nodes(["foo", "me"]));
    // Responses from other members are reported, but not required.
    bench.answer(&query, "bar", 0, None);
    bench.answer(&query, "foo", 0, None);
    let end = Received::End(QueryOutcome::Complete);
    assert_eq!(bench.received(), [response("bar", b""), response("foo", b""), end]);
    bench.ask(Query::new("q").to_nodes(["nobody"]));
    assert_eq!(bench.received(), [Received::End(QueryOutcome::Complete)]);
}

#[test]
fn query_does_not_wait_for_failed_members() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q").to_nodes(["foo", "bar"]));
    bench.answer(&query, "foo", 0, None);
    bench.received();
    bench.dead("bar", "foo");
    assert_eq!(bench.received(), [Received::End(QueryOutcome::Complete)]);
    // A member that responds and then fails is counted once.
    bench.alive("bar");
    let query = bench.ask(Query::new("q").to_nodes(["foo", "bar"]));
    bench.answer(&query, "bar", 0, None);
    bench.dead("bar", "foo");
    bench.answer(&query, "bar", 0, None);
    assert_eq!(bench.received(), [response("bar", b"")]);
}

#[test]
fn until_timeout_query_ends_after_timeout_only() {
    let mut bench = Bench::new();
    bench.events();
    let query = bench.ask(Query::new("q").until_timeout());
    bench.answer(&query, "me", 0, None);
    bench.alive("late");
    bench.answer(&query, "late", 0, None);
    assert_eq!(bench.received(), [response("me", b""), response("late", b"")]);
    bench.wait(SECOND * 4);
    assert_eq!(bench.received(), [Received::End(QueryOutcome::TimedOut)]);
}

// Other members may support the expression.
#[test]
fn query_with_invalid_regex_is_sent_and_times_out() {
    let mut bench = Bench::new();
    bench.events();
    let sent = bench.ask(Query::new("q").to_tag("role", "("));
    assert_eq!(read_query(&sent).filters.len(), 1);
    assert_eq!(bench.received(), []);
    bench.wait(SECOND * 4);
    assert_eq!(bench.received(), [Received::End(QueryOutcome::TimedOut)]);
}

#[test]
fn closing_query_or_shutdown_ends_it() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q"));
    bench.command(Command::CloseQuery { id: QUERY });
    bench.command(Command::CloseQuery { id: QUERY });
    bench.answer(&query, "foo", 0, None);
    assert_eq!(bench.received(), [Received::End(QueryOutcome::Closed)]);
    bench.ask(Query::new("q"));
    bench.command(Command::Shutdown { id: CommandId(1) });
    assert_eq!(bench.received(), [Received::End(QueryOutcome::Closed)]);
    assert_eq!(bench.refused(Query::new("q")), Failure::Shutdown);
}

#[test]
fn concurrent_queries_receive_their_own_responses() {
    let mut bench = Bench::of_three();
    let first = bench.ask(Query::new("q"));
    bench.command(Command::Query { id: CommandId(101), query: Query::new("q") });
    let second = bench.broadcasts().remove(0);
    assert_ne!(read_query(&first).ltime, read_query(&second).ltime);
    bench.answer(&first, "foo", 0, Some(b"1"));
    bench.answer(&second, "foo", 0, Some(b"2"));
    let answers: Vec<(u64, Vec<u8>)> = bench
        .events()
        .into_iter()
        .filter_map(|event| match event {
            Event::QueryReply { id, answer: QueryReply::Response { payload, .. } } => Some((id.0, payload)),
            _ => None,
        })
        .collect();
    assert_eq!(answers, [(100, b"1".to_vec()), (101, b"2".to_vec())]);
}

#[test]
fn responses_from_strangers_or_to_unknown_queries_are_rejected() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q"));
    bench.answer(&query, "stranger", 0, None);
    assert_eq!(bench.node.stats().refused_answers, 1);
    let other = serf::Query { id: read_query(&query).id ^ 1, ..read_query(&query) };
    bench.answer(&encode(&other), "foo", 0, None);
    let other = serf::Query { ltime: read_query(&query).ltime + 1, ..read_query(&query) };
    bench.answer(&encode(&other), "foo", 0, None);
    assert_eq!(bench.node.stats().late_answers, 2);
    assert_eq!(bench.received(), []);
}

#[test]
fn pending_queries_are_bounded() {
    let mut bench = Bench::new();
    let ask = |bench: &mut Bench| {
        bench.command(Command::Query { id: QUERY, query: Query::new("q") });
        let reported = bench.events();
        reported
            .iter()
            .any(|event| matches!(event, Event::Done { outcome: Outcome::QueryStarted { .. }, .. }))
    };
    // At the limit, a new query ends the oldest one.
    let begun = 70_000;
    assert!((0..begun).all(|_| ask(&mut bench)));
    let running = bench.node.layer().queries().running();
    assert!((10_000..begun).contains(&running), "{running}");
    bench.wait(SECOND * 4);
    assert_eq!((bench.received().len(), bench.node.layer().queries().running()), (running, 0));
}

// Queries of one Lamport time differ by their ID.
#[test]
fn received_query_is_delivered_once_with_all_fields() {
    let mut bench = Bench::of_three();
    let query = serf::Query { payload: Some((&b"hi"[..]).into()), ..wire(5) };
    for id in [1, 2, 1] {
        bench.datagram(&[&[8], &*encode(&serf::Query { id, ..query.clone() })].concat());
    }
    let reported = bench.received_queries();
    assert_eq!(reported.len(), 2);
    let QueryEvent { ltime, name, payload, source, timeout, .. } = &reported[0];
    assert_eq!(
        (*ltime, name.as_bytes(), &payload[..], source.as_bytes()),
        (5, &b"load"[..], &b"hi"[..], &b"foo"[..])
    );
    assert_eq!(*timeout, SECOND);
    assert_eq!(bench.posts(), [], "no ack was asked for");
}

// A missing tag is matched as an empty one.
#[test]
fn query_is_delivered_only_if_all_filters_match() {
    let tags = [("role".into(), "webserver".into()), ("dc".into(), "east-aws".into())].into();
    let mut bench = Bench::of_three_with(Config { tags, ..config() });
    let me = || nodes(&["foo", "me"]);
    for (filters, want) in [
        (vec![], true),
        (vec![me(), tag("role", "^web"), tag("dc", "aws$")], true),
        (vec![nodes(&["foo", "bar"]), tag("role", "^web")], false),
        (vec![nodes(&[])], false),
        (vec![me(), tag("other", "cool")], false),
        (vec![me(), tag("other", "^$")], true),
        (vec![me(), tag("role", "db")], false),
        (vec![me(), tag("role", "")], true),
    ] {
        assert_eq!(is_delivered(&mut bench, &filters), want, "{filters:?}");
    }
    assert_eq!(bench.node.stats().bad_filters, 0);
}

#[test]
fn invalid_filter_matches_no_node() {
    let mut bench = Bench::of_three();
    let many = vec![tag("role", ""); 1000];
    let bad: [&[Vec<u8>]; 8] = [
        &[vec![]],
        &[vec![7, 0x90]],
        &[vec![0]],
        &[vec![0, 0xc1]],
        &[vec![1, 0x81]],
        &[tag("role", "(")],
        &[tag("role", &"a{1000}".repeat(100))],
        &many,
    ];
    for (n, filters) in bad.into_iter().enumerate() {
        assert!(!is_delivered(&mut bench, filters), "{n}");
        assert_eq!(bench.node.stats().bad_filters, n as u64 + 1);
    }
    assert!(is_delivered(&mut bench, &[]));
    bench.wait(SECOND * 10);
    let filters = [tag("role", "(").into()];
    bench.message(&encode(&serf::Query { filters: List::of(&filters), ..wire(50) }));
    let lines = bench.notices();
    let words = "failed to compile filter regex ((): error parsing regexp: ";
    assert!(lines.iter().any(|line| line.starts_with(words)), "{lines:?}");
}

#[test]
fn regex_filters_are_rate_limited() {
    let mut bench = Bench::of_three();
    let matched = (0..1000).filter(|_| is_delivered(&mut bench, &[tag("role", "^$")])).count();
    assert!((100..1000).contains(&matched), "{matched}");
    // Members and strangers have separate limits.
    let filters = [tag("role", "^$").into()];
    let stranger = serf::Query { source_node: b"stranger", filters: List::of(&filters), ..wire(5000) };
    bench.message(&encode(&stranger));
    assert_eq!(bench.received_queries().len(), 1);
    bench.wait(SECOND);
    assert!(is_delivered(&mut bench, &[tag("role", "^$")]));
}

#[test]
fn large_regex_filters_have_lower_rate_limit() {
    let tags = [("role".into(), "ε".repeat(200))].into();
    let mut bench = Bench::of_three_with(Config { tags, ..config() });
    let large = tag("role", r"^\pL{1,5}");
    let matched = (0..100).filter(|_| is_delivered(&mut bench, core::slice::from_ref(&large))).count();
    assert!((10..30).contains(&matched), "{matched}");
    assert!(is_delivered(&mut bench, &[tag("role", "ε$")]), "others are still looked at");
}

#[test]
fn regex_filters_that_are_slow_to_compile_have_lowest_rate_limit() {
    for expression in [r"(?i)\p{Any}?\p{Any}?".into(), alloc::format!("[{}]?", r"\W".repeat(1200))] {
        let mut bench = Bench::of_three();
        let slow = [tag("role", &expression)];
        let matched = (0..20).filter(|_| is_delivered(&mut bench, &slow)).count();
        assert_eq!(matched, 2, "{expression}");
        bench.wait(SECOND);
        assert!(is_delivered(&mut bench, &slow));
    }
}

#[test]
fn acks_and_responses_are_sent_to_address_in_query() {
    let mut bench = Bench::of_three();
    bench.message(&encode(&serf::Query { flags: FLAG_ACK, ..wire(5) }));
    let posts = bench.posts();
    let want = QueryResponse { ltime: 5, id: 75, from: b"me", flags: FLAG_ACK, payload: None };
    assert_eq!(posts.iter().map(|(to, m)| (to.clone(), read_answer(m))).collect::<Vec<_>>(), [(foo(), want)]);
    let query = bench.received_queries().remove(0);
    assert_eq!(bench.respond(&query, b"\xff"), Ok(()));
    let posts = bench.posts();
    let want =
        QueryResponse { ltime: 5, id: 75, from: b"me", flags: 0, payload: Some((&b"\xff"[..]).into()) };
    assert_eq!(posts.iter().map(|(to, m)| (to.clone(), read_answer(m))).collect::<Vec<_>>(), [(foo(), want)]);
}

#[test]
fn query_accepts_one_response_until_its_deadline() {
    let mut bench = Bench::of_three();
    let mut ask = |ltime| {
        bench.message(&encode(&wire(ltime)));
        bench.received_queries().remove(0)
    };
    let queries: Vec<QueryEvent> = (5..9).map(&mut ask).collect();
    let room = 1024 - (answer_to(&wire(5), "me", 0, Some(&[0; 100])).len() - 100);
    let too_long = bench.respond(&queries[0], &vec![0; room + 1]);
    assert_eq!(too_long, Err(RespondError::TooLong(1024)));
    assert_eq!(bench.respond(&queries[0], &vec![0; room]), Ok(()));
    assert_eq!(bench.respond(&queries[0], b"x"), Err(RespondError::AlreadySent));
    assert_eq!(bench.posts().len(), 1);
    bench.wait(SECOND);
    assert_eq!(bench.respond(&queries[1], b"x"), Ok(()));
    bench.wait(Duration::from_nanos(1));
    assert_eq!(bench.respond(&queries[2], b"x"), Err(RespondError::PastDeadline));
    assert_eq!(bench.respond(&queries[0], b"x"), Err(RespondError::AlreadySent));
    // The node forgets expired queries when the next one arrives. Their deadline is then the reported reason.
    bench.message(&encode(&wire(20)));
    assert_eq!(bench.respond(&queries[0], b"x"), Err(RespondError::PastDeadline));
    let texts = [RespondError::TooLong(7), RespondError::AlreadySent, RespondError::PastDeadline];
    assert_eq!(
        texts.map(|reason| reason.to_string()),
        ["response exceeds limit of 7 bytes", "response already sent", "response is past the deadline"]
    );
}

#[test]
fn query_with_expired_timeout_is_delivered_and_acknowledged() {
    let mut bench = Bench::of_three();
    for (ltime, timeout) in [(5, 0), (6, -1), (7, i64::MIN)] {
        bench.message(&encode(&serf::Query { timeout, flags: FLAG_ACK, ..wire(ltime) }));
        assert_eq!(bench.posts().len(), 1);
        let query = bench.received_queries().remove(0);
        bench.wait(Duration::from_nanos(1));
        assert_eq!(bench.respond(&query, b"x"), Err(RespondError::PastDeadline));
    }
    bench.message(&encode(&serf::Query { timeout: i64::MAX, ..wire(8) }));
    let query = bench.received_queries().remove(0);
    bench.wait(SECOND);
    assert_eq!(bench.respond(&query, b"x"), Ok(()));
}

#[test]
fn response_to_own_query_needs_no_network() {
    let mut bench = Bench::new();
    bench.events();
    bench.ask(Query::new("q").with_acks().with_relays(3));
    let query = bench.received_queries().remove(0);
    assert_eq!(bench.respond(&query, b"x"), Ok(()));
    assert_eq!(bench.posts(), []);
    assert_eq!((bench.node.stats().query_acks, bench.node.stats().query_responses), (1, 1));
}

#[test]
fn internal_queries_are_not_delivered() {
    let mut bench = Bench::of_three();
    for (n, name) in [&b"_serf_ping"[..], b"_serf_nonsense", b"_serf_"].into_iter().enumerate() {
        assert!(bench.message(&encode(&serf::Query { name, flags: FLAG_ACK, ..wire(5 + n as u64) })));
        assert_eq!(bench.posts().len(), 1, "the ack is the answer");
        assert_eq!(bench.received_queries(), []);
    }
    bench.message(&encode(&serf::Query { name: b"_serf", ..wire(9) }));
    assert_eq!(bench.received_queries().len(), 1);
    bench.ask(Query::new("_serf_ping").with_acks().to_nodes(["me"]));
    assert_eq!(bench.received(), [ack("me")]);
}
