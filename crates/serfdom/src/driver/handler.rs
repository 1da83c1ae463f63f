//! The interface through which the driver passes the events of a machine to the layer above.

use serfdom_proto::swim::{Address, CommandId, Gossip, Instant, Machine, Notice};

use crate::driver::diagnostics::DriverStats;

/// Handles the events of a state machine. It runs under the lock of the machine, and is dropped when the
/// driver stops.
pub(crate) trait EventHandler: Sized + Send + 'static {
    type Machine: Machine<Command: Send + 'static, Event: Send> + Send + 'static;
    /// The result of a command that succeeded.
    type Outcome: Send + 'static;
    /// The result of a command that failed.
    type Error: Send + 'static;

    fn on_event(&mut self, event: <Self::Machine as Machine>::Event) -> Effect<Self>;

    /// The gossip layer of the machine, if it has one.
    fn gossip(_machine: &Self::Machine) -> Option<&Gossip> {
        None
    }

    /// Gives the machine a new address. Returns false if the machine rejects it.
    fn move_to(_machine: &mut Self::Machine, _now: Instant, _address: Address) -> bool {
        false
    }

    /// Called before the inputs of every iteration of the event loop.
    fn before_turn(&mut self, _machine: &mut Self::Machine) {}

    /// Called after every iteration of the event loop, when all output of the machine is handled.
    fn after_turn(&mut self, _machine: &mut Self::Machine, _driver: DriverStats) {}

    /// Called when the driver stops. The machine must then emit the events that it has held back.
    fn before_end(&mut self, _machine: &mut Self::Machine) {}
}

/// What the driver does after an event.
pub(crate) enum Effect<H: EventHandler> {
    None,
    /// Writes a line to the log.
    Log(Notice),
    /// Sends the result of a command to its caller.
    Complete(CommandId, CommandResult<H>),
    /// Stops, because the machine has finished.
    Stop,
}

pub(crate) type CommandResult<H> = Result<<H as EventHandler>::Outcome, <H as EventHandler>::Error>;

/// Adds a subscriber to a handler.
pub(super) type Subscription<H> = Box<dyn FnOnce(&mut H) + Send>;
