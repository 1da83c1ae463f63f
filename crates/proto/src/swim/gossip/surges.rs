//! Replaces the gossip about joins during a [surge](crate::swim::exchange::surge).

use alloc::vec::Vec;
use core::mem;

use crate::swim::cx::Cx;
use crate::swim::delegate::Notification;
use crate::swim::exchange::request::{Purpose, Request};
use crate::swim::exchange::surge::{Audience, ListDigest};
use crate::swim::gossip::Gossip;
use crate::swim::identity::{Address, Peer};
use crate::swim::limits::CLAIM_MAX;
use crate::swim::load::Strain;
use crate::swim::member::{Member, State};
use crate::swim::members::table::RingDirection;
use crate::swim::message::{Outgoing, Piggyback};
use crate::swim::time::Instant;

impl Gossip {
    /// Which work the layer above should shed.
    pub(crate) fn strain(&self, now: Instant) -> Strain {
        Strain {
            margin: self.env.load.margin(),
            is_busy: self.env.load.is_strained(),
            is_surge: self.surge.is_running(now),
            is_growing: self.surge.is_growing(now),
            has_large_state: !self.jobs.is_empty(),
        }
    }

    /// Decides whether peers are probably busy. A node that still waits for its first full state assumes so, because
    /// it cannot see a surge, and a surge is the usual reason for slow seeds.
    pub(super) fn review_load(&mut self, cx: &Cx<'_>) {
        let has_many_joins = self.surge.keeps_peers_busy(self.env.now()) || cx.delegate.awaits_first_state();
        self.env.review_load(has_many_joins);
    }

    fn compares_lists(&self, cx: &Cx<'_>) -> bool {
        !self.view.has_left() && cx.delegate.reads_list_digests(self.view.local())
    }

    /// Lets a surge begin before the first claim of a state with this many members.
    pub(super) fn expect_members(&mut self, cx: &Cx<'_>, members: usize) {
        if self.compares_lists(cx) {
            self.surge.expect_members(&self.env, self.view.members().known(), members);
        }
    }

    /// Counts the join of a member. Returns true if this node does not pass it on.
    pub(super) fn withholds_join(&mut self, cx: &Cx<'_>, name: &[u8]) -> bool {
        let members = self.view.members();
        // A cluster of other programs depends on gossip.
        let is_reader = members.get(name).is_some_and(|member| cx.delegate.reads_list_digests(member));
        if !is_reader || !self.compares_lists(cx) {
            return false;
        }

        self.surge.record_joins(&self.env, 1, members.known());
        let is_merged = cx.connected_host.is_some() && self.surge.is_running(self.env.now());
        if !is_merged && !self.surge.has_many_joins(&self.env) {
            return false;
        }

        self.surge.record_withheld(&mut self.env, members);
        self.push_pulls.reset_growth(members);
        true
    }

    pub(super) fn send_list_digest(&mut self, cx: &mut Cx<'_>) {
        if self.view.has_left() {
            return;
        }

        let (members, me) = (self.view.members(), self.view.me());
        let fits = |slot, member: &Member| {
            member.state == State::Alive
                && !self.verdicts.contains(slot)
                && !self.sites.is_lost(members, slot)
        };
        let is_reader = |slot, member: &Member| fits(slot, member) && cx.delegate.reads_list_digests(member);

        let Some(audience) = self.surge.begin_round(&mut self.env) else { return };
        let Audience::Neighbour(direction) = audience else {
            let chosen = members.random(me, &mut self.env.rng, 1, &is_reader).pop();
            return self.send_all(cx, chosen.map(|slot| self.list_digest(members[slot].peer(), false)));
        };

        // The members up to the next reader get no digest from any node, so they get the state of this one.
        let mut digest = None;
        let mut pushed = 0;
        for slot in members.neighbours(me, direction).filter(|slot| fits(*slot, &members[*slot])) {
            if is_reader(slot, &members[slot]) {
                digest = Some(self.list_digest(members[slot].peer(), false));
                break;
            }
            if direction == RingDirection::Forwards && pushed < self.env.config().gossip_nodes {
                let now = self.env.now();
                self.streams.dial_push_pull(&mut self.env, members[slot].peer(), Purpose::Sync, now);
                pushed += 1;
            }
        }
        self.send_all(cx, digest);
    }

    pub(super) fn receive_list_digest(&mut self, cx: &mut Cx<'_>, from: &Address, list: ListDigest<'_>) {
        // Each digest costs a pass over all members, and a node sends only one in a datagram.
        let is_repeated = mem::replace(&mut cx.has_list_digest, true);
        if is_repeated || !self.compares_lists(cx) {
            return;
        }

        let members = self.view.members();
        self.surge.record_length(&mut self.env, members, &list);

        let is_sender = |member: &&Member| !member.state.is_gone() && member.addr.same_socket(from);
        let sender = members.get(list.from).filter(is_sender).map(|member| member.peer());
        match sender {
            Some(peer) if list.needs_reply(members) => self.send(cx, self.list_digest(peer, true)),
            sender => {
                let sender = sender.or_else(|| self.unlisted_sender(from, &list));
                self.surge.compare(&mut self.env, members, sender, list);
            }
        }
    }

    /// The sender of a digest, if it is probably one of the members that this node has missed in a surge. A node of
    /// another cluster may send to a reused address, but not to this node's name.
    fn unlisted_sender(&self, from: &Address, list: &ListDigest<'_>) -> Option<Peer> {
        let config = self.env.config();
        let is_plausible = self.surge.is_recent(self.env.now())
            && list.to == config.name.as_bytes()
            && config.allows(&from.host)
            && list.from.len() <= CLAIM_MAX;
        is_plausible.then(|| Peer::new(from.clone(), list.from.into()))
    }

    pub(super) fn list_digest_for_probe(&self, cx: &Cx<'_>, target: &Member) -> Option<Vec<u8>> {
        let digest = self.surge.digest_for_probe(&self.env, self.view.members(), target.name.as_bytes());
        digest.filter(|_| cx.delegate.reads_list_digests(target))
    }

    pub(super) fn pull_withheld_joins(&mut self) {
        let random =
            if self.view.has_left() { None } else { self.push_pulls.choose_peer(&mut self.env, &self.view) };
        if let Some(peer) = self.surge.begin_pull(&self.env, self.view.members(), random) {
            let now = self.env.now();
            self.streams.dial_push_pull(&mut self.env, peer, Purpose::Sync, now);
        }
    }

    /// In a surge, notifies the layer above, which needs the states of the new members.
    pub(super) fn report_exchange(&mut self, cx: &mut Cx<'_>, request: &Request) {
        if !self.surge.is_running(self.env.now()) || self.is_name_taken() {
            return;
        }

        // A join address has no name.
        let members = self.view.members();
        let is_there =
            |member: &&Member| !member.state.is_gone() && member.addr.same_socket(&request.peer.addr);
        if let Some(member) = members.get(request.peer.name()).or_else(|| members.iter().find(is_there)) {
            cx.notify(Notification::ExchangedInSurge { member, join: request.purpose != Purpose::Sync });
        }
    }

    fn list_digest(&self, to: Peer, is_reply: bool) -> Outgoing {
        let message = self.surge.digest(&self.env, self.view.members(), to.name(), is_reply);
        Outgoing { to, message, piggyback: Piggyback::Nothing }
    }
}
