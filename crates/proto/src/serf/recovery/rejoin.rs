//! After a restart, this node contacts the members of its snapshot one after another. It repeats this in
//! rounds until one answers, or until another member is present.

use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::snapshot::Snapshot;
use crate::swim::{Address, Backoff, Instant, LoggedName, Name, Peer, Rng, Severity};

/// The pauses between two rounds.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// A member of the snapshot.
#[derive(Debug)]
pub(super) struct FormerMember {
    pub(super) name: Name,
    pub(super) addr: Address,
}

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
    members: Vec<FormerMember>,
    /// Index of the next member to contact in this round.
    next: usize,
    pauses: Backoff,
    next_round: Option<Instant>,
    /// No round begins after this time.
    until: Instant,
}

impl Rejoin {
    /// None if the snapshot has no other member.
    pub(super) fn new(cx: &Context, snapshot: &Snapshot) -> Option<Self> {
        let mut members = Vec::new();
        for (name, addr) in &snapshot.known {
            // An entry with this node's address is this node under an old name, or a node that is gone.
            if name != cx.name() && !cx.is_our_address(addr) {
                members.push(FormerMember { name: name.clone(), addr: addr.clone() });
            }
        }
        if members.is_empty() {
            return None;
        }

        let until = cx.now() + cx.config().reconnect_timeout;
        Some(Self { members, next: 0, pauses: PAUSES, next_round: None, until })
    }

    pub(super) fn members(&self) -> &[FormerMember] {
        &self.members
    }

    /// When the next round begins. None while a round is running.
    pub(super) fn next_round(&self) -> Option<Instant> {
        self.next_round
    }

    pub(super) fn begin_round(&mut self, rng: &mut Rng) {
        rng.shuffle(&mut self.members);
        self.next = 0;
        self.next_round = None;
    }

    /// Moves on to the next member, or ends the round.
    pub(super) fn advance(&mut self, cx: &mut Context) -> RejoinStep {
        let Some(FormerMember { name, addr }) = self.members.get(self.next) else {
            return self.end_round(cx);
        };
        self.next += 1;

        // Operators know this message from HashiCorp's Serf. In later rounds it is only a debug message.
        let severity = if self.pauses.failures() == 0 { Severity::Info } else { Severity::Debug };
        let logged = LoggedName(name.as_bytes());
        cx.log(severity, format_args!("Attempting re-join to previously known node: {logged}: {addr}"));
        RejoinStep::Contact(Peer::new(addr.clone(), name.clone()))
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
        if let Some(FormerMember { name, addr }) = self.members.get(self.next - 1) {
            let name = LoggedName(name.as_bytes());
            cx.log(Severity::Info, format_args!("Re-joined to previously known node: {name}: {addr}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::serf::tests::{address, context};

    #[test]
    fn other_members_are_contacted_in_rounds_until_the_reconnect_timeout() {
        let cx = &mut context();
        let known = vec![("a".into(), address(2)), ("me".into(), address(3)), ("old-me".into(), address(1))];
        let mut rejoin = Rejoin::new(cx, &Snapshot { known, ..Snapshot::default() }).unwrap();

        rejoin.begin_round(&mut cx.rng);
        assert!(matches!(rejoin.advance(cx), RejoinStep::Contact(peer) if peer.name() == b"a"));
        assert!(matches!(rejoin.advance(cx), RejoinStep::Pause));
        assert!(rejoin.next_round().is_some_and(|at| at <= cx.now() + PAUSES.after(0)));

        cx.set_now(cx.now() + cx.config().reconnect_timeout);
        rejoin.begin_round(&mut cx.rng);
        assert!(matches!(rejoin.advance(cx), RejoinStep::Contact(_)));
        assert!(matches!(rejoin.advance(cx), RejoinStep::GiveUp));
    }
}
