//! Recovery after an outage or a restart. Gossip about a node ends within a second, and a node that was away
//! has missed it. Only that node can refute an accusation, so each of these rules sends it one directly:
//!
//! - A node that is listed as gone sends a ping, or one that is listed as dead answers a push/pull.
//! - A node announces an incarnation that is not above the stored one.
//! - A member dies after a second address has claimed its name. It may have restarted there.
//! - This node receives an answer after a silence, in which its own accusations were lost.
//!
//! In the other direction, this node sends its own refutation directly to a peer that gossip does not reach.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::swim::cx::Cx;
use crate::swim::delegate::{Claim, Notification};
use crate::swim::env::Env;
use crate::swim::identity::{Address, Name, Peer};
use crate::swim::limits::CLAIM_MAX;
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::table::Members;
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback, direct_accusation, encode_alive};
use crate::swim::quota::Quota;
use crate::swim::time::Instant;
use crate::swim::time_map::TimeMap;
use crate::swim::timer::Timer;
use crate::wire::swim::{Accusation, Kind, Ping};

/// Most stored claimants. The oldest is dropped first, and then only rejoins once it pings a member.
const CLAIMANTS_MAX: usize = 64;
/// How long a claimant is stored: longer than a suspicion lasts.
const CLAIMANT_AGE_MAX: Duration = Duration::from_secs(120);
/// Probe intervals without an answer that count as a silence.
const SILENT_INTERVALS: u32 = 2;
/// Probe intervals for which a node usually runs on after its leave.
const LEAVING_INTERVALS: u32 = 2;
/// Most accusations that are repeated after a silence. A node suspects at most one member per probe.
const REPEATED_MAX: usize = 16;
/// Maximum number of requests per second to refute a stored state, for nodes whose address is not proven.
/// HashiCorp's Serf has no such limit.
const REFUTATION_REQUESTS: u32 = 16;

/// Decides which accusations and refutations are sent directly.
#[derive(Debug)]
pub(crate) struct Recovery {
    /// When a peer or its host last answered a request of this node.
    last_answer: Instant,
    /// When a peer last answered a datagram of this node.
    last_datagram_answer: Instant,
    /// Second addresses that have claimed the name of a present member.
    claimants: TimeMap<Name, Address>,
    /// Limits the datagrams that input from unproven addresses causes.
    requests: Quota,
}

/// A peer that has passed on an accusation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AccusingPeer<'a> {
    pub(crate) addr: &'a Address,
    /// Whether the peer lists this node as dead with an incarnation that is refuted already.
    pub(crate) has_missed_refutation: bool,
}

impl Recovery {
    pub(crate) fn new() -> Self {
        Self {
            last_answer: Instant::ZERO,
            last_datagram_answer: Instant::ZERO,
            claimants: TimeMap::default(),
            requests: Quota::new(REFUTATION_REQUESTS),
        }
    }

    /// When a peer or its host last answered a request of this node.
    pub(crate) fn last_answer(&self) -> Instant {
        self.last_answer
    }

    /// Records that the host of a member has answered or refused a stream.
    pub(crate) fn record_host_answer(&mut self, now: Instant) {
        self.last_answer = now;
    }

    /// Records an ack or a nack for a probe or a check. After a silence, returns the accusations to repeat.
    pub(crate) fn record_answer(&mut self, env: &Env, view: &View) -> Vec<Outgoing> {
        let now = env.now();
        self.last_answer = now;
        let previous = mem::replace(&mut self.last_datagram_answer, now);
        if now.since(previous) <= env.config().probe_interval.saturating_mul(SILENT_INTERVALS) {
            return Vec::new();
        }

        let suspects = view.suspects().take(REPEATED_MAX).map(|slot| &view.members()[slot]);
        suspects
            .map(|member| direct_accusation(env.config(), Kind::Suspect, member.incarnation, member.peer()))
            .collect()
    }

