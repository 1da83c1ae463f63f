//! After a restart, this node contacts the members of its snapshot one after another. It repeats this in
//! rounds until one answers, or until another member is present.
//!
//! Each call names its member, so that a stranger at a reused address doesn't answer. But after a power failure,
//! DHCP may have shuffled the addresses among the members. So if the wrong node answers in an encrypted cluster,
//! this node tries the names of the other members at that address. It does so for one address in each round.

use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::context::Context;
use crate::swim::{Address, Backoff, Instant, LoggedName, Peer, Rng, Severity};

/// The pauses between two rounds.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Most names that are tried at one address in a round. The node there logs each wrong one.
const GUESSES_MAX: usize = 256;

#[derive(Debug)]
pub(super) enum RejoinStep {
    /// Start a push/pull with this peer.
    Contact(Peer),
    /// The round has failed. Another one begins at [`Rejoin::next_round`].
    Pause,
    /// The last round has failed.
    GiveUp,
}

#[derive(Debug)]
pub(super) struct Rejoin {
    /// The members that this round has yet to contact.
    waiting: Vec<Peer>,
    /// The other members' names to try at a reused address, after `waiting`. `None` until an address proves reused.
    guesses: Option<Vec<Peer>>,
    /// The member that was contacted last.
    current: Option<Peer>,
    pauses: Backoff,
    next_round: Option<Instant>,
    /// No round begins after this time.
    until: Instant,
}

impl Rejoin {
    pub(super) fn new(cx: &Context) -> Self {
        let until = cx.now() + cx.config().reconnect_timeout;
        Self { waiting: Vec::new(), guesses: None, current: None, pauses: PAUSES, next_round: None, until }
    }

    /// When the next round begins. None while a round is running.
    pub(super) fn next_round(&self) -> Option<Instant> {
        self.next_round
    }

    pub(super) fn begin_round(&mut self, members: Vec<Peer>, rng: &mut Rng) {
        self.waiting = members;
        rng.shuffle(&mut self.waiting);
        self.guesses = None;
        self.next_round = None;
    }

    /// Handles an address at which a node with another name has answered.
    pub(super) fn record_reused(&mut self, addr: &Address, mut members: Vec<Peer>, rng: &mut Rng) {
        if self.guesses.is_none() {
            members.retain(|member| member.addr != *addr);
            rng.shuffle(&mut members);
            let guess = |member: Peer| Peer { addr: addr.clone(), ..member };
            self.guesses = Some(members.into_iter().take(GUESSES_MAX).map(guess).collect());
        }
    }

    /// Moves on to the next member, or ends the round.
    pub(super) fn advance(&mut self, cx: &mut Context) -> RejoinStep {
        let is_guess = self.waiting.is_empty();
        self.current = self.waiting.pop().or_else(|| self.guesses.as_mut()?.pop());
        let Some(peer) = self.current.clone() else { return self.end_round(cx) };

        // Operators know this message from HashiCorp's Serf. In later rounds it is only a debug message.
        let severity =
            if self.pauses.failures() == 0 && !is_guess { Severity::Info } else { Severity::Debug };
        let name = LoggedName(peer.name());
        cx.log(severity, format_args!("Attempting re-join to previously known node: {name}: {}", peer.addr));
        RejoinStep::Contact(peer)
    }

    fn end_round(&mut self, cx: &mut Context) -> RejoinStep {
        let pause = self.pauses.next_random_pause(&mut cx.rng);
        let next_round = cx.now() + pause;
        if next_round > self.until {
            cx.log(Severity::Warn, format_args!("Failed to re-join any previously known node"));
            return RejoinStep::GiveUp;
        }

        self.next_round = Some(next_round);
        let text = format_args!("Failed to re-join any previously known node, trying again in {pause:.1?}");
        cx.log(Severity::Warn, text);
        RejoinStep::Pause
    }

    /// Logs that the member that was contacted last has answered.
    pub(super) fn log_success(&self, cx: &mut Context) {
        if let Some(peer) = &self.current {
            let name = LoggedName(peer.name());
            cx.log(Severity::Info, format_args!("Re-joined to previously known node: {name}: {}", peer.addr));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::serf::tests::{address, context};

    #[test]
    fn members_are_contacted_in_rounds_until_the_reconnect_timeout() {
        let cx = &mut context();
        let members = vec![Peer::new(address(2), "a".into())];
        let mut rejoin = Rejoin::new(cx);

        rejoin.begin_round(members.clone(), &mut cx.rng);
        assert!(matches!(rejoin.advance(cx), RejoinStep::Contact(peer) if peer.name() == b"a"));
        assert!(matches!(rejoin.advance(cx), RejoinStep::Pause));
        assert!(rejoin.next_round().is_some_and(|at| at <= cx.now() + PAUSES.after(0)));

        cx.set_now(cx.now() + cx.config().reconnect_timeout);
        rejoin.begin_round(members, &mut cx.rng);
        assert!(matches!(rejoin.advance(cx), RejoinStep::Contact(_)));
        assert!(matches!(rejoin.advance(cx), RejoinStep::GiveUp));
    }
}
