//! The move of a running node to another address, and the address at which its peers list it.

use alloc::string::String;
use alloc::vec::Vec;

use super::Gossip;
use crate::swim::config::seed_alias;
use crate::swim::cx::Cx;
use crate::swim::delegate::Claim;
use crate::swim::identity::{Address, Name, Peer};
use crate::swim::link::codecs::Encoding;
use crate::swim::member::State;
use crate::swim::message::{encode, encode_alive};
use crate::swim::timer::Timer;
use crate::wire::swim::{Accusation, Kind};

impl Gossip {
    /// The peer of the latest push/pull. This address is known to have worked, unlike the one that the peer advertises.
    #[doc(hidden)]
    pub fn last_contact(&self) -> Option<&Address> {
        self.own_address.contact()
    }

    /// Whether this node has found a cluster, but no member has been able to reach its address since.
    #[doc(hidden)]
    pub fn is_unreached(&self) -> bool {
        self.own_address.is_unreached(&self.env)
    }

    /// Whether a member has reached this node at its current address.
    #[doc(hidden)]
    pub fn is_reached(&self) -> bool {
        self.own_address.is_reached()
    }

    /// Makes this node answer the pings for a second name.
    pub(crate) fn set_alias(&mut self, alias: Option<Name>) {
        self.env.alias = alias;
    }

    pub(crate) fn set_seed_aliases(&mut self, entries: &[String]) {
        self.env.seed_aliases = entries.iter().map(|entry| seed_alias(entry)).collect();
    }

    pub(crate) fn is_name_taken(&self) -> bool {
        self.own_address.is_name_taken()
    }

    /// Advertises another address. Returns false if this node has left, or if its own policy rejects the address.
    pub(crate) fn move_to(&mut self, cx: &mut Cx<'_>, address: Address) -> bool {
        if self.view.has_left() {
            return false;
        }

        self.env.set_time(cx.now());
        let incarnation = self.view.local().incarnation;
        let former = self.env.replace_address(address);
        let Ok(update) = self.view.announce(&mut self.env, cx) else {
            self.env.replace_address(former);
            return false;
        };

        self.spread(cx, update);
        self.own_address.record_move(cx.now(), former, incarnation);
        self.announce_move();
        self.finish_input(cx);
        true
    }

    /// Sends each member a leave and the new address, in one datagram. Every release gives the name of a
    /// member that has left to another address at once, and so does HashiCorp's Serf unless it has declared
    /// the member failed. Gossip cannot carry the pair, because the later claim replaces the earlier one. A
    /// member that misses the datagram assumes that this node has restarted.
    pub(super) fn announce_move(&mut self) {
        let Some(incarnation) = self.own_address.take_announcement() else { return };
        if self.view.has_left() || self.is_name_taken() {
            return;
        }

        let local = self.view.local();
        let name = local.name.as_bytes();
        let leave = encode(Kind::Dead, &Accusation { incarnation, node: name, from: name });
        let alive = encode_alive(&Claim::alive(local, local.incarnation));

        // Dead members are told too, because this node may have declared them dead while it had no address.
        let members =
            self.view.members().iter().filter(|it| it.state != State::Left && it.name != local.name);
        let mut peers: Vec<Peer> = members.map(|member| member.peer()).collect();
        let seeds = self.own_address.seeds().iter().filter(|seed| !seed.same_socket(&local.addr));
        peers.extend(seeds.map(|seed| Peer { addr: seed.clone(), name: None }));

        for peer in &peers {
            self.link.send_all(&mut self.env, peer, &[&leave, &alive], Encoding::COMMON);
        }
        let pause = self.env.config().probe_interval;
        self.env.set_timer(Timer::Move, pause);
    }

    /// Looks at the record for this node's name in the reply to a push/pull. A request could come from
    /// another node with this name, so only replies count.
    pub(super) fn read_own_record(&mut self, claim: &Claim<'_>, is_join: bool) {
        let address = claim.addr();
        if address.same_socket(&self.view.local().addr) {
            // The reply to a join proves nothing, because a join list may include this node itself.
            if !is_join {
                self.own_address.record_listed_here();
            }
        } else if !self.own_address.is_former(&address) {
            self.own_address.record_listed_elsewhere(!claim.state.is_gone());
        }
    }
}