    /// Handles a ping that names this node. Notifies the delegate of an unlisted or gone sender, unless it has
    /// only just left. Returns an accusation for the sender to refute if this node knows it as gone.
    pub(crate) fn handle_named_ping(
        &mut self,
        env: &Env,
        cx: &mut Cx<'_>,
        view: &View,
        from: &Address,
        sender: Peer,
    ) -> Option<Outgoing> {
        let is_plausible = sender.addr.same_host(from) && env.config().allows(&from.host);
        if sender.name.is_none() || !is_plausible {
            return None;
        }

        let is_recent =
            |at| env.now().since(at) < env.config().probe_interval.saturating_mul(LEAVING_INTERVALS);
        let death = match view.members().get(sender.name()) {
            // Other implementations still probe just after their leave. If the accusation reached a new process
            // at that address, that process would mistake it for a call to rejoin.
            Some(member) if member.state == State::Left && member.since.is_some_and(is_recent) => {
                return None;
            }
            Some(member) if member.state.is_gone() => refutable_death(env, member, &sender),
            Some(_) => return None,
            None => view.departed_incarnation(env.now(), sender.name()),
        };
        cx.notify(Notification::UnknownPeer(&sender));

        let incarnation = death?;
        if !self.requests.take(env.now()) {
            return None;
        }
        Some(direct_accusation(env.config(), Kind::Dead, incarnation, sender))
    }

    /// Returns the accusation of a peer that is still listed as dead after its reply to a push/pull. The peer refutes
    /// only after it has replied, and gossip may not bring that here. The accusation makes it refute directly.
    pub(crate) fn handle_reply(&self, env: &Env, members: &Members, peer: &Peer) -> Option<Outgoing> {
        let member = &members[members.find_peer(peer)?];
        if member.state != State::Dead {
            return None;
        }
        Some(direct_accusation(env.config(), Kind::Dead, member.incarnation, member.peer()))
    }

    /// Accuses the node in `claim` with the incarnation `known`, so that it refutes with a higher one. A
    /// restarted node does so at once. An attacker that replays recorded messages cannot.
    pub(crate) fn request_refutation(
        &mut self,
        env: &Env,
        cx: &Cx<'_>,
        claim: &Claim<'_>,
        known: u32,
    ) -> Option<Outgoing> {
        let addr = claim.addr();
        if addr.port == 0 {
            return None;
        }

        let is_proven = cx.connected_host.as_ref().is_some_and(|peer| peer.same_host(&addr));
        if !is_proven && !self.requests.take(env.now()) {
            return None;
        }

        let accused = Peer { addr, name: Some(claim.name.into()) };
        Some(direct_accusation(env.config(), Kind::Suspect, known, accused))
    }

    /// Returns the current claim of this node for a peer that has passed on an accusation of it. Gossip does
    /// not reach the peer if this node lists no members, or if the peer has missed an earlier refutation.
    pub(crate) fn answer_accusation(
        &mut self,
        env: &Env,
        view: &View,
        accused: &[u8],
        peer: AccusingPeer<'_>,
    ) -> Option<Outgoing> {
        if accused != env.config().name.as_bytes() || view.has_left() {
            return None;
        }
        let is_needed = peer.has_missed_refutation || !view.has_peers();
        if !is_needed || !self.requests.take(env.now()) {
            return None;
        }

        let message = encode_alive(&Claim::alive(view.local(), view.local().incarnation));
        let to = Peer { addr: peer.addr.clone(), name: None };
        Some(Outgoing { to, message, piggyback: Piggyback::Nothing })
    }

    /// Stores a second address for the name of a member. Returns true if this node should check whether the
    /// member is still running.
    pub(crate) fn record_claimant(&mut self, env: &Env, view: &View, slot: Slot, claimant: Address) -> bool {
        let member = &view.members()[slot];
        if slot == view.me() || member.state.is_gone() {
            return false;
        }

        self.claimants.insert(member.name.clone(), env.now(), claimant);
        if self.claimants.len() > CLAIMANTS_MAX {
            self.claimants.pop_if(|_| true);
        }
        self.requests.take(env.now())
    }

    pub(crate) fn has_claimant(&self, now: Instant, member: &Member) -> bool {
        self.claimants
            .get(member.name.as_bytes())
            .is_some_and(|(since, _)| now.since(since) <= CLAIMANT_AGE_MAX)
    }

    /// Schedules [`Recovery::invite_claimants`] if a member that has just gone has a claimant.
    pub(crate) fn schedule_invitation(&self, env: &mut Env, gone: &Member) {
        if self.claimants.get(gone.name.as_bytes()).is_some() {
            env.set_timer(Timer::Claimants, env.config().gossip_interval);
        }
    }

