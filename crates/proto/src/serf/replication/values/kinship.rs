//! Decides whether the values of a peer belong to the same cluster as those of this node.
//!
//! Replication merges whatever it meets. If a staging machine joined production by mistake, the two stores
//! would mix for good. So the values carry a *cluster ID*, and two established clusters exchange no values
//! until an operator merges them or discards one side. Peers that this node exchanges values with are its
//! *kin*, and those with another established ID are *foreign*.
//!
//! Nobody configures the ID, and the nodes of a new cluster may each write before they meet. So an ID begins
//! as *provisional*: a node derives it from its oldest entry, and gives it up for a lower or a settled one.
//! Once all live members have the same ID, a round makes it *settled* (`rounds.rs`), and from then on only an
//! operator can change it.
//!
//! A new node that finds two settled IDs has to choose. It takes the ID of more than two thirds of the
//! members. If there is none, it takes the ID of the seeds that it has joined, unless a third of the members
//! or fewer have that one. `meeting.rs` has the decision.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

use crate::serf::absence::Absence;
use crate::serf::context::Context;
use crate::serf::extension::{self, Header};
use crate::serf::keeping::Keeping;
use crate::serf::members::table::{Record, Table};
use crate::serf::replication::messages::Digests;
use crate::serf::replication::store::Store;
use crate::serf::replication::values::meeting::{Meeting, Rivals, Side};
use crate::serf::roster::Roster;
use crate::serf::state::Lineage;
use crate::swim::{Address, LoggedName, Name, Severity, Topic};

/// Most seeds that are remembered.
const SEEDS_MAX: usize = 64;
/// Most witnesses that are remembered. With over twice as many members, a new floor can need a majority plus one.
const WITNESSES_MAX: usize = 64;
/// As a `former_floor`, this makes the members of the former cluster discard their values when they follow.
pub(super) const DISCARDED: u64 = u64::MAX;

/// The lineage of this node, and what it knows about those of its peers.
#[derive(Debug, Default)]
pub(crate) struct Kinship {
    lineage: Lineage,
    /// The live peers with the ID of this node.
    kin: BTreeSet<Name>,
    /// The peers that have had no higher floor than this node, at some time since its start.
    witnesses: BTreeSet<Name>,
    /// The members that this node exchanges no values with, and their IDs.
    foreign: BTreeMap<Name, u64>,
    /// For a node that enforces roles: the members whose copies do not count.
    unverified: BTreeSet<Name>,
    /// The members that this node has joined, before its ID was settled.
    seeds: Vec<Address>,
    /// The members of the roster that may have values of this cluster.
    absent: usize,
    /// Those of them that may have a disk.
    absent_disks: usize,
    first_absent: Option<Name>,
    /// Whether this node expects a cluster that it has never seen, and so can't count its members.
    pub(super) lacks_members: bool,
    /// Whether a member has shown a cluster ID that this node would take, while one of the two exchanged no values. It
    /// lasts until the values of this node are confirmed.
    lacks_withheld_values: bool,
    is_caught_up: bool,
    /// Whether the ID has been settled since the peers were last told.
    has_news: bool,
}

impl Kinship {
    pub(super) fn new(cx: &mut Context, lineage: Lineage) -> Self {
        let kinship = Self { lineage, ..Self::default() };
        kinship.announce(cx);
        kinship
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.lineage
    }

    pub(crate) fn floor(&self) -> u64 {
        self.lineage.floor
    }

    pub(crate) fn size(&self) -> usize {
        self.lineage.size as usize
    }

    pub(crate) fn witnesses(&self) -> usize {
        self.witnesses.len()
    }

    pub(crate) fn foreign(&self) -> impl Iterator<Item = &Name> {
        self.foreign.keys()
    }

    pub(crate) fn is_foreign(&self, name: &Name) -> bool {
        self.foreign.contains_key(name)
    }

    /// Whether this node's ID is settled, and the foreign peers are at least as many as the members of its
    /// own cluster.
    pub(super) fn is_apart(&self) -> bool {
        self.rivals() >= Rivals::Half
    }

    /// Whether this node can't tell which cluster is its own. It must not start yet another cluster then.
    pub(crate) fn is_undecided(&self) -> bool {
        !self.lineage.is_settled && !self.foreign.is_empty()
    }

