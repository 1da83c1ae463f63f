//! The member events of a node that enforces roles. They report only verified members, with their signed tags.
//!
//! Claims about members are unsigned. So before it reports a departure, the node asks the member at its signed address.
//! A signed reply cancels the event, and corrects the member list. A host that claims the name of an unverified member
//! gets the same question.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::event::{MemberChange, MemberEventKind};
use crate::serf::extension::{self, Header, Kind};
use crate::serf::mark;
use crate::serf::member::Status;
use crate::serf::members::table::{Record, Table};
use crate::serf::trust::proof::Statement;
use crate::serf::trust::records::Need;
use crate::serf::trust::{Proof, TrustError, VerifiedMember};
use crate::serf::verifier::{Signed, read_announcement};
use crate::swim::{Address, Identity, Instant, Name, Peer, TimeMap};

/// How many times the node asks a member within a second. More than once, because datagrams get lost.
const QUESTIONS: u32 = 4;
const QUESTION_PAUSE: Duration = Duration::from_millis(250);

/// The pause before a member that has replied is asked again. While the member list has it as gone, only another question
/// can reveal a real failure.
const RECHECK_PAUSE: Duration = Duration::from_secs(5);

/// How long a signed reply is reused, so that questions cost almost no CPU time.
const REPLY_AGE_MAX: Duration = Duration::from_millis(100);

/// The members as the events have reported them.
#[derive(Debug, Default)]
pub(crate) struct VerifiedEvents {
    reported: BTreeMap<Name, MemberChange>,
    /// The invitation of each reported member. It is kept here, because a revocation drops the member's state.
    invitations: BTreeMap<Name, u64>,
    /// The members whose record, state or role may have changed.
    changed: BTreeSet<Name>,
    /// The members whose departure or address is in doubt.
    checks: TimeMap<Name, Check>,
    /// The members that the list has as gone or at another address, although they have replied.
    corrections: Vec<Identity>,
    reply: Option<(Instant, Proof)>,
}

/// The questions to one member.
#[derive(Debug, Clone)]
struct Check {
    addr: Address,
    /// A random ID that a reply must repeat, so a flood from elsewhere can't cost signature checks or displace the reply.
    id: u64,
    questions: u32,
    replies: u32,
}

impl Check {
    fn new(cx: &mut Context, addr: Address) -> Self {
        Self { addr, id: cx.rng.next_u64(), questions: 0, replies: 0 }
    }
}

impl VerifiedEvents {
    pub(crate) fn record_changes(&mut self, names: impl IntoIterator<Item = Name>) {
        self.changed.extend(names);
    }

    /// Continues with a member that the predecessor of this node has reported. `is_in_doubt` means that the
    /// predecessor has not reported the member's departure yet.
    pub(crate) fn resume(&mut self, record: &Record, verified: &VerifiedMember, is_in_doubt: bool) {
        let (kind, status) = match record.status() {
            Status::Left if !is_in_doubt => (MemberEventKind::Leave, Status::Left),
            Status::Failed if !is_in_doubt => (MemberEventKind::Failed, Status::Failed),
            _ => (MemberEventKind::Join, Status::Alive),
        };
        let identity = signed_identity(record, verified);
        self.reported
            .insert(record.name().clone(), MemberChange { kind, identity, status, is_forced: false });
        self.invitations.insert(record.name().clone(), verified.invitation);
        self.changed.insert(record.name().clone());
    }

    pub(crate) fn reported(&self) -> impl Iterator<Item = MemberChange> {
        self.reported.values().cloned()
    }

    /// The members whose departure is not reported yet.
    pub(crate) fn in_doubt(&self) -> Vec<&[u8]> {
        let is_in_doubt = |name: &&Name| self.checks.get(*name).is_some() && self.is_reported_present(name);
        self.reported.keys().filter(is_in_doubt).map(Name::as_bytes).collect()
    }

