//! The pause that a node announces before its restart, and the start of its successor.

use alloc::vec::Vec;
use core::time::Duration;

use super::Gossip;
use crate::swim::cx::Cx;
use crate::swim::delegate::Claim;
use crate::swim::finding::Evidence;
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::table::RingDirection;
use crate::swim::message::{Broadcast, Outgoing, Piggyback, Verdict, alive_claim, encode_alive};
use crate::swim::time::Instant;
use crate::wire::swim::{Accusation, Alive};

/// How many successors are told directly of a pause and its end. So are the observers, which must not miss it.
const NEIGHBOURS: usize = 16;

impl Gossip {
    /// Announces that this node will not answer for at most this time.
    pub(crate) fn pause(&mut self, cx: &mut Cx<'_>, duration: Duration) {
        self.env.set_time(cx.now());
        let me = self.view.me();
        if !self.view.has_left() && self.pauses.begin(&mut self.env, me, duration) {
            self.announce_to_neighbours(cx);
        }
    }

    /// Continues with the incarnation and the members of the node that this one replaces.
    pub(crate) fn resume(&mut self, cx: &mut Cx<'_>, incarnation: u32, members: &[Member]) {
        self.add_members(members);
        self.view.continue_incarnation(incarnation);
        self.announce_to_neighbours(cx);
    }

    /// Takes over the verdict that a member is unreachable. The member then has to refute it here.
    pub(crate) fn resume_verdict(&mut self, cx: &mut Cx<'_>, member: &Member) {
        let me = self.view.local().name.clone();
        let accusation =
            Accusation { incarnation: member.incarnation, node: member.name.as_bytes(), from: me.as_bytes() };
        self.verdicts.apply(&mut self.env, cx, &self.view, &Verdict::new(&accusation, Evidence::Unknown));
    }

    /// Whether the stream port of a member has accepted a connection of this node.
    pub(crate) fn has_open_port(&self, name: &[u8]) -> bool {
        self.view.members().find(name).is_some_and(|slot| self.stream_ports.has_open_port(slot))
    }

    /// Takes over an open stream port. Otherwise a crash would look like a firewall until the port is tested again.
    pub(crate) fn resume_open_port(&mut self, name: &[u8]) {
        if let Some(slot) = self.view.members().find(name) {
            self.stream_ports.record_open_port(slot);
        }
    }

    /// The end of the running pause of a member.
    pub(crate) fn pause_of(&self, name: &[u8]) -> Option<Instant> {
        self.pauses.until(self.paused_peer(name)?)
    }

    /// Takes over the pause of a member.
    pub(crate) fn resume_pause(&mut self, name: &[u8], until: Instant) {
        let remaining = until.since(self.env.now());
        if let Some(slot) = self.view.members().find(name).filter(|_| !remaining.is_zero()) {
            self.pauses.begin(&mut self.env, slot, remaining);
        }
    }

    /// The last incarnation of a member, also of one that is forgotten. 0 if it is not known.
    pub(crate) fn incarnation_of(&self, name: &[u8]) -> u32 {
        let listed = self.view.members().get(name).map(|member| member.incarnation);
        listed.or_else(|| self.view.departed_incarnation(self.env.now(), name)).unwrap_or_default()
    }

    fn announce_to_neighbours(&mut self, cx: &mut Cx<'_>) {
        let Ok(update) = self.view.announce(&mut self.env, cx) else { return };
        self.spread(cx, update);

        let (members, me) = (self.view.members(), self.view.me());
        let local = self.view.local();
        let message = (self.pauses.announcement(self.env.now(), me, local))
            .unwrap_or_else(|| encode_alive(&Claim::alive(local, local.incarnation)));
        let mut recipients: Vec<Slot> =
            members.neighbours(me, RingDirection::Forwards).take(NEIGHBOURS).collect();
        for observer in members.observers(me).take(self.env.config().observers) {
            if !recipients.contains(&observer) {
                recipients.push(observer);
            }
        }
        let announcements: Vec<Outgoing> = (recipients.into_iter())
            .map(|slot| Outgoing {
                to: members[slot].peer(),
                message: message.clone(),
                piggyback: Piggyback::Nothing,
            })
            .collect();
        self.send_all(cx, announcements);
    }

    /// Adds this node's running pause to a broadcast about this node. A refutation or a change of the tags
    /// would otherwise end the pause.
    pub(super) fn with_own_pause(&self, broadcast: Broadcast) -> Broadcast {
        let local = self.view.local();
        if broadcast.subject != local.name || local.state != State::Alive {
            return broadcast;
        }
        match self.pauses.announcement(self.env.now(), self.view.me(), local) {
            Some(message) => Broadcast { message, ..broadcast },
            None => broadcast,
        }
    }

    /// Handles the pause in an alive message that has been applied. Its incarnation may be known already,
    /// because a peer that doesn't support pauses may have passed the message on without the pause.
    pub(super) fn receive_pause(&mut self, cx: &Cx<'_>, alive: &Alive<'_>, duration: Duration) {
        let Some(slot) = self.view.members().find(alive.node) else { return };
        let member = &self.view.members()[slot];
        let is_current = member.state == State::Alive && member.incarnation == alive.incarnation;
        let is_duplicate = member.addr != alive_claim(self.env.config(), alive).addr();
        if slot == self.view.me() || !is_current || is_duplicate || self.verdicts.contains(slot) {
            return;
        }

        if self.pauses.begin(&mut self.env, slot, duration)
            && let Some(message) = self.pauses.announcement(self.env.now(), slot, member)
        {
            let broadcast = Broadcast { subject: member.name.clone(), message, origin: cx.origin };
            self.disseminator.enqueue(&mut self.env, &self.link, broadcast, None);
        }
    }

    /// The slot of another member whose pause is running.
    pub(super) fn paused_peer(&self, name: &[u8]) -> Option<Slot> {
        let slot = self.view.members().find(name)?;
        (slot != self.view.me() && self.pauses.is_paused(slot)).then_some(slot)
    }

    /// Ends the pause of a member that has not returned in time, or whose host is silent.
    pub(super) fn end_pause(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        if !self.pauses.is_paused(slot) {
            return;
        }
        let Some(death) = self.pauses.end(&mut self.env, slot) else { return self.begin_check(cx, slot) };

        let member = self.view.members()[slot].clone();
        let (node, from) = (member.name.as_bytes(), death.reporter.as_bytes());
        self.apply_dead(cx, &Accusation { incarnation: member.incarnation, node, from }, death.evidence);
    }
}
