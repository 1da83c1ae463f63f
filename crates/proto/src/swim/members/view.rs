//! Rules for claims that a node is alive, suspect or dead.
//!
//! ```text
//!              suspect(i ≥ known)                timeout, or dead(i ≥ known)
//!    Alive ───────────────────────► Suspect ───────────────────────────────► Dead
//!      ▲  ▲        alive(i > known)    │                                       │
//!      │  └────────────────────────────┘          alive(i > known)             │
//!      └───────────────────────────────────────────────────────────────────────┘
//!    Alive/Suspect ── dead(i ≥ known, by itself) ──► Left ── alive(i > known) ──► Alive
//! ```
//!
//! `i` is the incarnation of a claim. A `dead` claim that names the node itself as its author means that the
//! node left. Only a node itself raises its incarnation, and it refutes every wrong claim about itself.
//! Incarnations are compared before anything is allocated, so outdated claims are cheap.

use crate::prelude::*;
use crate::swim::{
    ACCUSER_MAX, Address, CLAIM_MAX, Claim, CommandId, Cx, Encoding, Gossip, INCARNATION_STEP,
    INCARNATION_TRUSTED, Instant, LoggedName, Member, Notification, OVERSIZED_MAX, Origin, Peer, Severity,
    Slot, State, Suspicion, Timer, Topic, USUAL_CLAIM_MAX, confirmations_wanted, encode, shortest,
};
use crate::wire::swim::Accusation;
use crate::wire::{Codecs, Kind, swim};

/// The command that completes when a broadcast is done.
type Waiter = Option<CommandId>;

impl Gossip {
    /// Handles a claim of a peer that a node is alive.
    pub(crate) fn alive(&mut self, cx: &mut Cx<'_>, claim: &Claim<'_>) {
        let found = self.members.find(claim.name);
        // After a leave, or if the delegate refused the first announcement, this node ignores such claims.
        if found == Some(self.me) && self.members[self.me].state.is_gone() {
            return;
        }
        let known = found.map(|slot| self.members[slot].incarnation);
        let known = known.or_else(|| self.departed.get(cx.now, claim.name)).unwrap_or_default();
        let mut claim = *claim;
        // Most claims are outdated. Only newer ones are checked in full.
        if claim.incarnation > known {
            let Some(limited) = self.limit_incarnation(cx, found, claim.incarnation, known) else { return };
            claim.incarnation = limited;
            if let Some(reason) = self.claim_error(&claim, found) {
                return self.refuse(cx, &claim, reason);
            }
        }
        // Unlike memberlist without an alive delegate, this node requires all six versions: every release sends them, a
        // push/pull checks them, and old peers cannot handle fewer. Further versions are not passed on.
        let Some(versions) = claim.versions.first_chunk::<6>() else {
            return self.refuse(cx, &claim, "its protocol versions are missing");
        };
        let claim = &Claim { versions, ..claim };
        // One incompatible member would block all joins: a push/pull needs versions that all alive members share.
        let is_known = found.is_some_and(|slot| self.members[slot].versions == *versions);
        if !is_known && !is_compatible(versions, &self.config.versions()) {
            return self.refuse(cx, claim, "its protocol versions are incompatible with this node's");
        }
        if let Err(refusal) = cx.delegate.accept_alive(claim) {
            return self.refuse(cx, claim, &refusal.0);
        }
        let has_moved = found.is_some_and(|slot| has_moved(&self.members[slot], claim));
        if (found.is_none() || has_moved) && !self.config.allows(&claim.addr().host) {
            return self.refuse(cx, claim, "its address is not in an allowed network");
        }
        let Some(slot) = found else { return self.add_member(cx, claim, known) };
        let member = &self.members[slot];
        let is_newer = claim.incarnation > known;
        if has_moved && !is_newer && self.is_vacant(cx, member) {
            return;
        }
        if (has_moved || member.state.is_gone() && is_newer) && self.must_verify(cx, claim) {
            return self.verify(cx, claim);
        }
        if has_moved && !self.can_move(cx, member) {
            return self.conflict(cx, slot, claim);
        }
        if slot == self.me {
            let differs = *claim.meta != *member.meta || *versions != member.versions;
            if is_newer || (claim.incarnation == known && differs) {
                self.refute(claim.incarnation);
                self.stats.alive += 1;
            }
        } else if is_newer || has_moved {
            self.set_alive(cx, slot, claim, None);
        } else {
            // Only false claims raise an incarnation this far, and the member may need several refutations to
            // catch up. This node asks for one only if the member itself sent the claim. Forwarded claims may
            // be outdated, and would cause refutations without end.
            let is_ignored = claim.incarnation < known || *claim.meta != *member.meta;
            if known > INCARNATION_TRUSTED && is_ignored && cx.origin == Origin::at(&member.addr) {
                self.ask_to_refute(cx, claim, known);
            }
        }
    }

