//! The digests and push/pulls that [complete the member list](crate::swim::exchange::list_repair).

use alloc::vec::Vec;
use core::mem;

use crate::swim::cx::Cx;
use crate::swim::exchange::list_repair::ListDigest;
use crate::swim::exchange::request::Purpose;
use crate::swim::exchange::schedule;
use crate::swim::gossip::Gossip;
use crate::swim::identity::{Address, Peer};
use crate::swim::limits::CLAIM_MAX;
use crate::swim::member::{Member, State};
use crate::swim::members::table::RingDirection;
use crate::swim::message::{Outgoing, Piggyback};

/// After this many joins, a peer without digests gets a push/pull, which costs much more than a digest.
const ARRIVALS_FOR_STATE: usize = 3;

impl Gossip {
    /// Records the join of a member. Returns whether this node passes it on.
    pub(super) fn record_join(&mut self, cx: &Cx<'_>, name: &[u8]) -> bool {
        // Only digests make up for a withheld join, and other programs take no part in them.
        let reads = |member: &Member| cx.delegate.reads_list_digests(member);
        let is_reader = reads(self.view.local()) && self.view.members().get(name).is_some_and(reads);
        self.join_budget.record_join(&self.env);
        let is_passed_on = !is_reader || !self.join_budget.is_exceeded(&self.env);

        self.list_repair.record_arrival(&mut self.env, is_passed_on && cx.connected_host.is_none());
        is_passed_on
    }

    /// Compares the list with random members, and with the successor, so that no member is left out.
    pub(super) fn send_list_digests(&mut self, cx: &mut Cx<'_>) {
        let arrivals = self.list_repair.take_arrivals();
        if self.view.has_left() {
            return;
        }

        let (members, me) = (self.view.members(), self.view.me());
        let fits = |slot, member: &Member| {
            member.state == State::Alive
                && !self.verdicts.contains(slot)
                && !self.sites.is_lost(members, slot)
        };
        let successor =
            members.neighbours(me, RingDirection::Forwards).find(|slot| fits(*slot, &members[*slot]));
        let count = self.env.config().gossip_nodes.saturating_sub(1);
        let mut recipients = members
            .random(me, &mut self.env.rng, count, &|slot, it| Some(slot) != successor && fits(slot, it));
        recipients.extend(successor);

        let mut digests = Vec::new();
        for member in recipients.into_iter().map(|slot| &members[slot]) {
            if cx.delegate.reads_list_digests(member) {
                digests.push(self.list_digest(member.peer(), false));
            } else if arrivals >= ARRIVALS_FOR_STATE && !self.env.config().push_pull_interval.is_zero() {
                self.list_repair.compare(&mut self.env, members, Some(member.peer()), None);
            }
        }
        self.send_all(cx, digests);
    }

    pub(super) fn list_digest_for_probe(&self, cx: &Cx<'_>, target: &Member) -> Option<Vec<u8>> {
        let is_wanted =
            self.list_repair.has_recent_arrival(self.env.now()) && cx.delegate.reads_list_digests(target);
        is_wanted.then(|| ListDigest::encode(&self.env, self.view.members(), target.name.as_bytes(), false))
    }

    pub(super) fn receive_list_digest(&mut self, cx: &mut Cx<'_>, from: &Address, list: ListDigest<'_>) {
        // Each digest costs a pass over all members, and a node sends only one in a datagram.
        let is_repeated = mem::replace(&mut cx.has_list_digest, true);
        if is_repeated || self.view.has_left() {
            return;
        }

        let members = self.view.members();
        let is_sender = |member: &&Member| !member.state.is_gone() && member.addr.same_socket(from);
        match members.get(list.from).filter(is_sender).map(|member| member.peer()) {
            Some(peer) if list.needs_reply(members) => self.send(cx, self.list_digest(peer, true)),
            sender => {
                let sender = sender.or_else(|| self.unlisted_sender(from, &list));
                self.list_repair.compare(&mut self.env, members, sender, Some(list));
            }
        }
    }

    /// The sender of a digest, if it is probably one of the members that this node has just missed. A node of another
    /// cluster may send to a reused address, but not to this node's name.
    fn unlisted_sender(&self, from: &Address, list: &ListDigest<'_>) -> Option<Peer> {
        let config = self.env.config();
        let is_plausible = self.list_repair.has_recent_arrival(self.env.now())
            && list.to == config.name.as_bytes()
            && config.allows(&from.host)
            && list.from.len() <= CLAIM_MAX;
        is_plausible.then(|| Peer::new(from.clone(), list.from.into()))
    }

    pub(super) fn pull_member_list(&mut self) {
        let random =
            if self.view.has_left() { None } else { schedule::choose_peer(&mut self.env, &self.view) };
        if let Some(peer) = self.list_repair.begin_pull(&self.env, self.view.members(), random) {
            let now = self.env.now();
            let stream = self.streams.dial_push_pull(&mut self.env, peer, Purpose::Sync, now);
            self.list_repair.attach_stream(stream);
        }
    }

    fn list_digest(&self, to: Peer, is_reply: bool) -> Outgoing {
        let message = ListDigest::encode(&self.env, self.view.members(), to.name(), is_reply);
        Outgoing { to, message, piggyback: Piggyback::Nothing }
    }
}
