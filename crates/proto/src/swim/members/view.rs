//! Decides which claims to believe: that a node is alive, suspect or dead.
//!
//! Gossip delivers claims late, twice and in any order, so an old "web-1 is suspect" can arrive after web-1
//! has shown that it is alive. To tell which is newer without a clock, each claim carries an *incarnation*, a
//! counter that only the node in question raises. An accusation wins against an `alive` claim of the same
//! incarnation, and loses against a higher one.
//!
//! Say that web-1 is alive at incarnation 4, and a peer suspects it. The accusation carries the 4, so the
//! others accept it. When it reaches web-1, web-1 *refutes* it by announcing that it is alive at 5. That ends
//! the suspicion wherever it arrives, and any copy of the accusation that is still travelling is now
//! outdated. If no refutation comes in time, web-1 is declared dead (`swim/suspicion.rs`).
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
//! node left. Incarnations are compared before anything is allocated, so outdated claims are cheap.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::cx::Cx;
use crate::swim::delegate::{Claim, Notification};
use crate::swim::env::Env;
use crate::swim::exchange_error::ExchangeResult;
use crate::swim::finding::{Evidence, Finding};
use crate::swim::identity::{Address, Identity, LoggedName, Name, Peer};
use crate::swim::limits::{ACCUSER_MAX, CLAIM_MAX};
use crate::swim::log::{Severity, Topic};
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::admission::{self, NETWORK_NOT_ALLOWED};
use crate::swim::members::departed::Departed;
use crate::swim::members::incarnation::{INCARNATION_TRUSTED, IncarnationLimit};
use crate::swim::members::sites::PlaceReader;
use crate::swim::members::suspicions::Suspicions;
use crate::swim::members::table::{Forgotten, Members};
use crate::swim::members::update::{AliveOutcome, Change, Expiry, Symptom, Unreachable, Update};
use crate::swim::members::verification::{StoredClaim, Verifier};
use crate::swim::message::{Broadcast, Verdict, direct_accusation, encode, encode_alive};
use crate::swim::origin::Origin;
use crate::swim::suspicion::Suspicion;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::codecs::Codecs;
use crate::wire::swim::{Accusation, Kind};

/// This node's view of the cluster. It is the only part that changes members.
#[derive(Debug)]
pub(crate) struct View {
    members: Members,
    me: Slot,
    has_left: bool,
    refuted_accusations: u64,
    suspicions: Suspicions,
    departed: Departed,
    verifier: Verifier,
    /// Claims about this node have their own limit, so that claims about others cannot prevent a refutation.
    own_incarnation: IncarnationLimit,
    other_incarnations: IncarnationLimit,
}