    /// Whether this node is new, and a member has the cluster's values, which it can't get.
    pub(crate) fn lacks_withheld_values(&self) -> bool {
        self.lacks_withheld_values
    }

    /// Whether the peer's values would count as those of the cluster, and this node's at most as a newcomer's.
    pub(crate) fn would_take_cluster(&self, peer: &Header<'_>) -> bool {
        peer.cluster != 0 && (self.lineage.cluster == 0 || (peer.is_settled && !self.lineage.is_settled))
    }

    /// A wait from an earlier run is over if the values have a settled ID by now.
    pub(super) fn set_withheld(&mut self, is_withheld: bool) {
        self.lacks_withheld_values = is_withheld && !self.is_caught_up && !self.lineage.is_settled;
    }

    /// The other members that exchange values with this node, beginning at a random one.
    pub(crate) fn peers<'a>(
        &'a self,
        cx: &mut Context,
        table: &'a Table,
    ) -> impl Iterator<Item = &'a Record> + use<'a> {
        extension::readers(cx, table).filter(|record| self.is_peer(record))
    }

    pub(super) fn is_peer(&self, member: &Record) -> bool {
        member.keeps_values() && !self.is_foreign(member.name()) && !self.unverified.contains(member.name())
    }

    pub(super) fn set_unverified(&mut self, name: &Name, is_unverified: bool) {
        if is_unverified {
            self.unverified.insert(name.clone());
        } else {
            self.unverified.remove(name);
        }
    }

    fn announce(&self, cx: &mut Context) {
        let Lineage { cluster, floor, is_settled, .. } = self.lineage;
        let is_outnumbered = self.rivals() == Rivals::TwoThirds;
        let is_contested = self.rivals() >= Rivals::Third;
        let is_shared = self.is_shared();
        cx.values_header = Header {
            cluster,
            is_settled,
            is_shared,
            is_contested,
            is_outnumbered,
            floor,
            ..Header::default()
        };
    }

    /// Whether the ID of this node is known to be that of other running nodes too.
    fn is_shared(&self) -> bool {
        self.is_caught_up && self.lineage.cluster != 0 && (self.lineage.is_settled || self.lineage.has_met)
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }

    pub(super) fn set_caught_up(&mut self, cx: &mut Context, is_caught_up: bool) {
        self.is_caught_up = is_caught_up;
        self.announce(cx);
    }

    fn rivals(&self) -> Rivals {
        let (foreign, own) = (self.foreign.len(), self.kin.len() + 1);
        match foreign {
            _ if !self.lineage.is_settled => Rivals::Few,
            _ if foreign >= 2 * own => Rivals::TwoThirds,
            _ if foreign >= own => Rivals::Half,
            _ if 2 * foreign >= own => Rivals::Third,
            _ => Rivals::Few,
        }
    }

    /// Records the members that this node has joined.
    pub(super) fn record_seeds(&mut self, seeds: &[Address]) {
        if !self.lineage.is_settled {
            self.seeds = seeds.iter().take(SEEDS_MAX).cloned().collect();
        }
    }

    /// Derives a provisional ID from the oldest entry, unless this node has an ID. Parts of one cluster that
    /// are upgraded while they are separated usually derive the same ID.
    pub(super) fn name_cluster(&mut self, cx: &mut Context, values: &Store) {
        if self.lineage.cluster != 0 {
            return;
        }
        let Some(oldest) = values.index().iter().min_by_key(|entry| entry.stamp) else { return };

        // The stamp gives an older cluster the lower, winning ID. The hash separates clusters of the same age.
        self.lineage.cluster = (oldest.stamp ^ (oldest.hash >> 40)).max(1);
        self.announce(cx);
    }

    /// Makes a provisional ID that no peer has seen lose against all that are older than `date`.
    pub(super) fn renew_cluster(&mut self, cx: &mut Context, date: u64) {
        if self.lineage.cluster != 0 && !self.lineage.is_settled {
            self.lineage.cluster = self.lineage.cluster.max(date);
            self.announce(cx);
        }
    }

    pub(super) fn settle(&mut self, cx: &mut Context) {
        self.has_news |= !self.lineage.is_settled;
        self.lineage.is_settled = self.lineage.cluster != 0;
        self.announce(cx);
    }

    /// Returns true once after the ID has been settled.
    pub(super) fn take_news(&mut self) -> bool {
        mem::take(&mut self.has_news)
    }

    /// Compares this node's cluster ID with the one in a peer's message, and takes the peer's ID if it wins.
    /// Returns whether to exchange values with that peer. `meeting.rs` has an example of each outcome.
    pub(super) fn meet(&mut self, cx: &mut Context, table: &Table, header: &Header<'_>) -> bool {
        let Lineage { cluster, is_settled, .. } = self.lineage;
        let own = Side { cluster, is_settled, is_shared: self.is_shared(), rivals: self.rivals() };
        let is_seed = || self.seeds.iter().any(|seed| table.is_member_at(seed, header.from));

        match Meeting::of(own, side_of(header), is_seed) {
            Meeting::TwoClusters | Meeting::PeerMayBeWrong | Meeting::OwnMayBeWrong | Meeting::StrayDisk => {
                return false;
            }
            Meeting::PeerFollows => return true,
            Meeting::PeerLeads => {
                self.lineage.cluster = header.cluster;
                self.announce(cx);
            }
            Meeting::SameCluster => {}
        }

        if header.is_settled && !own.is_settled {
            self.settle(cx);
        }
        self.record_witness(cx, table, header);
        true
    }

    fn record_witness(&mut self, cx: &Context, table: &Table, header: &Header<'_>) {
        if self.witnesses.len() < WITNESSES_MAX
            && header.floor <= self.floor()
            && !self.witnesses.contains(header.from)
            && let Some(record) = table.get(header.from).filter(|record| record.name() != cx.name())
        {
            self.witnesses.insert(record.name().clone());
        }
    }

    /// Returns true once: when this node exchanges values for the first time.
    pub(super) fn record_exchange(&mut self) -> bool {
        !mem::replace(&mut self.lineage.has_met, true)
    }

    /// Records the result of [`Kinship::meet`] for the digests of a member.
    pub(super) fn record_member(&mut self, cx: &mut Context, name: &Name, header: &Header<'_>, is_kin: bool) {
        if is_kin {
            self.foreign.remove(name);
            if header.cluster != 0 && !self.kin.contains(name) {
                self.kin.insert(name.clone());
            }
        } else if header.is_settled {
            self.kin.remove(name);
            let is_new = self.foreign.insert(name.clone(), header.cluster).is_none();
            if is_new && self.lineage.cluster != 0 && header.cluster != self.lineage.former {
                self.log_foreign(cx, name, header.cluster);
            }
        }
        self.announce(cx);
    }

    fn log_foreign(&self, cx: &mut Context, name: &Name, theirs: u64) {
        let (name, own) = (LoggedName(name.as_bytes()), self.lineage.cluster);
        let text = format_args!(
            "'{name}' has the key-value store of the cluster {theirs:016x}, but this node belongs to \
             {own:016x}, so they do not exchange any values: run `serf kv discard` on the side that should \
             give up its values, or `serf kv merge` to keep both"
        );
        cx.notice(Severity::Warn, Topic::Conflict, text);
    }

    /// Forgets a member. A failed foreign member is kept, or this node could take itself for the whole cluster.
    pub(super) fn remove_member(&mut self, cx: &mut Context, name: &Name, has_failed: bool) {
        self.kin.remove(name);
        if !has_failed {
            self.foreign.remove(name);
        }
        self.announce(cx);
    }

    /// The ID that most foreign members have. `None` for a new node, which has no cluster of its own to give up.
    pub(super) fn foreign_cluster(&self) -> Option<u64> {
        let mut members = BTreeMap::<u64, usize>::new();
        for cluster in self.foreign.values().filter(|cluster| **cluster != self.lineage.former) {
            *members.entry(*cluster).or_default() += 1;
        }
        let (cluster, _) = members.into_iter().max_by_key(|(_, count)| *count)?;
        (self.lineage.is_settled || self.is_shared()).then_some(cluster)
    }

    /// Whether the digests of a peer say that an operator has moved this node's cluster to the peer's ID. If both
    /// clusters were moved at once, the lower ID stays.
    pub(crate) fn must_follow(&self, header: &Header<'_>, digests: &Digests) -> bool {
        let own = self.lineage;
        let stays = own.former == header.cluster && own.cluster < header.cluster;
        own.is_settled && digests.former == own.cluster && header.cluster != own.cluster && !stays
    }

    /// Takes the ID of another cluster. That cluster's floor arrives later, with a repair.
    pub(super) fn move_to(&mut self, cx: &mut Context, cluster: u64, former_floor: u64) {
        let former = self.lineage.cluster;
        self.lineage = Lineage { cluster, floor: 0, former, former_floor, ..self.lineage };
        self.kin.clear();
        self.witnesses.clear();
        self.foreign.clear();
        self.announce(cx);
    }

    /// Raises the floor. `is_merge` is true if the floor is older than this node's join, so its own keys stay.
    pub(super) fn raise_floor(&mut self, cx: &mut Context, floor: u64, is_merge: bool) {
        self.lineage.floor = floor;
        if !is_merge {
            // A member of the former cluster that returns now may have deleted keys, so it must discard its values.
            self.lineage.former_floor = DISCARDED;
        }
        self.announce(cx);
    }

    /// The live members that exchange values, this node included.
    pub(super) fn present<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = &'a Record> {
        table.iter().filter(|record| record.keeps_values() && !self.is_foreign(record.name()))
    }

    /// The number of [present](Self::present) members. It scans no list, as catching up calls it in each round.
    pub(crate) fn count_present(&self, table: &Table) -> usize {
        let foreign = self.foreign().filter_map(|name| table.get(name.as_bytes()));
        table.value_keepers() - foreign.filter(|record| record.keeps_values()).count()
    }

    /// The live and the absent members that exchange values.
    pub(crate) fn count_members(&self, table: &Table) -> usize {
        self.count_present(table) + self.absent
    }

    pub(super) fn absent_disks(&self) -> usize {
        self.absent_disks
    }

    pub(super) fn first_absent(&self) -> Option<&Name> {
        self.first_absent.as_ref()
    }

    pub(super) fn misses_members(&self) -> bool {
        self.absent > 0
    }

    pub(super) fn follow_roster(&mut self, roster: &Roster) {
        let is_holder =
            |(name, absence): &(&Name, &Absence)| absence.keeping.has_values() && !self.is_foreign(name);
        let holders: Vec<_> = roster.absent().filter(is_holder).collect();
        let disks = holders.iter().filter(|(_, absence)| absence.keeping == Keeping::Disk).count();

        self.absent = holders.len() + roster.unnamed();
        self.absent_disks = disks + roster.unnamed() + roster.unlisted();
        self.first_absent = holders.first().map(|(name, _)| Name::clone(name));
    }

    /// Updates the size that the disk and the peers get.
    pub(super) fn follow_size(&mut self, table: &Table) {
        self.lineage.size = u32::try_from(self.count_members(table)).unwrap_or(u32::MAX);
    }
}