    /// Whether another address may take over the name of a member at once. That needs a newer incarnation, which an
    /// honest node announces after it learns the old one. After a leave, memberlist accepts any claim.
    fn is_vacant(&self, cx: &Cx<'_>, member: &Member) -> bool {
        match member.state {
            State::Alive | State::Suspect => false,
            State::Dead => self.config.dead_node_reclaim.is_zero() && cx.delegate.releases_dead_names(),
            State::Left => true,
        }
    }

    /// Whether another address may take over the name of a member now.
    fn can_move(&self, cx: &Cx<'_>, member: &Member) -> bool {
        let reclaim = self.config.dead_node_reclaim;
        let has_waited = !reclaim.is_zero() && member.since.is_none_or(|since| cx.now.since(since) > reclaim);
        self.is_vacant(cx, member) || (member.state == State::Dead && has_waited)
    }

    /// Adds an unknown member. `last` is the incarnation with which it left or died, else 0.
    fn add_member(&mut self, cx: &mut Cx<'_>, claim: &Claim<'_>, last: u32) {
        if claim.incarnation == 0 {
            // memberlist adds an empty record for such a claim, which has no use.
            return;
        }
        if claim.incarnation <= last {
            self.ask_to_refute(cx, claim, last);
            cx.awaits_refutation = true;
            return;
        }
        let max = self.config.limits.max_members;
        if self.members.present() < max && self.must_verify(cx, claim) {
            return self.verify(cx, claim);
        }
        if self.members.known() >= max && self.members.present() < self.members.known() {
            // At the limit, members that are gone are forgotten early.
            self.forget_gone_for(cx.now, Duration::ZERO);
        }
        if self.members.known() >= max {
            return self.refuse(cx, claim, "the member limit is reached");
        }
        self.departed.remove(claim.name);
        let slot = self.members.insert(Member::new(self.config.share(claim.identity())));
        self.set_alive(cx, slot, claim, None);
    }

    /// Records that a member is alive, and broadcasts the claim.
    pub(crate) fn set_alive(&mut self, cx: &mut Cx<'_>, slot: Slot, claim: &Claim<'_>, waiter: Waiter) {
        self.end_suspicion(slot);
        let member = &mut self.members[slot];
        let was_gone = member.state.is_gone();
        let has_new_meta = *member.meta != *claim.meta;
        let has_changed = has_new_meta || has_moved(member, claim) || member.versions != *claim.versions;
        member.incarnation = claim.incarnation;
        // The member may run another program now. Its codecs are unknown until it reports them again.
        member.codecs = Codecs::NONE;
        if has_changed {
            self.members.set_identity(slot, self.config.share(claim.identity()));
        }
        self.set_state(cx.now, slot, State::Alive);
        self.broadcast(&alive_message(claim), self.members[slot].name.clone(), cx.origin, waiter);
        self.stats.alive += 1;
        if was_gone {
            cx.notify(Notification::Joined(&self.members[slot]));
        } else if has_new_meta {
            cx.notify(Notification::Updated(&self.members[slot]));
        }
    }

    /// Returns the incarnation to use for a claim, or `None` to ignore the claim. `known` is 0 for a new node.
    fn limit_incarnation(&mut self, cx: &Cx<'_>, of: Option<Slot>, claimed: u32, known: u32) -> Option<u32> {
        let free = known.max(INCARNATION_TRUSTED);
        let raises = &mut self.incarnation_raises[usize::from(of == Some(self.me))];
        (claimed <= free || raises.take(cx.now)).then(|| claimed.min(free.saturating_add(INCARNATION_STEP)))
    }

