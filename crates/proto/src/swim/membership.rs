//! A complete machine for programs that need only membership.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::swim::command::{Command, Event};
use crate::swim::config::{Config, ConfigError};
use crate::swim::cx::Cx;
use crate::swim::delegate::Delegate;
use crate::swim::gossip::Gossip;
use crate::swim::machine::{EVENTS_KEPT, Input, Machine, Output};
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
        Ok(Self { gossip, delegate, events })
    }

    /// The gossip layer of this machine.
    pub fn gossip(&self) -> &Gossip {
        &self.gossip
    }
}

impl Machine for Membership {
    type Command = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: Input<'_, Command>) {
        let cx = &mut Cx::new(now, &mut *self.delegate, Some(&mut self.events));
        self.gossip.run(cx, input, Gossip::command);
    }

    fn poll(&mut self) -> Output<Event> {
        if self.events.is_empty() {
            self.events.shrink_to(EVENTS_KEPT);
        }
        self.events.pop_front().map_or_else(|| self.gossip.poll(), Output::Event)
    }

    fn add_entropy(&mut self, random: [u8; 8]) {
        self.gossip.add_entropy(random);
    }

    fn recycle(&mut self, buffer: Vec<u8>) {
        self.gossip.recycle(buffer);
    }
}
