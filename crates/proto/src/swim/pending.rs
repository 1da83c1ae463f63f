//! Commands that wait for a broadcast or for an ack.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use crate::swim::command::{CommandId, Failure, Outcome};
use crate::swim::env::Env;
use crate::swim::identity::Peer;
use crate::swim::message::{Outgoing, Piggyback, encode_ping};
use crate::swim::time::Instant;
use crate::swim::timer::Timer;

/// The commands that wait, with their timers. Each of them is finished exactly once.
#[derive(Debug, Default)]
pub(crate) struct PendingCommands {
    broadcasts: BTreeSet<CommandId>,
    /// Ping commands, by sequence number.
    pings: BTreeMap<u32, PendingPing>,
}

#[derive(Debug)]
struct PendingPing {
    id: CommandId,
    sent: Instant,
}

impl PendingCommands {
    /// Lets a command wait for its broadcast. A `timeout` of zero means no limit.
    pub(crate) fn await_broadcast(&mut self, env: &mut Env, id: CommandId, timeout: Duration) {
        if !timeout.is_zero() {
            env.set_timer(Timer::Command(id), timeout);
        }
        self.broadcasts.insert(id);
    }

    /// Finishes a command that waits for its broadcast, unless it is finished already.
    pub(crate) fn end_broadcast(&mut self, env: &mut Env, id: CommandId, outcome: Outcome) {
        if self.broadcasts.remove(&id) {
            env.timers.cancel(Timer::Command(id));
            env.finish_command(id, outcome);
        }
    }

    pub(crate) fn begin_ping(
        &mut self,
        env: &mut Env,
        id: CommandId,
        to: Peer,
        piggyback: Piggyback,
    ) -> Outgoing {
        let seq = env.next_seq();
        env.set_timer(Timer::Ping(seq), env.config().probe_timeout);
        self.pings.insert(seq, PendingPing { id, sent: env.now() });

        let message = encode_ping(env.config(), seq, to.name());
        Outgoing { to, message, piggyback }
    }

    /// Whether the ping of a command has this sequence number.
    pub(crate) fn has_ping(&self, seq: u32) -> bool {
        self.pings.contains_key(&seq)
    }

    /// Finishes a ping command with its round-trip time.
    pub(crate) fn end_ping(&mut self, env: &mut Env, seq: u32) {
        if let Some(ping) = self.pings.remove(&seq) {
            env.timers.cancel(Timer::Ping(seq));
            env.finish_command(ping.id, Outcome::Pong(env.now().since(ping.sent)));
        }
    }

    pub(crate) fn time_out_ping(&mut self, env: &mut Env, seq: u32) {
        if let Some(ping) = self.pings.remove(&seq) {
            env.finish_command(ping.id, Outcome::Failed(Failure::NoResponse));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::command::Event;
    use crate::swim::fixtures::{env, outputs};
    use crate::swim::machine::Output;

    #[test]
    fn broadcast_that_finishes_after_its_timeout_is_not_reported_again() {
        let mut env = env();
        let mut pending = PendingCommands::default();
        pending.await_broadcast(&mut env, CommandId(1), Duration::from_secs(1));

        pending.end_broadcast(&mut env, CommandId(1), Outcome::Failed(Failure::Timeout));
        pending.end_broadcast(&mut env, CommandId(1), Outcome::Ok);

        let outputs = outputs(&mut env);
        assert!(matches!(outputs[..], [Output::Event(Event::Done { outcome: Outcome::Failed(_), .. })]));
    }
}