    /// Returns accusations for the claimants of members that are gone. A claimant refutes its accusation, and
    /// so takes over the name. The death must have spread before: a peer that has missed it would reject the
    /// new address.
    pub(crate) fn invite_claimants(&mut self, env: &Env, members: &Members) -> Vec<Outgoing> {
        let mut accusations = Vec::new();
        let mut claimants = mem::take(&mut self.claimants);
        while let Some((since, name, addr)) = claimants.pop_if(|_| true) {
            let Some(member) = members.get(name.as_bytes()) else { continue };
            if env.now().since(since) > CLAIMANT_AGE_MAX {
                continue;
            }

            if member.state.is_gone() {
                let claimant = Peer::new(addr, name);
                accusations.push(direct_accusation(env.config(), Kind::Dead, member.incarnation, claimant));
            } else {
                self.claimants.insert(name, since, addr);
            }
        }
        accusations
    }
}

/// Notifies the delegate if an unlisted node has accused this node. Like a ping, that shows that it lists this node.
pub(crate) fn notify_of_unknown_accuser(
    env: &Env,
    cx: &mut Cx<'_>,
    view: &View,
    accusation: &Accusation<'_>,
    from: &Address,
) {
    let members = view.members();
    let is_unknown = accusation.node == env.config().name.as_bytes()
        && (1..=CLAIM_MAX).contains(&accusation.from.len())
        && members.get(accusation.from).is_none()
        && env.config().allows(&from.host);
    // If the sender is a member, it has only passed the accusation on, so `from` is not the accuser's address.
    if is_unknown && !members.iter().any(|member| member.addr.same_socket(from)) {
        cx.notify(Notification::UnknownPeer(&Peer::new(from.clone(), accusation.from.into())));
    }
}

/// The sender of a probe's stream ping. After a reboot such a ping can arrive long before the next datagram.
pub(crate) fn stream_ping_sender(cx: &Cx<'_>, ping: &Ping<'_>) -> Option<Peer> {
    let source = cx.trusted_source(&ping.source);
    if ping.node.is_empty() || source.port == 0 || source.node.len() > CLAIM_MAX {
        return None;
    }
    Some(Peer::new(Address::new(&source.addr, source.port), source.node.into()))
}

/// The incarnation of a dead member, if `sender` may refute the death now. At another address it must wait
/// until the death has spread.
fn refutable_death(env: &Env, member: &Member, sender: &Peer) -> Option<u32> {
    let has_spread = member.since.is_none_or(|at| env.now().since(at) >= env.config().gossip_interval);
    if has_spread || member.addr == sender.addr { Some(member.incarnation) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::finding::Evidence;
    use crate::swim::fixtures::{address, cx, env, identity, peer, slot, view};
    use crate::wire::swim::Accusation;

    const ACCUSATION: Accusation<'static> = Accusation { incarnation: 1, node: b"n1", from: b"n0" };

    #[test]
    fn first_answer_after_a_silence_repeats_the_accusations() {
        let mut env = env();
        let mut view = view(&mut env, 3);
        let mut recovery = Recovery::new();
        view.apply_suspect(&mut env, &cx(&mut ()), &ACCUSATION);
        env.set_time(env.now() + Duration::from_secs(3));

        let repeated = recovery.record_answer(&env, &view);

        assert_eq!(repeated.len(), 1);
        assert_eq!(repeated[0].to, peer(1));
        assert!(recovery.record_answer(&env, &view).is_empty());
    }

    #[test]
    fn claimant_is_invited_once_after_the_member_has_died() {
        let mut env = env();
        let mut view = view(&mut env, 3);
        let mut recovery = Recovery::new();
        assert!(recovery.record_claimant(&env, &view, slot(&view, 1), address(9)));
        assert!(recovery.invite_claimants(&env, view.members()).is_empty());

        view.apply_dead(&mut env, &mut cx(&mut ()), &ACCUSATION, Evidence::Unknown);
        let invited = recovery.invite_claimants(&env, view.members());

        assert_eq!(invited[0].to, Peer::new(address(9), "n1".into()));
        assert!(recovery.invite_claimants(&env, view.members()).is_empty());
    }

    #[test]
    fn requests_to_unproven_addresses_are_limited() {
        let env = env();
        let mut recovery = Recovery::new();
        let node = identity(1);
        let claim = Claim::alive(&node, 1);

        let sent = (0..100).filter_map(|_| recovery.request_refutation(&env, &cx(&mut ()), &claim, 5));

        assert_eq!(sent.count(), REFUTATION_REQUESTS as usize);
    }
}