impl View {
    /// Creates a view with the record of the local node. The record must exist even if the delegate rejects
    /// this node, and is not alive before [`View::announce`].
    pub(crate) fn new(config: &Config, hash_seed: u64) -> Self {
        let identity = Identity {
            name: config.name.clone(),
            addr: config.advertise.clone(),
            meta: Arc::default(),
            versions: config.versions(),
        };
        let mut members = Members::new(hash_seed);
        let me = members.insert(Member::new(config.share(identity)));
        Self {
            members,
            me,
            has_left: false,
            refuted_accusations: 0,
            suspicions: Suspicions::default(),
            departed: Departed::default(),
            verifier: Verifier::default(),
            own_incarnation: IncarnationLimit::new(),
            other_incarnations: IncarnationLimit::new(),
        }
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    /// The slot of the local node.
    pub(crate) fn me(&self) -> Slot {
        self.me
    }

    pub(crate) fn local(&self) -> &Member {
        &self.members[self.me]
    }

    pub(crate) fn has_left(&self) -> bool {
        self.has_left
    }

    /// Whether another member is alive or suspect.
    pub(crate) fn has_peers(&self) -> bool {
        self.members.present() > usize::from(!self.local().state.is_gone())
    }

    /// The members with a running suspicion.
    pub(crate) fn suspects(&self) -> impl Iterator<Item = Slot> {
        self.suspicions.slots()
    }

    /// Whether an accusation by this node would begin or confirm the suspicion of a member.
    pub(crate) fn lacks_own_accusation(&self, slot: Slot) -> bool {
        self.suspicions.get(slot).is_none_or(|suspicion| suspicion.would_count(self.local().name.as_bytes()))
    }

    /// The last incarnation of a forgotten member.
    pub(crate) fn departed_incarnation(&self, now: Instant, name: &[u8]) -> Option<u32> {
        self.departed.get(now, name)
    }

    // The table.

    /// Adds those of `members` that are not in the table yet, without applying a claim for them.
    pub(crate) fn add_members(&mut self, config: &Config, members: &[Member]) {
        self.members.extend(members, config.limits.max_members);
    }

    /// Gives the local node a site.
    pub(crate) fn index_sites(&mut self, own: Name, read: PlaceReader) {
        self.members.index_sites(own, read);
    }

    /// Builds the index for [`Members::has_host`], unless it exists.
    pub(crate) fn index_hosts(&mut self) {
        self.members.index_hosts();
    }

    /// Sets the codecs of the member with the name and the address of this peer.
    pub(crate) fn set_codecs(&mut self, peer: &Peer, codecs: Codecs) {
        if let Some(slot) = self.members.find_peer(peer) {
            self.members[slot].codecs = codecs;
        }
    }

    /// Stores the codecs from a member's ack. Ignores acks from other addresses.
    pub(crate) fn learn_codecs(&mut self, slot: Slot, from: &Address, codecs: Codecs) {
        if self.members[slot].addr.same_socket(from) {
            self.members[slot].codecs = codecs;
        }
    }

    /// Removes from a member's codecs those that its ping does not announce.
    pub(crate) fn restrict_codecs(&mut self, name: &[u8], from: &Address, codecs: Codecs) {
        if let Some(slot) = self.members.find(name) {
            self.learn_codecs(slot, from, self.members[slot].codecs.and(codecs));
        }
    }

    /// Forgets the other members that have been gone for longer than `keep`, except for the `probed` one.
    pub(crate) fn forget_gone(
        &mut self,
        now: Instant,
        keep: Duration,
        probed: Option<Slot>,
    ) -> Vec<Forgotten> {
        let me = self.me;
        let forgotten = self.members.forget(|slot, member| {
            let is_long_gone = member.state.is_gone() && member.since.is_none_or(|at| now.since(at) > keep);
            is_long_gone && slot != me && Some(slot) != probed
        });

        for Forgotten { slot, member } in &forgotten {
            debug_assert!(self.suspicions.get(*slot).is_none(), "a free slot must have no suspicion");
            self.departed.insert(now, member.name.clone(), member.incarnation);
        }
        forgotten
    }

    /// Stores the leave of a node that only a peer lists, so that it must refute the leave to rejoin here.
    pub(crate) fn record_unlisted_leave(&mut self, now: Instant, claim: &Claim<'_>) {
        let is_news = self.departed.get(now, claim.name).is_none_or(|last| last < claim.incarnation);
        if is_news && claim.incarnation <= INCARNATION_TRUSTED && self.members.find(claim.name).is_none() {
            self.departed.insert(now, claim.name.into(), claim.incarnation);
        }
    }

    // The local node.

    /// Declares the local node alive with a new incarnation: at the start, and after a change of its meta
    /// data or its address. Returns the reason as an error if the node's own policy rejects the claim.
    pub(crate) fn announce(&mut self, env: &mut Env, cx: &mut Cx<'_>) -> Result<Update, String> {
        let (addr, meta) = (env.config().advertise.clone(), env.config().meta[..].into());
        let identity = Identity { addr, meta, ..Identity::clone(self.local()) };
        let claim = Claim::alive(&identity, self.local().incarnation.saturating_add(1));

        let reason = match cx.delegate.accept_alive(&claim) {
            Err(refusal) => refusal.0,
            Ok(()) if !env.config().allows(&identity.addr.host) => NETWORK_NOT_ALLOWED.into(),
            Ok(()) => return Ok(self.set_alive(env, cx, self.me, &claim)),
        };
        admission::refuse(env, &claim, &reason);
        Err(reason)
    }

    /// Makes the next announcement use an incarnation above `last`.
    pub(crate) fn continue_incarnation(&mut self, last: u32) {
        let me = &mut self.members[self.me];
        me.incarnation = me.incarnation.max(last);
    }

    /// Declares that the local node has left. There is no update if it was never alive.
    pub(crate) fn leave(&mut self, env: &mut Env, cx: &mut Cx<'_>) -> Option<Update> {
        self.has_left = true;
        let name = self.local().name.clone();
        let incarnation = self.local().incarnation;
        let leave = Accusation { incarnation, node: name.as_bytes(), from: name.as_bytes() };
        self.apply_dead(env, cx, &leave, Evidence::Unknown)
    }

    /// Refutes a wrong claim about this node with a higher incarnation. `claimed` must be limited already.
    fn refute(&mut self, env: &mut Env, claimed: u32) -> Update {
        env.stats.refuted += 1;
        let me = &mut self.members[self.me];
        me.incarnation = me.incarnation.max(claimed).saturating_add(1);

        let message = encode_alive(&Claim::alive(&me.identity, me.incarnation));
        let broadcast = Broadcast { subject: me.name.clone(), message, origin: Origin::UNKNOWN };
        Update { change: Change::Refuted, broadcast }
    }

    fn refute_accusation(&mut self, env: &mut Env, kind: &str, accusation: &Accusation<'_>) -> Update {
        let text = format_args!("Refuting a {kind} message (from: {})", LoggedName(accusation.from));
        // Each node that restarts after a crash must refute the death of its former run.
        let is_expected = self.refuted_accusations == 0 && env.uptime() < env.config().stream_timeout;
        env.log(if is_expected { Severity::Info } else { Severity::Warn }, Topic::Refute, text);
        self.refuted_accusations += 1;
        self.refute(env, accusation.incarnation)
    }

    pub(crate) fn refuted_accusations(&self) -> u64 {
        self.refuted_accusations
    }

    // Claims that a node is alive.

    /// Applies the claim of a peer that a node is alive.
    pub(crate) fn apply_alive<'c>(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        claim: &Claim<'c>,
    ) -> AliveOutcome<'c> {
        let slot = self.members.find(claim.name);
        // After a leave, or if the delegate refused the first announcement, this node ignores such claims.
        if slot == Some(self.me) && self.local().state.is_gone() {
            return AliveOutcome::Ignored;
        }
        let known = match slot {
            Some(slot) => self.members[slot].incarnation,
            None => self.departed.get(env.now(), claim.name).unwrap_or_default(),
        };