    fn is_reported_present(&self, name: &Name) -> bool {
        self.reported.get(name).is_some_and(|last| last.status.is_present())
    }

    /// Asks a second address that claims a name, unless a verified member has that name.
    pub(crate) fn ask_claimant(&mut self, cx: &mut Context, name: &Name, claimant: &Address) {
        if !self.is_reported_present(name) && self.checks.get(name).is_none() {
            self.checks.insert(name.clone(), cx.now(), Check::new(cx, claimant.clone()));
        }
    }

    pub(crate) fn take_corrections(&mut self) -> Vec<Identity> {
        mem::take(&mut self.corrections)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.checks.first().map(|(due, _)| due)
    }

    /// Reports the changes, and continues the checks that are due.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context,
        table: &Table,
        verify: impl Fn(&Context, &Record) -> Result<VerifiedMember, TrustError>,
    ) {
        for name in mem::take(&mut self.changed) {
            let record = table.get(name.as_bytes());
            let present = record.filter(|record| record.status().is_present());
            match present.and_then(|record| Some((record, verify(cx, record).ok()?))) {
                Some((record, verified)) => self.report_presence(cx, record, &verified),
                None => self.follow_absence(cx, &name, record),
            }
        }

        let now = cx.now();
        while let Some((_, name, check)) = self.checks.pop_if(|due| due <= now) {
            if check.questions < QUESTIONS && !cx.is_me(name.as_bytes()) {
                let question = extension::encode(cx, Kind::AliveRequest, check.id, 0, &true);
                cx.send(Peer::new(check.addr.clone(), name.clone()), question);
                self.checks.insert(
                    name,
                    now + QUESTION_PAUSE,
                    Check { questions: check.questions + 1, ..check },
                );
                continue;
            }
            if !self.is_reported_present(&name) {
                continue;
            }

            let record = table.get(name.as_bytes());
            let has_failed =
                record.is_some_and(|record| record.status() != Status::Left) && !self.is_revoked(cx, &name);
            self.report_departure(cx, &name, if has_failed { Status::Failed } else { Status::Left });
            self.follow_absence(cx, &name, record);
        }
    }

    fn is_revoked(&self, cx: &Context, name: &Name) -> bool {
        let (Some(verifier), Some(id)) = (&cx.verifier, self.invitations.get(name)) else { return false };
        verifier.records.revoked.contains(id)
    }

    fn report_presence(&mut self, cx: &mut Context, record: &Record, verified: &VerifiedMember) {
        self.checks.remove(record.name());
        self.invitations.insert(record.name().clone(), verified.invitation);
        let identity = signed_identity(record, verified);

        let kind = match self.reported.get(record.name()).filter(|last| last.status.is_present()) {
            None => MemberEventKind::Join,
            Some(last) if is_alike(&last.identity, &identity) => return,
            Some(_) => MemberEventKind::Update,
        };
        self.report(cx, MemberChange { kind, identity, status: record.status(), is_forced: false });
    }

    /// Handles a member that is gone, or is not verified.
    fn follow_absence(&mut self, cx: &mut Context, name: &Name, record: Option<&Record>) {
        let Some(last) = self.reported.get(name) else { return };

        if last.status.is_present() {
            if self.checks.get(name).is_none() {
                self.checks.insert(name.clone(), cx.now(), Check::new(cx, last.identity.addr.clone()));
            }
        } else if let Some(record) = record {
            if (last.status, record.status()) == (Status::Failed, Status::Left) {
                self.report_departure(cx, name, Status::Left);
            }
        } else if let Some(last) = self.reported.remove(name) {
            self.invitations.remove(name);
            cx.outbox.member_event(cx.now(), &MemberChange { kind: MemberEventKind::Reap, ..last });
        }
    }

    fn report_departure(&mut self, cx: &mut Context, name: &Name, status: Status) {
        let kind = if status == Status::Left { MemberEventKind::Leave } else { MemberEventKind::Failed };
        if let Some(last) = self.reported.get(name).cloned() {
            self.report(cx, MemberChange { kind, status, ..last });
        }
    }

    fn report(&mut self, cx: &mut Context, change: MemberChange) {
        cx.outbox.member_event(cx.now(), &change);
        self.reported.insert(change.identity.name.clone(), change);
    }

    /// Answers a peer that has this node as gone, or at another address.
    pub(crate) fn receive_question(&mut self, cx: &mut Context, from: &Address, header: Header<'_>) {
        let Some(verifier) = cx.verifier.as_ref().filter(|_| cx.is_alive()) else { return };

        let now = cx.now();
        self.reply.take_if(|(signed, _)| now.since(*signed) > REPLY_AGE_MAX);
        let sign =
            || (now, verifier.sign(now, Statement::Alive(cx.name().as_bytes()), verifier.announcement()));
        let (_, proof) = self.reply.get_or_insert_with(sign);

        let reply = extension::encode(cx, Kind::Alive, header.id, 0, &proof.as_bytes());
        cx.send(Peer::new(from.clone(), header.from.into()), reply);
    }

    /// Handles the reply to a question. `state` is the proof of the member's stored state.
    pub(crate) fn receive_reply(
        &mut self,
        cx: &mut Context,
        table: &Table,
        header: Header<'_>,
        proof: &[u8],
        state: Option<&Proof>,
    ) {
        let (now, name) = (cx.now(), header.from);
        let Some((due, check)) = self.checks.get(name).map(|(due, check)| (due, check.clone())) else {
            return;
        };
        let is_awaited = check.id == header.id && check.replies < check.questions;
        let Some(verifier) = cx.verifier.as_mut().filter(|_| is_awaited) else { return };

        let proof = Proof::from_bytes(proof);
        let statement = Statement::Alive(name);
        let signed =
            Signed { source: None, proof: proof.as_ref(), statement, author: name, need: Need::Invitation };
        if verifier.verify_once(now, signed).is_err() {
            self.checks.insert(name.into(), due, Check { replies: check.replies + 1, ..check });
            return;
        }

        // The address must be signed, because any host can pass on a reply. Version 0.2 signs it only in its state.
        let announcement = proof.iter().chain(state).find_map(read_announcement);
        let name = Name::from(name);
        if let Some((addr, meta)) = announcement.filter(|(addr, _)| addr.same_socket(&check.addr)) {
            self.correct(table, &name, addr, meta);
        }

        if self.is_reported_present(&name) {
            self.checks.insert(name, now + RECHECK_PAUSE, Check::new(cx, check.addr));
        } else {
            self.checks.remove(&name);
        }
    }

    /// Queues a correction, unless the member is listed as present at this address.
    fn correct(&mut self, table: &Table, name: &Name, addr: Address, meta: &[u8]) {
        let listed = table.get(name.as_bytes());
        if listed.is_some_and(|record| record.status().is_present() && record.addr().same_socket(&addr)) {
            return;
        }

        // Protocol versions are unsigned, so use the known ones. The member refutes them if they are wrong.
        let reported = self.reported.get(name).map(|last| &last.identity);
        let Some(known) = reported.or_else(|| listed.map(Record::identity)) else { return };
        self.corrections.push(Identity { addr, meta: meta.into(), ..Identity::clone(known) });
    }
}

fn signed_identity(record: &Record, verified: &VerifiedMember) -> Arc<Identity> {
    let listed = record.identity();
    if listed.meta == verified.member.meta {
        return listed.clone();
    }
    Arc::new(Identity { meta: verified.member.meta.clone(), ..Identity::clone(listed) })
}

/// Whether the address and the tags are the same. Protocol versions are ignored, because they are unsigned.
fn is_alike(a: &Identity, b: &Identity) -> bool {
    a.addr.same_socket(&b.addr) && mark::encoded_tags(&a.meta) == mark::encoded_tags(&b.meta)
}
