//! A complete machine for programs that need only membership.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::swim::command::{Command, CommandId, Event, Outcome};
use crate::swim::config::{Config, ConfigError};
use crate::swim::contacts::{Callee, Contacts, Step};
use crate::swim::cx::Cx;
use crate::swim::delegate::Delegate;
use crate::swim::gossip::Gossip;
use crate::swim::identity::Address;
use crate::swim::machine::{EVENTS_KEPT, Input, Machine, Output, Reason};
use crate::swim::member::State;
use crate::swim::seeds::ListId;
use crate::swim::time::Instant;

/// A gossip machine with its own delegate, ready for a driver. Everything that happens is reported as an
/// [`Event`]. The delegate supplies state, payloads and policy, and is notified first.
///
/// ```
/// use serfdom_proto::swim::{Address, Config, Event, Instant, Machine, Membership, Output};
///
/// let config = Config::lan("web-1".into(), Address::new(&[10, 0, 0, 1], 7946));
/// let mut node = Membership::new(config, [7; 32], Instant::ZERO, Box::new(()))?;
///
/// // The first event reports the local node.
/// let Output::Event(Event::Joined(member)) = node.poll() else { panic!("expected a join") };
/// assert_eq!(member.name, "web-1");
///
/// // A node without peers needs no deadline.
/// assert!(matches!(node.poll(), Output::Timeout(None, _)));
/// # Ok::<(), serfdom_proto::swim::ConfigError>(())
/// ```
#[derive(derive_more::Debug)]
pub struct Membership {
    gossip: Gossip,
    #[debug(skip)]
    delegate: Box<dyn Delegate + Send>,
    events: VecDeque<Event>,
    contacts: Contacts,
    /// The running commands of the contacts. Their numbers count down from the highest.
    calls: BTreeMap<CommandId, Call>,
    calls_begun: u64,
}

#[derive(Debug)]
enum Call {
    Ping(Callee),
    JoinSeeds(ListId),
}

impl Membership {
    /// Creates a machine; see [`Gossip::new`]. Pass `Box::new(())` for a delegate that does nothing.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if a setting is invalid.
    pub fn new(
        config: Config,
        seed: [u8; 32],
        now: Instant,
        mut delegate: Box<dyn Delegate + Send>,
    ) -> Result<Self, ConfigError> {
        let mut events = VecDeque::new();
        let gossip = Gossip::start(&mut Cx::new(now, &mut *delegate, Some(&mut events)), config, seed)?;
        Ok(Self {
            gossip,
            delegate,
            events,
            contacts: Contacts::default(),
            calls: BTreeMap::new(),
            calls_begun: 0,
        })
    }

    /// The gossip layer of this machine.
    pub fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    /// Advertises another address, and tells the members. Returns false if the node has left, or if its delegate or its
    /// allowed networks reject the address.
    #[doc(hidden)]
    pub fn move_to(&mut self, now: Instant, address: Address) -> bool {
        self.gossip.move_to(&mut Cx::new(now, &mut *self.delegate, Some(&mut self.events)), address)
    }

    fn run(&mut self, now: Instant, input: Input<'_, Command>) {
        let known = self.events.len();
        let cx = &mut Cx::new(now, &mut *self.delegate, Some(&mut self.events));
        self.gossip.run(cx, input, Gossip::command);

        for event in self.events.range(known..) {
            match event {
                Event::Joined(member) => self.contacts.member_alive(&member.identity),
                Event::Left(member) if member.state == State::Left => {
                    self.contacts.member_left(now, &member.identity);
                }
                _ => {}
            }
        }
    }

    fn has_left(&self) -> bool {
        self.gossip.local().state.is_gone()
    }

    /// Begins the calls that are due.
    fn advance_contacts(&mut self) {
        if !self.has_left() {
            self.contacts.advance(&mut self.gossip.surroundings());
        }

        let now = self.gossip.surroundings().now;
        while let Some(step) = self.contacts.take_step() {
            match step {
                Step::Report(list, event) => self.events.push_back(Event::Seeds(list, event)),
                _ if self.has_left() => {}
                Step::Ping(callee) => {
                    let peer = callee.peer.clone();
                    let id = self.begin_call(Call::Ping(callee));
                    self.gossip.ping_on_request(
                        &mut Cx::new(now, &mut *self.delegate, None),
                        id,
                        peer,
                        false,
                    );
                }
                Step::JoinSeeds { list, peers, .. } => {
                    let id = self.begin_call(Call::JoinSeeds(list));
                    self.run(now, Input::Command(Command::Join { id, peers }));
                }
                // Never happens, because only the Serf layer adds lost members to its contacts.
                Step::Reconnect { .. } => {}
            }
        }
    }

    fn begin_call(&mut self, call: Call) -> CommandId {
        let id = CommandId(u64::MAX - self.calls_begun);
        self.calls_begun += 1;
        self.calls.insert(id, call);
        id
    }

    fn end_call(&mut self, call: Call, outcome: Outcome) {
        let cx = self.gossip.surroundings();
        match (call, outcome) {
            (Call::Ping(callee), Outcome::Pong(_)) => self.contacts.answered(cx.now, callee),
            (Call::JoinSeeds(list), Outcome::Joined { contacted, failed }) => {
                self.contacts.seeds_called(&cx, list, contacted, failed);
            }
            _ => {}
        }
        self.advance_contacts();
    }
}

impl Machine for Membership {
    type Command = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: Input<'_, Command>) {
        if let Input::Command(Command::Seeds(list, command)) = input {
            self.gossip.wake(now, &mut *self.delegate);
            self.contacts.command(&mut self.gossip.surroundings(), list, command);
        } else {
            self.run(now, input);
        }
        self.advance_contacts();
    }

    fn poll(&mut self) -> Output<Event> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Output::Event(event);
            }
            self.events.shrink_to(EVENTS_KEPT);

            match self.gossip.poll() {
                Output::Event(Event::Done { id, outcome }) => match self.calls.remove(&id) {
                    Some(call) => self.end_call(call, outcome),
                    None => return Output::Event(Event::Done { id, outcome }),
                },
                Output::Timeout(due, reason) if !self.has_left() => {
                    return match self.contacts.next_deadline() {
                        Some(own) if due.is_none_or(|due| own < due) => {
                            Output::Timeout(Some(own), Reason::Reconnect)
                        }
                        _ => Output::Timeout(due, reason),
                    };
                }
                output => return output,
            }
        }
    }

    fn add_entropy(&mut self, random: [u8; 8]) {
        self.gossip.add_entropy(random);
    }

    fn recycle(&mut self, buffer: Vec<u8>) {
        self.gossip.recycle(buffer);
    }
}
