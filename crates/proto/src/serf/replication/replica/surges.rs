//! While very many members join, their states are not gossiped. They follow the push/pulls that bring the members.

use super::{Replica, check_mark};
use crate::serf::context::Context;
use crate::serf::extension::{self, Kind};
use crate::serf::members::joins_in_surge;
use crate::serf::members::table::Table;
use crate::serf::replication::messages::{Digests, WireEntry, encode, encode_for_path};
use crate::serf::replication::parts::owner_of;
use crate::serf::replication::repair::Source;
use crate::serf::replication::sets::Set;
use crate::swim::{Name, Peer};

impl Replica {
    /// Whether only repairs spread the entry of this key: it is the first one of a member that joins in a surge.
    pub(super) fn is_withheld(&self, cx: &Context, table: &Table, set: Set, key: &[u8]) -> bool {
        owner_of(set, key).is_some_and(|(owner, _)| joins_in_surge(cx, table, owner))
            && self.sets.store(set).get(key).is_none()
    }

    /// Handles the end of a push/pull that this node has started.
    pub(crate) fn exchanged_in_surge(&mut self, cx: &mut Context, table: &Table, name: &Name, is_join: bool) {
        let Some(peer) = extension::reader(cx, table, name.as_bytes()) else { return };
        if check_mark(cx, table).is_err() {
            return;
        }

        // A seed has too many joins for a repair after each.
        if is_join && let Some(own) = self.sets.store(Set::MemberStates).get(cx.name().as_bytes()) {
            let message = encode(cx, Kind::Entry, 0, Set::MemberStates, &WireEntry::of(own));
            cx.send_any_size(peer.clone(), message, false);
        }

        // This node pulls only after the reply. A peer that still lists it as failed would let the repair time out.
        let digests = Digests { follows_push_pull: !is_join, ..self.digests(cx) };
        let message = encode_for_path(cx, Kind::Digests, 0, false, &digests);
        cx.send(peer, message);
    }

    /// Begins a repair of the member states without its pause, if members have joined since the last one.
    pub(super) fn pull_new_states(&mut self, cx: &mut Context, table: &Table, peer: Peer) {
        let index = self.sets.store(Set::MemberStates).index();
        let repairs = &mut self.repairs[Set::MemberStates as usize];
        if !repairs.is_running() && repairs.has_new_members(cx) && index.len() < table.present() {
            let source = Source::unproven(peer);
            repairs.begin_without_sums(cx, index, source);
        }
    }
}