fn side_of(header: &Header<'_>) -> Side {
    let rivals = match (header.is_outnumbered, header.is_contested) {
        (true, _) => Rivals::TwoThirds,
        (false, true) => Rivals::Third,
        (false, false) => Rivals::Few,
    };
    Side { cluster: header.cluster, is_settled: header.is_settled, is_shared: header.is_shared, rivals }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::serf::tests::{config, context_with};

    /// How a node with `kin` peers of its own cluster judges `foreign` members of another one.
    fn rivals(kin: usize, foreign: usize) -> Rivals {
        let cx = &mut context_with(config());
        let mut kinship = Kinship::new(cx, Lineage { cluster: 1, is_settled: true, ..Lineage::default() });
        for number in 0..kin + foreign {
            let is_kin = number < kin;
            let header =
                Header { cluster: if is_kin { 1 } else { 2 }, is_settled: true, ..Header::default() };
            kinship.record_member(cx, &format!("n{number}").as_str().into(), &header, is_kin);
        }
        kinship.rivals()
    }

    #[test]
    fn large_cluster_is_not_outnumbered_by_a_smaller_one() {
        assert_eq!(rivals(299, 140), Rivals::Few);
        assert_eq!(rivals(299, 150), Rivals::Third);
        assert_eq!(rivals(139, 300), Rivals::TwoThirds);
    }
}