    /// Returns the reason if a claim is malformed or exceeds a limit.
    fn claim_error(&self, claim: &Claim<'_>, known: Option<Slot>) -> Option<&'static str> {
        if matches!(*claim.versions, [min, max, _, ..] if min == 0 || min > max) {
            return Some("its protocol versions are invalid");
        }
        let len = claim.size();
        if claim.name.len().max(claim.meta.len()).max(claim.host.len()) > CLAIM_MAX {
            return Some("it does not fit in a datagram");
        }
        if len > USUAL_CLAIM_MAX && self.members.oversized_without(known) + len > OVERSIZED_MAX {
            return Some(
                "its name and meta data exceed 1 KiB, and the 64 KiB for all such members are used up",
            );
        }
        // Custom transports may have addresses of other lengths.
        let is_ip = |host: &[u8]| matches!(host.len(), 4 | 16);
        if is_ip(self.config.advertise.host.as_bytes()) && !is_ip(claim.host) {
            return Some("its address is neither 4 nor 16 bytes long");
        }
        None
    }

    /// Sends the claimed node an accusation with the incarnation known here, so that it refutes with a higher
    /// one. A restarted node does so at once. An attacker that replays recorded messages of a node cannot.
    fn ask_to_refute(&mut self, cx: &Cx<'_>, claim: &Claim<'_>, known: u32) {
        let to = claim.addr();
        let is_proven = cx.connected_host.as_ref().is_some_and(|peer| peer.same_host(&to));
        if to.port == 0 || !(is_proven || self.refutation_requests.take(cx.now)) {
            return;
        }
        let suspect = accusation(Kind::Suspect, known, claim.name, self.config.name.as_bytes());
        let to = Peer { addr: to, name: Some(claim.name.into()) };
        self.send_messages(&to, &[&suspect], Encoding::COMMON);
    }

    pub(crate) fn refuse(&mut self, cx: &Cx<'_>, claim: &Claim<'_>, reason: &str) {
        self.stats.refused_claims += 1;
        let text = format_args!("ignoring the claim that '{}' is alive: {reason}", LoggedName(claim.name));
        self.notice(cx.now, Severity::Warn, Topic::RefusedClaim, text);
    }

    fn conflict(&mut self, cx: &mut Cx<'_>, slot: Slot, claim: &Claim<'_>) {
        self.stats.conflicts += 1;
        let (existing, other) = (&self.members[slot], claim.addr());
        cx.notify(Notification::Conflict { existing, other: &other, meta: claim.meta });
        let (name, addr, state) = (LoggedName(claim.name), existing.addr.clone(), existing.state as u8);
        let text =
            format_args!("Conflicting address for {name}. Mine: {addr} Theirs: {other} Old state: {state}");
        self.notice(cx.now, Severity::Error, Topic::Conflict, text);
        self.note_claimant(cx, slot, other);
    }

    /// Handles a claim by `from` that a node does not respond.
    pub(crate) fn suspect(&mut self, cx: &mut Cx<'_>, incarnation: u32, name: &[u8], from: &[u8]) {
        let Some(slot) = self.members.find(name) else { return };
        let known = self.members[slot].incarnation;
        let Some(incarnation) = self.limit_incarnation(cx, Some(slot), incarnation, known) else { return };
        if incarnation < known || from.len() > ACCUSER_MAX {
            return;
        }
        if let Some(suspicion) = self.members.suspicions.get_mut(&slot) {
            if suspicion.confirm(from) {
                self.timers.set(Timer::Suspicion(slot), suspicion.deadline().max(cx.now));
                self.accuse(cx, slot, incarnation, from, None);
            }
            return;
        }
        if self.members[slot].state != State::Alive {
            return;
        }
        if slot == self.me {
            return self.refute_accusation(cx, incarnation, "suspect", from);
        }
        let mult = self.config.suspicion_mult;
        let min = shortest(mult, self.members.known(), self.config.probe_interval);
        let max = min.saturating_mul(self.config.suspicion_max_timeout_mult);
        let confirmations = confirmations_wanted(mult, self.members.present());
        let suspicion = Suspicion::new(cx.now, from.into(), confirmations, min, max);
        self.timers.set(Timer::Suspicion(slot), suspicion.deadline());
        self.members.suspicions.insert(slot, suspicion);
        self.members[slot].incarnation = incarnation;
        self.set_state(cx.now, slot, State::Suspect);
        self.accuse(cx, slot, incarnation, from, None);
        self.stats.suspect += 1;
        if from != self.config.name.as_bytes() {
            self.check(cx, slot);
        }
    }

    /// Accuses a member in the name of this node.
    pub(crate) fn suspect_member(&mut self, cx: &mut Cx<'_>, slot: Slot, incarnation: u32) {
        let (name, me) = (self.members[slot].name.clone(), self.my_name());
        self.suspect(cx, incarnation, name.as_bytes(), me.as_bytes());
    }

    /// Changes the suspicion of a member, if there is one, and sets its timer to the new deadline.
    pub(crate) fn update_suspicion(&mut self, now: Instant, slot: Slot, change: impl FnOnce(&mut Suspicion)) {
        if let Some(suspicion) = self.members.suspicions.get_mut(&slot) {
            change(suspicion);
            self.timers.set(Timer::Suspicion(slot), suspicion.deadline().max(now));
        }
    }

    /// Declares a suspected member dead when its suspicion times out. `due` is the time of the timeout.
    pub(crate) fn suspicion_ended(&mut self, cx: &mut Cx<'_>, due: Instant, slot: Slot) {
        let Some(suspicion) = self.members.suspicions.get(&slot) else { return };
        if cx.now.since(due) > self.config.probe_interval {
            // This node was paused when the timer expired. A refutation may still wait in the receive buffer.
            return self.update_suspicion(cx.now, slot, |suspicion| suspicion.began = cx.now);
        }
        let (confirmations, is_degraded) = (suspicion.confirmations(), suspicion.lacks_confirmations());
        let is_unwitnessed = !suspicion.has_evidence && self.last_answer() < suspicion.began;
        self.stats.degraded_timeouts += u64::from(is_degraded);
        let (incarnation, name) = (self.members[slot].incarnation, self.members[slot].name.clone());
        let text = format_args!(
            "Marking {} as failed, suspect timeout reached ({confirmations} peer confirmations)",
            LoggedName(name.as_bytes())
        );
        self.notice(cx.now, Severity::Info, Topic::Membership, text);
        let me = self.my_name();
        self.dead(cx, incarnation, name.as_bytes(), me.as_bytes(), None);
        if is_unwitnessed {
            cx.notify(Notification::LostInSilence(&self.members[slot]));
        }
        if is_degraded && confirmations == 0 && self.config.observers > 0 {
            // No peer confirmed the suspicion within the longest timeout, so most likely this node's own
            // connection is broken. It sends the accusation only to the member, which can refute it.
            self.queue.withdraw(&name, None);
            let death = accusation(Kind::Dead, incarnation, name.as_bytes(), me.as_bytes());
            self.send_direct(cx, &self.members[slot].peer(), &death, false);
        }
    }

    /// Broadcasts the state of a member that is suspect or gone, with `from` as the accuser.
    fn accuse(&mut self, cx: &Cx<'_>, slot: Slot, incarnation: u32, from: &[u8], waiter: Waiter) {
        let member = &self.members[slot];
        let name = member.name.clone();
        // Messages are not sent back to their origin, but the accused must receive the accusation to refute it.
        // The sender of a datagram is easily forged.
        let origin = if cx.origin == Origin::at(&member.addr) { Origin::UNKNOWN } else { cx.origin };
        let kind = if member.state.is_gone() { Kind::Dead } else { Kind::Suspect };
        self.broadcast(&accusation(kind, incarnation, name.as_bytes(), from), name, origin, waiter);
    }

    /// Handles a claim by `from` that a node is gone: it left if `from` is its own name, else it failed.
    pub(crate) fn dead(&mut self, cx: &mut Cx<'_>, claimed: u32, name: &[u8], from: &[u8], waiter: Waiter) {
        self.unverified.withdraw(name, claimed);
        let Some(slot) = self.members.find(name) else { return };
        let known = self.members[slot].incarnation;
        let Some(incarnation) = self.limit_incarnation(cx, Some(slot), claimed, known) else { return };
        if incarnation < known || self.members[slot].state.is_gone() || from.len() > CLAIM_MAX {
            return;
        }
        if slot == self.me && !self.left {
            return self.refute_accusation(cx, incarnation, "dead", from);
        }
        self.end_suspicion(slot);
        self.members[slot].incarnation = incarnation;
        self.set_state(cx.now, slot, if name == from { State::Left } else { State::Dead });
        self.accuse(cx, slot, incarnation, from, waiter);
        self.stats.dead += 1;
        cx.notify(Notification::Left(&self.members[slot]));
        self.member_gone(cx.now, slot);
    }

    /// Changes the state of a member. In a small cluster, that changes how many members can confirm suspicions.
    fn set_state(&mut self, now: Instant, slot: Slot, state: State) {
        let before = self.members.count(State::Alive);
        self.members.set_state(slot, state, now);
        let alive = self.members.count(State::Alive);
        if before.min(alive) >= self.config.suspicion_mult as usize {
            return;
        }

        let witnesses = alive - usize::from(self.local().state == State::Alive);
        let suspects: Vec<Slot> = self.members.suspicions.keys().copied().collect();
        for suspect in suspects {
            self.update_suspicion(now, suspect, |suspicion| suspicion.set_witnesses(witnesses));
        }
    }

    fn refute_accusation(&mut self, cx: &mut Cx<'_>, incarnation: u32, kind: &str, from: &[u8]) {
        self.refute(incarnation);
        let text = format_args!("Refuting a {kind} message (from: {})", LoggedName(from));
        self.notice(cx.now, Severity::Warn, Topic::Refute, text);
    }

    /// Sends the current claim of this node to a peer that has passed on an accusation of it. Gossip does not reach
    /// the peer if this node lists no members, or if the peer has `missed` an earlier refutation.
    pub(crate) fn answer_accusation(&mut self, cx: &Cx<'_>, accused: &[u8], from: &Address, missed: bool) {
        let is_me = accused == self.config.name.as_bytes();
        let is_needed = missed || !self.has_peers();
        if !is_me || self.left || !is_needed || !self.refutation_requests.take(cx.now) {
            return;
        }
        let alive = alive_message(&Claim::alive(self.local(), self.local().incarnation));
        self.send_messages(&Peer { addr: from.clone(), name: None }, &[&alive], Encoding::COMMON);
    }

    /// Refutes a wrong claim about this node with a higher incarnation. `claimed` must be limited already.
    fn refute(&mut self, claimed: u32) {
        self.stats.refuted += 1;
        self.change_health(1);
        let me = &mut self.members[self.me];
        me.incarnation = me.incarnation.max(claimed).saturating_add(1);
        let message = alive_message(&Claim::alive(&me.identity, me.incarnation));
        self.broadcast(&message, self.my_name(), Origin::UNKNOWN, None);
    }

    fn end_suspicion(&mut self, slot: Slot) {
        self.members.suspicions.remove(&slot);
        self.timers.cancel(Timer::Suspicion(slot));
    }
}

/// Whether each node supports the current versions of the other, both of gossip and of the layer above.
fn is_compatible(a: &[u8; 6], b: &[u8; 6]) -> bool {
    let supports = |range: &[u8], versions: &[u8]| (range[0]..=range[1]).contains(&versions[2]);
    a.chunks(3).zip(b.chunks(3)).all(|(a, b)| supports(a, b) && supports(b, a))
}

fn has_moved(member: &Member, claim: &Claim<'_>) -> bool {
    member.addr.host.as_bytes() != claim.host || member.addr.port != claim.port
}

fn alive_message(&Claim { name, host, port, meta, versions, incarnation, .. }: &Claim<'_>) -> Vec<u8> {
    let (meta, vsn) = (Some(meta.into()), Some(versions.into()));
    encode(Kind::Alive, &swim::Alive { incarnation, node: name, addr: host.into(), port, meta, vsn })
}

pub(crate) fn accusation(kind: Kind, incarnation: u32, node: &[u8], from: &[u8]) -> Vec<u8> {
    encode(kind, &Accusation { incarnation, node, from })
}
