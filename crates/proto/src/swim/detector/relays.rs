//! Pings on behalf of other nodes that wait for an ack.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::swim::env::Env;
use crate::swim::identity::Peer;
use crate::swim::members::table::Members;
use crate::swim::message::{Outgoing, Piggyback, encode};
use crate::swim::timer::Timer;
use crate::wire::swim::{Ack, Kind, Nack};

/// A ping on behalf of another node.
#[derive(Debug)]
pub(super) struct Relay {
    /// The node that sent the indirect ping.
    pub(super) requester: Peer,
    /// The sequence number of that node.
    pub(super) requester_seq: u32,
    /// Whether that node expects a nack if there is no ack.
    pub(super) wants_nack: bool,
}

/// The relays, by the sequence number of this node's ping.
#[derive(Debug, Default)]
pub(super) struct Relays(BTreeMap<u32, Relay>);

impl Relays {
    /// Adds a relay. At the limit, it replaces the oldest one.
    pub(super) fn insert(&mut self, env: &mut Env, seq: u32, relay: Relay) {
        // Sequence numbers wrap around, so the next higher one in use is the oldest.
        if self.0.len() >= env.config().limits.max_relays
            && let Some(oldest) = self.0.keys().copied().min_by_key(|other| other.wrapping_sub(seq))
        {
            self.remove(env, oldest);
            env.stats.dropped_answers += 1;
        }

        env.set_timer(Timer::Relay(seq), env.config().probe_timeout);
        self.0.insert(seq, relay);
    }

    pub(super) fn contains(&self, seq: u32) -> bool {
        self.0.contains_key(&seq)
    }

    /// Ends a relay after the ack of its target. Returns the ack for the requester.
    pub(super) fn end_with_ack(&mut self, env: &mut Env, members: &Members, seq: u32) -> Option<Outgoing> {
        let relay = self.remove(env, seq)?;
        let ack = encode(Kind::Ack, &Ack { seq: relay.requester_seq, ..Ack::default() });
        Some(response(members, relay.requester, ack))
    }

    /// Ends a relay without an ack. Returns the nack, if the requester expects one.
    pub(super) fn time_out(&mut self, members: &Members, seq: u32) -> Option<Outgoing> {
        let relay = self.0.remove(&seq)?;
        if !relay.wants_nack {
            return None;
        }
        let nack = encode(Kind::Nack, &Nack { seq: relay.requester_seq });
        Some(response(members, relay.requester, nack))
    }

    fn remove(&mut self, env: &mut Env, seq: u32) -> Option<Relay> {
        let relay = self.0.remove(&seq)?;
        env.timers.cancel(Timer::Relay(seq));
        Some(relay)
    }
}

/// Only a response to the host of a member carries broadcasts.
fn response(members: &Members, to: Peer, message: Vec<u8>) -> Outgoing {
    let member = to.name.as_ref().and_then(|name| members.get(name.as_bytes()));
    let is_member = member.is_some_and(|member| member.addr.same_host(&to.addr));
    let piggyback = if is_member { Piggyback::Broadcasts } else { Piggyback::Nothing };
    Outgoing { to, message, piggyback }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{config, env_with, peer};

    #[test]
    fn oldest_relay_is_dropped_at_the_limit_also_after_a_wrap_around() {
        let mut config = config();
        config.limits.max_relays = 2;
        let mut env = env_with(config);
        let mut relays = Relays::default();

        for seq in [u32::MAX, 0, 1] {
            relays.insert(&mut env, seq, Relay { requester: peer(1), requester_seq: 7, wants_nack: true });
        }

        let nacks = [u32::MAX, 0, 1].map(|seq| relays.time_out(&Members::default(), seq).is_some());
        assert_eq!(nacks, [false, true, true]);
        assert_eq!(env.stats.dropped_answers, 1);
    }
}
