//! Tests of the testbed alone, with a machine that has no protocol.

use std::collections::VecDeque;
use std::time::Duration;

use serfdom_proto::swim::{
    Address, Input, Instant, Machine, Output, Reason, StreamAction, StreamEvent, StreamId, Transmit,
};
use serfdom_sim::{Latency, Link, NodeIndex, Stall, Testbed};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// The ID of the first stream that a machine dials.
const DIALLED: StreamId = StreamId(0);

/// A machine that performs the outputs that a test orders, and reports each other input as text.
#[derive(Debug, Default)]
struct Scripted {
    outputs: VecDeque<Output<String>>,
    deadline: Option<Instant>,
}

impl Machine for Scripted {
    type Command = Output<String>;
    type Event = String;

    fn handle(&mut self, _now: Instant, input: Input<'_, Output<String>>) {
        let text = match input {
            Input::Command(Output::Timeout(deadline, _)) => {
                self.deadline = deadline;
                return;
            }
            Input::Command(output) => {
                self.outputs.push_back(output);
                return;
            }
            Input::Timeout => {
                self.deadline = None;
                "timeout".to_owned()
            }
            Input::Datagram { from, bytes } | Input::CertifiedDatagram { from, bytes, .. } => {
                format!("{} from {from}", String::from_utf8_lossy(bytes))
            }
            Input::Stream { event: StreamEvent::Data(bytes), .. } => String::from_utf8_lossy(bytes).into(),
            Input::Stream { event: StreamEvent::Accepted { from }, .. } => format!("Accepted from {from}"),
            Input::Stream { event, .. } => format!("{event:?}"),
        };
        self.outputs.push_back(Output::Event(text));
    }

    fn poll(&mut self) -> Output<String> {
        self.outputs.pop_front().unwrap_or(Output::Timeout(self.deadline, Reason::Command))
    }
}

fn address(number: u8) -> Address {
    Address::new(&[10, 0, 0, number], 7946)
}

/// Hosts with the addresses 0, 1, …. Each packet takes 1 ms.
fn hosts(count: u8) -> Testbed<Scripted> {
    let mut testbed = Testbed::new(1);
    testbed.network_mut().link = Link { latency: Latency::Fixed(MS), jitter: Duration::ZERO, ..Link::lan() };

    for number in 0..count {
        testbed.add(address(number), Scripted::default());
    }
    testbed
}

/// Sends a datagram from host 0.
fn send(testbed: &mut Testbed<Scripted>, to: Address, text: &str) {
    testbed.command(0, |_| Output::Datagram(Transmit { to, node: None, bytes: text.into() }));
}

/// Performs an action on the stream that host 0 dials.
fn perform(testbed: &mut Testbed<Scripted>, action: StreamAction) {
    testbed.command(0, |_| Output::Stream { id: DIALLED, action });
}

fn dial(testbed: &mut Testbed<Scripted>, to: Address) {
    perform(testbed, StreamAction::Dial { to, node: None });
}

fn set_deadline(testbed: &mut Testbed<Scripted>, at: NodeIndex, deadline: Option<Instant>) {
    testbed.command(at, |_| Output::Timeout(deadline, Reason::Command));
}

/// Runs for this time. Returns the events, each after the index of its host.
fn run(testbed: &mut Testbed<Scripted>, time: Duration) -> Vec<String> {
    let until = testbed.now() + time;
    while testbed.step(until) {}

    let events = std::iter::from_fn(|| testbed.take_event());
    events.map(|(at, text)| format!("{at}: {text}")).collect()
}

#[test]
fn datagram_arrives_after_its_latency_and_one_without_a_recipient_is_lost() {
    let mut testbed = hosts(2);
    send(&mut testbed, address(1), "hello");
    send(&mut testbed, address(9), "lost");

    assert!(run(&mut testbed, MS / 2).is_empty());
    assert_eq!(run(&mut testbed, MS / 2), ["1: hello from 10.0.0.0:7946"]);

    let traffic = testbed.traffic();
    assert_eq!((traffic.datagrams, traffic.delivered, traffic.lost), (2, 1, 1));
}

#[test]
fn stream_hangs_during_a_cut_and_then_delivers_its_data_in_order() {
    let mut testbed = hosts(2);
    dial(&mut testbed, address(1));
    assert_eq!(run(&mut testbed, 2 * MS), ["1: Accepted from 10.0.0.0:7946", "0: Connected"]);

    testbed.network_mut().cuts.insert((0, 1));
    perform(&mut testbed, StreamAction::Write("first".into()));
    perform(&mut testbed, StreamAction::Write("second".into()));
    assert!(run(&mut testbed, SECOND).is_empty());

    testbed.network_mut().heal();
    assert_eq!(run(&mut testbed, SECOND), ["0: Written", "0: Written", "1: first", "1: second"]);

    perform(&mut testbed, StreamAction::Close);
    assert_eq!(run(&mut testbed, SECOND), ["1: Ended"]);
}

#[test]
fn killed_host_resets_its_streams_and_host_without_power_does_not() {
    let connected = || {
        let mut testbed = hosts(2);
        dial(&mut testbed, address(1));
        run(&mut testbed, SECOND);
        testbed
    };

    let mut testbed = connected();
    testbed.kill(1);
    assert_eq!(run(&mut testbed, SECOND), [r#"0: Failed("connection reset by peer")"#]);
    assert_eq!(testbed.connections(), 0);

    let mut testbed = connected();
    testbed.power_off(1);
    assert!(run(&mut testbed, SECOND).is_empty());
    assert_eq!(testbed.connections(), 1);
}

#[test]
fn frozen_machine_reads_its_messages_before_its_deadline() {
    let mut testbed = hosts(2);
    let deadline = testbed.now() + MS / 2;
    set_deadline(&mut testbed, 1, Some(deadline));
    send(&mut testbed, address(1), "hello");

    testbed.stall(1, Stall::Frozen);
    assert!(run(&mut testbed, SECOND).is_empty());

    testbed.resume(1);
    assert_eq!(run(&mut testbed, Duration::ZERO), ["1: hello from 10.0.0.0:7946", "1: timeout"]);
}

#[test]
fn next_activity_is_the_earliest_arrival_or_deadline_that_still_applies() {
    let mut testbed = hosts(2);
    let began = testbed.now();
    assert_eq!(testbed.next_activity(), None);

    set_deadline(&mut testbed, 1, Some(began + SECOND));
    assert_eq!(testbed.next_activity(), Some(began + SECOND));

    set_deadline(&mut testbed, 1, None);
    assert_eq!(testbed.next_activity(), None);

    send(&mut testbed, address(1), "hello");
    assert_eq!(testbed.next_activity(), Some(began + MS));
}

#[test]
fn deadline_in_skipped_time_is_handled_afterwards() {
    let mut testbed = hosts(1);
    let began = testbed.now();
    set_deadline(&mut testbed, 0, Some(began + MS));

    testbed.skip(SECOND);
    assert_eq!(testbed.take_event(), None);

    assert_eq!(run(&mut testbed, Duration::ZERO), ["0: timeout"]);
    assert_eq!(testbed.now(), began + SECOND);
}

#[test]
fn moved_host_receives_only_at_its_new_address() {
    let mut testbed = hosts(2);
    testbed.set_addr(1, address(7));
    testbed.start(1, Scripted::default());

    send(&mut testbed, address(1), "old");
    send(&mut testbed, address(7), "new");
    assert_eq!(run(&mut testbed, SECOND), ["1: new from 10.0.0.0:7946"]);
}