        // Most claims are outdated. Only newer ones are checked in full.
        let mut claim = *claim;
        if claim.incarnation > known {
            let Some(limited) = self.incarnation_limit(slot).admit(env.now(), claim.incarnation, known)
            else {
                return AliveOutcome::Ignored;
            };
            claim.incarnation = limited;
            if let Some(reason) = admission::find_defect(env.config(), &self.members, slot, &claim) {
                admission::refuse(env, &claim, reason);
                return AliveOutcome::Ignored;
            }
        }

        let member = slot.map(|slot| &self.members[slot]);
        let Some(claim) = admission::apply_policy(env, cx, member, &claim) else {
            return AliveOutcome::Ignored;
        };
        match slot {
            Some(slot) => self.apply_alive_to_member(env, cx, slot, &claim),
            None => self.apply_alive_to_unknown(env, cx, &claim, known),
        }
    }

    fn apply_alive_to_member<'c>(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        slot: Slot,
        claim: &Claim<'c>,
    ) -> AliveOutcome<'c> {
        let member = &self.members[slot];
        let known = member.incarnation;
        let is_newer = claim.incarnation > known;
        let has_moved = admission::has_moved(member, claim);
        let is_revival = is_newer && member.state.is_gone();

        if has_moved && !is_newer && admission::is_vacant(env.config(), cx, member) {
            return AliveOutcome::Ignored;
        }
        if (has_moved || is_revival) && admission::needs_verification(env.config(), cx, claim) {
            return self.defer(env, cx, claim);
        }
        if has_moved && !admission::can_move(env, cx, member) {
            report_conflict(env, cx, member, claim);
            return AliveOutcome::Conflict { slot, claimant: claim.addr() };
        }

        if slot == self.me {
            let differs = *claim.meta != *member.meta || *claim.versions != member.versions;
            if is_newer || (claim.incarnation == known && differs) {
                env.stats.alive += 1;
                return AliveOutcome::Applied(self.refute(env, claim.incarnation));
            }
            return AliveOutcome::Ignored;
        }
        if is_newer || has_moved {
            return AliveOutcome::Applied(self.set_alive(env, cx, slot, claim));
        }

        // The member may have rejoined through a peer that has no record of its leave. No node pings a member
        // that has left, so it must be asked to refute the leave.
        if member.state == State::Left {
            return AliveOutcome::Outdated { known };
        }

        // Only false claims raise an incarnation this far, and the member may need several refutations to
        // catch up. This node asks for one only if the member itself sent the claim. Forwarded claims may be
        // outdated, and would cause refutations without end.
        if known > INCARNATION_TRUSTED {
            let differs = claim.incarnation < known || *claim.meta != *member.meta;
            if differs && cx.origin == Origin::at(&member.addr) {
                return AliveOutcome::Outdated { known };
            }
        }
        AliveOutcome::Ignored
    }

    /// `last` is the incarnation with which the node left or died, else 0.
    fn apply_alive_to_unknown<'c>(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        claim: &Claim<'c>,
        last: u32,
    ) -> AliveOutcome<'c> {
        if claim.incarnation == 0 {
            // memberlist adds an empty record for such a claim, which has no use.
            return AliveOutcome::Ignored;
        }
        if claim.incarnation <= last {
            return AliveOutcome::Departed { last };
        }

        let max = env.config().limits.max_members;
        if self.members.present() < max && admission::needs_verification(env.config(), cx, claim) {
            return self.defer(env, cx, claim);
        }
        if self.members.known() >= max && self.members.present() < self.members.known() {
            return AliveOutcome::NeedsRoom(*claim);
        }
        match self.add_member(env, cx, claim) {
            Some(update) => AliveOutcome::Applied(update),
            None => AliveOutcome::Ignored,
        }
    }

    /// Adds the member of an accepted claim, unless the table is full.
    pub(crate) fn add_member(&mut self, env: &mut Env, cx: &mut Cx<'_>, claim: &Claim<'_>) -> Option<Update> {
        if self.members.known() >= env.config().limits.max_members {
            admission::refuse(env, claim, "the member limit is reached");
            return None;
        }

        self.departed.remove(claim.name);
        let slot = self.members.insert(Member::new(env.config().share(claim.identity())));
        Some(self.set_alive(env, cx, slot, claim))
    }

    /// Records that a member is alive, and notifies the delegate.
    fn set_alive(&mut self, env: &mut Env, cx: &mut Cx<'_>, slot: Slot, claim: &Claim<'_>) -> Update {
        self.suspicions.end(env, slot);

        let member = &mut self.members[slot];
        let was_gone = member.state.is_gone();
        let has_new_meta = *member.meta != *claim.meta;
        let has_moved = admission::has_moved(member, claim);
        member.incarnation = claim.incarnation;
        // The member may run another program now. Its codecs are unknown until it reports them again.
        member.codecs = Codecs::NONE;
        if has_new_meta || has_moved || member.versions != *claim.versions {
            self.members.set_identity(slot, env.config().share(claim.identity()));
        }
        self.set_state(env, slot, State::Alive);
        env.stats.alive += 1;

        let member = &self.members[slot];
        if was_gone {
            cx.notify(Notification::Joined(member));
        } else if has_new_meta || has_moved {
            cx.notify(Notification::Updated(member));
        }

        let change = if has_moved { Change::Moved(slot) } else { Change::Alive(slot) };
        let broadcast =
            Broadcast { subject: member.name.clone(), message: encode_alive(claim), origin: cx.origin };
        Update { change, broadcast }
    }

    // Verification.

    /// Stores a claim until it is verified.
    fn defer<'c>(&mut self, env: &mut Env, cx: &Cx<'_>, claim: &Claim<'c>) -> AliveOutcome<'c> {
        let needs_dial = self.verifier.store(env, claim, cx.origin);
        if needs_dial { AliveOutcome::Unverified } else { AliveOutcome::Ignored }
    }

    /// Returns the next node to dial for the verification of a claim, if a dial may start now.
    pub(crate) fn start_verification(&mut self, env: &mut Env) -> Option<Peer> {
        self.verifier.start_dial(env)
    }

    /// Handles the end of such a dial. Returns the claim if it is verified. It is not applied yet.
    pub(crate) fn end_verification(
        &mut self,
        env: &mut Env,
        cx: &Cx<'_>,
        peer: &Peer,
        result: &ExchangeResult,
    ) -> Option<StoredClaim> {
        self.verifier.end_dial(env, cx, peer, result)
    }

    // Accusations.

    /// Applies the claim that a node does not respond.
    pub(crate) fn apply_suspect(
        &mut self,
        env: &mut Env,
        cx: &Cx<'_>,
        accusation: &Accusation<'_>,
    ) -> Option<Update> {
        let slot = self.members.find(accusation.node)?;
        let accusation = self.admit_accusation(env.now(), slot, accusation)?;
        if accusation.from.len() > ACCUSER_MAX {
            return None;
        }

        if self.suspicions.confirm(env, slot, accusation.from) {
            let broadcast = self.broadcast_of(cx, slot, encode(Kind::Suspect, &accusation));
            return Some(Update { change: Change::Confirmed, broadcast });
        }
        if self.members[slot].state != State::Alive {
            return None;
        }
        if slot == self.me {
            return Some(self.refute_accusation(env, "suspect", &accusation));
        }

        self.suspicions.begin(env, &self.members, slot, accusation.from);
        self.members[slot].incarnation = accusation.incarnation;
        self.set_state(env, slot, State::Suspect);
        env.stats.suspect += 1;

        let is_own = accusation.from == env.config().name.as_bytes();
        let change = if is_own { Change::SuspectedLocally } else { Change::SuspectedByPeer(slot) };
        Some(Update { change, broadcast: self.broadcast_of(cx, slot, encode(Kind::Suspect, &accusation)) })
    }

    /// Accuses a member in the name of this node.
    pub(crate) fn suspect_unreachable(
        &mut self,
        env: &mut Env,
        cx: &Cx<'_>,
        unreachable: Unreachable,
    ) -> Option<Update> {
        let Unreachable { slot, incarnation, symptom } = unreachable;
        let name = self.members[slot].name.clone();
        let me = self.local().name.clone();
        let accusation = Accusation { incarnation, node: name.as_bytes(), from: me.as_bytes() };
        let update = self
            .apply_suspect(env, cx, &accusation)
            .or_else(|| self.repeat_accusation(cx, slot, &accusation));

        match symptom {
            Symptom::Silence => {}
            Symptom::RelayedAck => self.suspicions.update(env, slot, Suspicion::prolong),
            Symptom::Refusal => self.suspicions.update(env, slot, Suspicion::add_evidence),
            Symptom::Moved => self.suspicions.update(env, slot, Suspicion::shorten),
        }
        update
    }

    /// Spreads this node's accusation again if nobody has confirmed it. Gossip may have gone to dead hosts only.
    fn repeat_accusation(&self, cx: &Cx<'_>, slot: Slot, accusation: &Accusation<'_>) -> Option<Update> {
        let is_alone =
            |suspicion: &Suspicion| suspicion.confirmations() == 0 && suspicion.lacks_confirmations();
        let is_current = self.members[slot].incarnation == accusation.incarnation;
        (is_current && self.suspicions.get(slot).is_some_and(is_alone)).then(|| Update {
            change: Change::SuspectedLocally,
            broadcast: self.broadcast_of(cx, slot, encode(Kind::Suspect, accusation)),
        })
    }

    /// Gives the suspicion of the accused incarnation the shortest time.
    pub(crate) fn shorten_suspicion(&mut self, env: &mut Env, accusation: &Accusation<'_>) {
        let is_current = |slot: &Slot| self.members[*slot].incarnation <= accusation.incarnation;
        if let Some(slot) = self.members.find(accusation.node).filter(is_current) {
            self.suspicions.update(env, slot, Suspicion::shorten);
        }
    }

    /// Records a last call to a suspect, which gets `answer_time` to refute. Returns false if no call is left.
    pub(crate) fn begin_last_call(&mut self, env: &mut Env, slot: Slot, answer_time: Duration) -> bool {
        let has_calls_left = self.suspicions.get(slot).is_some_and(Suspicion::has_calls_left);
        if has_calls_left {
            let answer_due = env.now() + answer_time;
            self.suspicions.update(env, slot, |suspicion| suspicion.record_call(answer_due));
        }
        has_calls_left
    }

    /// Declares a suspected member dead. `due` is the time at which its suspicion timed out. `last_answer` is
    /// the time at which a peer last answered this node.
    pub(crate) fn expire_suspicion(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        slot: Slot,
        due: Instant,
        last_answer: Instant,
    ) -> Option<Expiry> {
        let suspicion = self.suspicions.get(slot)?;
        let now = env.now();
        if now.since(due) > env.wait(env.config().probe_interval) {
            // This node was paused when the timer expired. A refutation may still wait in the receive buffer.
            self.suspicions.update(env, slot, |suspicion| suspicion.restart(now));
            return None;
        }

        let confirmations = suspicion.confirmations();
        let is_degraded = suspicion.lacks_confirmations();
        let is_unwitnessed = suspicion.is_unwitnessed(last_answer);
        if is_degraded {
            env.stats.degraded_timeouts += 1;
        }

        let (evidence, reason) = if suspicion.has_evidence() {
            (Evidence::Refusal, "connection refused")
        } else {
            (Evidence::Silence, "suspect timeout reached")
        };
        let name = self.members[slot].name.clone();
        let text = format_args!(
            "Marking {} as failed, {reason} ({confirmations} peer confirmations)",
            LoggedName(name.as_bytes())
        );
        env.log(Severity::Info, Topic::Membership, text);

        let me = self.local().name.clone();
        let incarnation = self.members[slot].incarnation;
        let death = Accusation { incarnation, node: name.as_bytes(), from: me.as_bytes() };
        let update = self.apply_dead(env, cx, &death, evidence)?;
        let member = &self.members[slot];
        if is_unwitnessed {
            cx.notify(Notification::LostInSilence(member));
        }

        let mut expiry = Expiry { update, direct_accusation: None };
        if is_degraded && confirmations == 0 && env.config().observers > 0 {
            // No peer confirmed the suspicion within the longest timeout, so most likely this node's own
            // connection is broken. It sends the accusation only to the member, which can refute it.
            let accusation = direct_accusation(env.config(), Kind::Dead, incarnation, member.peer());
            expiry.direct_accusation = Some(accusation);
            cx.notify(Notification::LostUnconfirmed(member));
        }
        Some(expiry)
    }

    /// Applies the claim that a node is gone: it left if it is the author of the claim, else it failed.
    pub(crate) fn apply_dead(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        accusation: &Accusation<'_>,
        evidence: Evidence,
    ) -> Option<Update> {
        self.verifier.withdraw(accusation.node, accusation.incarnation);

        let slot = self.members.find(accusation.node)?;
        let accusation = self.admit_accusation(env.now(), slot, accusation)?;
        if self.members[slot].state.is_gone() || accusation.from.len() > CLAIM_MAX {
            return None;
        }
        if slot == self.me && !self.has_left {
            return Some(self.refute_accusation(env, "dead", &accusation));
        }

        self.suspicions.end(env, slot);
        self.members[slot].incarnation = accusation.incarnation;
        let state = if accusation.node == accusation.from { State::Left } else { State::Dead };
        self.set_state(env, slot, state);
        env.stats.dead += 1;

        let member = &self.members[slot];
        if state == State::Dead {
            let finding = Finding { evidence, reporter: self.members.share_name(accusation.from) };
            cx.notify(Notification::Dead { member, finding: &finding });
        }
        cx.notify(Notification::Left(member));

        let broadcast = self.broadcast_of(cx, slot, encode(Kind::Dead, &Verdict::new(&accusation, evidence)));
        Some(Update { change: Change::Gone(slot), broadcast })
    }

    /// Returns the accusation with a limited incarnation, or `None` if it is outdated or exceeds the limit.
    fn admit_accusation<'a>(
        &mut self,
        now: Instant,
        slot: Slot,
        accusation: &Accusation<'a>,
    ) -> Option<Accusation<'a>> {
        let known = self.members[slot].incarnation;
        if accusation.incarnation < known {
            return None;
        }
        let incarnation = self.incarnation_limit(Some(slot)).admit(now, accusation.incarnation, known)?;
        Some(Accusation { incarnation, ..*accusation })
    }

    /// The broadcast that passes on an accusation.
    fn broadcast_of(&self, cx: &Cx<'_>, slot: Slot, message: Vec<u8>) -> Broadcast {
        let member = &self.members[slot];
        // Messages are not sent back to their origin, but the accused must receive the accusation to refute
        // it. The sender of a datagram is easily forged.
        let origin = if cx.origin == Origin::at(&member.addr) { Origin::UNKNOWN } else { cx.origin };
        Broadcast { subject: member.name.clone(), message, origin }
    }

    // Steps that all claims share.

    fn incarnation_limit(&mut self, slot: Option<Slot>) -> &mut IncarnationLimit {
        if slot == Some(self.me) { &mut self.own_incarnation } else { &mut self.other_incarnations }
    }

    /// Changes the state of a member. In a small cluster, that changes how many members can confirm
    /// suspicions.
    fn set_state(&mut self, env: &mut Env, slot: Slot, state: State) {
        let alive_before = self.members.count(State::Alive);
        self.members.set_state(slot, state, env.now());
        let alive = self.members.count(State::Alive);

        if alive_before.min(alive) < env.config().suspicion_mult as usize {
            let witnesses = alive - usize::from(self.local().state == State::Alive);
            self.suspicions.set_witnesses(env, witnesses);
        }
        self.assert_consistent(env, slot);
    }

    /// In a debug build, checks that the suspicion and the timer of a member match the state that it has just got.
    fn assert_consistent(&self, env: &Env, slot: Slot) {
        let is_suspect = self.members[slot].state == State::Suspect;
        debug_assert_eq!(self.suspicions.get(slot).is_some(), is_suspect, "a suspicion must match the state");
        debug_assert_eq!(
            env.timers.get(&Timer::Suspicion(slot)).is_some(),
            is_suspect,
            "the timer of a suspicion must match the state"
        );
        debug_assert!(!is_suspect || slot != self.me, "a node must not suspect itself");
    }
}

