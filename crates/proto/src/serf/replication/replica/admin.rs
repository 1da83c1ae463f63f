//! The work of an admin: the comparisons before its records, and the values that wait for its signature.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::Replica;
use crate::serf::context::Context;
use crate::serf::mark;
use crate::serf::member::Status;
use crate::serf::members::table::{self, Table};
use crate::serf::replication::set::Set;
use crate::serf::replication::states::flags::Flags;
use crate::serf::state::Write;
use crate::serf::state::entry::Entry;
use crate::serf::state::record_write::RecordWrite;
use crate::serf::state::write::Operation;
use crate::serf::trust::collected::Collection;
use crate::serf::trust::floor::Floor;
use crate::serf::trust::record::Content;
use crate::serf::trust::{Record, Room, TrustError};
use crate::swim::{CommandId, Name};

impl Replica {
    pub(super) fn begin_preparation(
        &mut self,
        cx: &mut Context,
        table: &Table,
        id: CommandId,
        write: Box<RecordWrite>,
    ) {
        let peers = self.peers_for(cx, table, &write);
        self.sets.values.begin_preparation(cx, id, write, peers);
    }

    /// The members to compare values with before a record is added. Empty if the record can't invalidate any.
    fn peers_for(&self, cx: &Context, table: &Table, write: &RecordWrite) -> Vec<Name> {
        let (Some(verifier), Some(content)) = (&cx.verifier, write.content()) else { return Vec::new() };
        if !verifier.records.can_invalidate_values(&content) {
            return Vec::new();
        }

        let is_peer = |listed: &&table::Record| {
            let Ok(verified) = self.verify_member(cx, listed) else { return false };
            match content {
                Content::Floor(_) => true,
                // The revoked member is only in the first comparison, so that it can deliver its last writes.
                Content::Revocation(id) if id == verified.invitation && write.comparisons > 0 => false,
                _ => !listed.is_unreachable(),
            }
        };
        let others = table.iter().filter(|listed| listed.keeps_values() && listed.name() != cx.name());
        others.filter(is_peer).map(|listed| listed.name().clone()).collect()
    }

    pub(super) fn advance_preparations(&mut self, cx: &mut Context, table: &Table) {
        for (id, write) in self.sets.values.take_unprepared() {
            self.begin_preparation(cx, table, id, write);
        }
        // Nodes with different records can't agree on the values, so send digests, which start a repair of the records.
        for peer in self.sets.values.ask_for_preparations(cx, table) {
            self.send_digests(cx, peer, 0);
        }

        while let Some((id, mut write)) = self.sets.values.take_prepared(cx) {
            // Comparisons miss retained values, which a floor may cover, so a member that retains some is unconfirmed.
            write.unconfirmed =
                write.unconfirmed.take().or_else(|| self.retainers(cx, table).next().cloned());
            self.writer.push(id, Write::new(Operation::Record(write)));
        }
    }

    fn own_flags(&self, cx: &Context) -> Flags {
        let retention = self.sets.values.entries().retention();
        Flags::new(!cx.enforces_roles(), (retention.count() > 0).then(|| retention.digest()))
    }

    pub(super) fn announce_flags(&mut self, cx: &mut Context, is_periodic: bool, has_peers: bool) {
        if cx.verifier.is_some() {
            self.sets.states.set_own_flags(cx, self.own_flags(cx), is_periodic, has_peers);
        }
    }

    /// The members that retain other values than this node does.
    pub(super) fn retainers<'a>(
        &'a self,
        cx: &'a Context,
        table: &'a Table,
    ) -> impl Iterator<Item = &'a Name> {
        let own = self.own_flags(cx).retained();
        let flags = cx.verifier.iter().flat_map(|_| self.sets.states.flags());
        let names =
            flags.filter(move |(_, flags)| ![None, own].contains(&flags.retained())).map(|(name, _)| name);
        names.filter(|name| *name != cx.name() && table.status(name.as_bytes()) != Status::Left)
    }

    pub(crate) fn retained_values(&self, after: &[u8]) -> impl Iterator<Item = &Entry> + use<'_> {
        self.sets.values.entries().retained(after)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        self.sets.store(Set::Records).with_prefix(b"").filter_map(Entry::to_record)
    }

    /// The digest of the records, or 0 while this node is still storing a record of its own. So two admins
    /// that change the same role at the same time cannot both see their change confirmed.
    pub(crate) fn settled_records_digest(&self) -> u64 {
        if self.writer.is_storing_records() { 0 } else { self.digest(Set::Records) }
    }

    /// The hash of the key and the stamp of the write, for each valid deletion up to a stamp.
    fn deletions_until(&self, until: u64) -> impl Iterator<Item = (u64, u64)> {
        let old =
            self.sets.values.store().index().iter().filter(move |it| it.is_deleted && it.stamp <= until);
        old.filter_map(|it| {
            Some((it.position, self.sets.rival(Set::Values, it.key.as_bytes())?.written_at()))
        })
    }

    pub(crate) fn next_collection(
        &self,
        cx: &Context,
        table: &Table,
        until: u64,
        room: Room,
    ) -> Result<Option<Collection>, TrustError> {
        let records = &cx.verifier.as_ref().ok_or(TrustError::NoCredential)?.records;
        let Some(next) = records.collected.next(self.deletions_until(until), room) else { return Ok(None) };

        let older = self.older_members(cx, table);
        if older.is_empty() { Ok(Some(next)) } else { Err(TrustError::OlderMembers(older)) }
    }

    /// The members that can't read the records of collections. They lose nothing by that, but keep the
    /// deleted keys. A member that has left counts too, because a machine leaves at each shutdown.
    pub(super) fn older_members(&self, cx: &Context, table: &Table) -> Vec<Name> {
        let is_older = |listed: &&table::Record| {
            mark::ignores_collections(&listed.identity().meta) && self.verify_member(cx, listed).is_ok()
        };
        table.iter().filter(is_older).map(|listed| listed.name().clone()).collect()
    }

    /// The floor that names the deletions up to a stamp, if they fit.
    pub(crate) fn next_floor(&self, current: &Floor, until: u64) -> Option<Floor> {
        // Version 0.2 applies the floor to all keys, so the floor rises only to the newest of these deletions.
        let deletions = self.sets.values.store().index().iter().filter(|entry| entry.is_deleted);
        let newest = deletions.map(|entry| entry.stamp).filter(|stamp| *stamp <= until).max();
        let stamp = newest.unwrap_or_default().max(current.stamp.saturating_add(1));
        current.raised(stamp, self.deletions_until(stamp))
    }
}
