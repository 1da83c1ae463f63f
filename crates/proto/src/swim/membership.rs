//! A complete machine for programs that need only membership.

use crate::prelude::*;
use crate::swim::{
    Address, Backlog, Claim, Command, CommandId, Config, ConfigError, Delegate, EVENTS_KEPT, Event, Gossip,
    Input, Instant, Machine, Member, Notice, Notification, Outcome, Output, Recipient, Refusal,
};

/// A gossip machine with its own delegate, ready for a driver. Everything that happens is reported as
/// [`MembershipEvent`]s. The delegate supplies state, payloads and policy, and is notified first.
pub struct Membership {
    gossip: Gossip,
    above: Above,
}

/// An event of a [`Membership`] machine.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum MembershipEvent {
    /// A node became alive. The first one is the local node.
    Joined(Member),
    /// A node failed or left, as its state shows.
    Left(Member),
    /// The meta data of a node changed.
    Updated(Member),
    /// A second address claims the name of a node. The member list did not change.
    Conflict {
        /// The known node.
        existing: Member,
        /// The address that claims its name.
        other: Address,
    },
    /// A user message was received.
    Message {
        /// The socket address of the sender.
        from: Address,
        /// The message.
        bytes: Vec<u8>,
    },
    /// A node answered a direct ping of a probe.
    PingCompleted {
        /// The node.
        member: Member,
        /// The round-trip time.
        rtt: Duration,
        /// The payload of the ack.
        payload: Vec<u8>,
    },
    /// A command is finished.
    Done {
        /// The command.
        id: CommandId,
        /// Its result.
        outcome: Outcome,
    },
    /// A log line.
    Notice(Notice),
}

struct Above {
    delegate: Box<dyn Delegate + Send>,
    events: VecDeque<MembershipEvent>,
}

impl Delegate for Above {
    fn notify(&mut self, now: Instant, what: Notification<'_>) {
        let event = match &what {
            Notification::Joined(m) => Some(MembershipEvent::Joined((*m).clone())),
            Notification::Left(m) => Some(MembershipEvent::Left((*m).clone())),
            Notification::Updated(m) => Some(MembershipEvent::Updated((*m).clone())),
            Notification::Conflict { existing, other, .. } => {
                Some(MembershipEvent::Conflict { existing: (*existing).clone(), other: (*other).clone() })
            }
            Notification::Message { from, bytes, .. } => {
                Some(MembershipEvent::Message { from: (*from).clone(), bytes: bytes.to_vec() })
            }
            Notification::PingCompleted { member, rtt, payload } => Some(MembershipEvent::PingCompleted {
                member: (*member).clone(),
                rtt: *rtt,
                payload: payload.to_vec(),
            }),
            Notification::RemoteState { .. } => None,
        };
        self.events.extend(event);
        self.delegate.notify(now, what);
    }

    fn broadcasts(
        &mut self,
        now: Instant,
        to: Recipient,
        overhead: usize,
        limit: usize,
        put: &mut dyn FnMut(&[u8]),
    ) {
        self.delegate.broadcasts(now, to, overhead, limit, put);
    }

    fn has_broadcasts(&self) -> bool {
        self.delegate.has_broadcasts()
    }

    fn backlog(&self, overhead: usize) -> Backlog {
        self.delegate.backlog(overhead)
    }

    fn local_state(&mut self, join: bool, out: &mut Vec<u8>) {
        self.delegate.local_state(join, out);
    }

    fn accept_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
        self.delegate.accept_alive(claim)
    }

    fn accept_merge(&mut self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        self.delegate.accept_merge(claims)
    }

    fn filters_merges(&self) -> bool {
        self.delegate.filters_merges()
    }

    fn explains_refusals(&self) -> bool {
        self.delegate.explains_refusals()
    }

    fn ack_payload(&mut self, out: &mut Vec<u8>) -> bool {
        self.delegate.ack_payload(out)
    }
}

impl Membership {
    /// Creates a machine. See [`Gossip::new`] for the arguments. Pass `Box::new(())` for a delegate that does
    /// nothing.
    ///
    /// # Errors
    /// Returns an error if a setting is invalid.
    pub fn new(
        config: Config,
        seed: [u8; 32],
        now: Instant,
        delegate: Box<dyn Delegate + Send>,
    ) -> Result<Self, ConfigError> {
        let mut above = Above { delegate, events: VecDeque::new() };
        let gossip = Gossip::new(config, seed, now, &mut above)?;
        Ok(Self { gossip, above })
    }

    /// The gossip layer of this machine.
    pub fn gossip(&self) -> &Gossip {
        &self.gossip
    }
}

impl Machine for Membership {
    type Command = Command;
    type Event = MembershipEvent;

    fn handle(&mut self, now: Instant, input: Input<'_, Command>) {
        self.gossip.handle(now, input, &mut self.above);
    }

    fn poll(&mut self) -> Output<MembershipEvent> {
        if let Some(event) = self.above.events.pop_front() {
            return Output::Event(event);
        }
        self.above.events.shrink_to(EVENTS_KEPT);
        match self.gossip.poll() {
            Output::Event(Event::Done { id, outcome }) => {
                Output::Event(MembershipEvent::Done { id, outcome })
            }
            Output::Event(Event::Notice(notice)) => Output::Event(MembershipEvent::Notice(notice)),
            Output::Datagram(transmit) => Output::Datagram(transmit),
            Output::Stream { id, action } => Output::Stream { id, action },
            Output::Timeout(due, reason) => Output::Timeout(due, reason),
        }
    }

    fn add_entropy(&mut self, random: [u8; 8]) {
        self.gossip.add_entropy(random);
    }

    fn recycle(&mut self, buffer: Vec<u8>) {
        self.gossip.recycle(buffer);
    }
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.gossip.fmt(f)
    }
}