/// Reports a claim with the name of an `existing` member and another address.
fn report_conflict(env: &mut Env, cx: &mut Cx<'_>, existing: &Member, claim: &Claim<'_>) {
    env.stats.conflicts += 1;
    let other = claim.addr();
    cx.notify(Notification::Conflict { existing, other: &other, meta: claim.meta });

    let text = format_args!(
        "Conflicting address for {}. Mine: {} Theirs: {other} Old state: {}",
        LoggedName(claim.name),
        existing.addr,
        existing.state as u8
    );
    env.log(Severity::Error, Topic::Conflict, text);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{address, cx, env, identity, slot, view};

    fn accusation(node: &'static str, incarnation: u32, from: &'static str) -> Accusation<'static> {
        Accusation { incarnation, node: node.as_bytes(), from: from.as_bytes() }
    }

    #[test]
    fn suspicion_is_begun_then_confirmed_once_by_each_accuser() {
        let mut env = env();
        let mut view = view(&mut env, 5);
        let suspected = Change::SuspectedByPeer(slot(&view, 1));

        let changes = ["n2", "n2", "n3"].map(|from| {
            let update = view.apply_suspect(&mut env, &cx(&mut ()), &accusation("n1", 1, from));
            update.map(|update| update.change)
        });

        assert_eq!(changes, [Some(suspected), None, Some(Change::Confirmed)]);
    }

    #[test]
    fn only_a_newer_incarnation_ends_a_suspicion() {
        let mut env = env();
        let mut view = view(&mut env, 5);
        let timer = Timer::Suspicion(slot(&view, 1));
        view.apply_suspect(&mut env, &cx(&mut ()), &accusation("n1", 1, "n2"));

        view.apply_alive(&mut env, &mut cx(&mut ()), &Claim::alive(&identity(1), 1));
        assert!(env.timers.get(&timer).is_some());

        view.apply_alive(&mut env, &mut cx(&mut ()), &Claim::alive(&identity(1), 2));
        assert!(env.timers.get(&timer).is_none());
        assert_eq!(view.members().count(State::Alive), 5);
    }

    #[test]
    fn accusation_of_the_local_node_is_refuted() {
        let mut env = env();
        let mut view = view(&mut env, 2);

        let update = view
            .apply_dead(&mut env, &mut cx(&mut ()), &accusation("n0", 7, "n1"), Evidence::Unknown)
            .unwrap();

        assert_eq!(update.change, Change::Refuted);
        assert_eq!(update.broadcast.message, encode_alive(&Claim::alive(&identity(0), 8)));
    }

    #[test]
    fn second_address_for_a_name_is_a_conflict() {
        let mut env = env();
        let mut view = view(&mut env, 2);
        let other = Identity { addr: address(9), ..identity(1) };

        let outcome = view.apply_alive(&mut env, &mut cx(&mut ()), &Claim::alive(&other, 2));

        assert!(matches!(outcome, AliveOutcome::Conflict { claimant, .. } if claimant == address(9)));
        assert_eq!(view.members()[slot(&view, 1)].addr, address(1));
    }

    #[test]
    fn forgotten_member_needs_a_newer_incarnation_and_the_probed_one_is_kept() {
        let mut env = env();
        let mut view = view(&mut env, 3);
        for node in ["n1", "n2"] {
            view.apply_dead(&mut env, &mut cx(&mut ()), &accusation(node, 1, "n0"), Evidence::Unknown);
        }
        env.set_time(env.now() + Duration::from_secs(1));

        let forgotten = view.forget_gone(env.now(), Duration::ZERO, Some(slot(&view, 2)));
        assert_eq!(forgotten.len(), 1);

        let returning = identity(1);
        let outcome = view.apply_alive(&mut env, &mut cx(&mut ()), &Claim::alive(&returning, 1));
        assert!(matches!(outcome, AliveOutcome::Departed { last: 1 }));
    }
}
