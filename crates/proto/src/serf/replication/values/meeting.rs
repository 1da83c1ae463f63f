//! Decides whose cluster ID survives when two nodes meet, and so whether they exchange values.
//!
//! A new machine should take the ID of the cluster that it joins, but two established clusters must never mix
//! by accident. `kinship.rs` explains the IDs. Each node decides for itself, from what both say about their
//! own ID. No outcome drops a value: the two nodes either exchange all their values, or none until something
//! changes.
//!
//! Say that production has five members and the settled ID 20, and staging has the settled ID 10. Here is an
//! example of each outcome, and the tests at the end have more:
//!
//! - `SameCluster`: a production machine restarts, and meets another one. Both have the ID 20, so they
//!   exchange values.
//! - `PeerLeads`: a new machine writes a key before it joins, which gives it the provisional ID 5. When it
//!   meets production, it takes the ID 20, because a settled ID beats a provisional one. It keeps its key,
//!   unless it gives way (`newcomer.rs`). Between two provisional IDs, the lower one would win.
//! - `PeerFollows`: the production machine sees the same meeting from the other side. It keeps its ID and
//!   exchanges values, because the new machine is going to give way.
//! - `TwoClusters`: a staging machine joins production by mistake. Both IDs are settled, so each side keeps
//!   its own values until an operator merges them or discards one side.
//! - `PeerMayBeWrong`: a new machine meets that staging machine, which reports that at least two thirds of
//!   the members have another ID. The new machine doesn't take the ID 10, even if the staging machine is its
//!   seed. It takes the ID 20 when it meets a production machine.
//! - `OwnMayBeWrong`: the staging machine sees the same meeting from the other side. It knows that it is
//!   outnumbered, so it exchanges no values with the new machine.
//! - `StrayDisk`: three new machines have caught up with each other, and share the provisional ID 30. Then a
//!   fourth starts from an old staging disk, and hasn't caught up with anyone. Its settled ID would normally
//!   win, and spread the old values through a running cluster. So both sides keep their IDs, and exchange
//!   nothing.

/// What a node says about its cluster ID.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Side {
    /// 0 if the node has no value yet, or runs version 0.1.
    pub(super) cluster: u64,
    /// Whether only an operator can change the ID.
    pub(super) is_settled: bool,
    /// Whether the node has caught up, and other nodes are known to have its ID too.
    pub(super) is_shared: bool,
    /// How many of the members that it sees have another settled ID.
    pub(super) rivals: Rivals,
}

/// The share of the members that belong to another cluster. Only a node with a settled ID counts them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rivals {
    #[default]
    Few,
    /// A third or more.
    Third,
    /// Half or more. Peers aren't told of this step.
    Half,
    /// Two thirds or more.
    TwoThirds,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meeting {
    /// Both have the same ID, and exchange their values.
    SameCluster,
    /// This node takes the ID of the peer, and they exchange their values.
    PeerLeads,
    /// The peer is going to take the ID of this node, and they exchange their values.
    PeerFollows,
    /// Each belongs to an established cluster. They stay apart until an operator decides.
    TwoClusters,
    /// The peer's cluster faces another one, and may be the side that an operator gives up. This node doesn't join it.
    PeerMayBeWrong,
    /// The same for this node's cluster. It doesn't recruit the peer, which has to choose a side first.
    OwnMayBeWrong,
    /// One is a lone disk with a settled ID, and the other belongs to a young cluster that is running. Neither takes over.
    StrayDisk,
}

impl Meeting {
    /// `is_seed` tells whether this node was asked to join the peer.
    pub(super) fn of(own: Side, peer: Side, is_seed: impl FnOnce() -> bool) -> Self {
        if own.cluster == peer.cluster && own.cluster != 0 {
            return Self::SameCluster;
        }
        if own.is_settled && peer.is_settled {
            return Self::TwoClusters;
        }

        if peer.rivals == Rivals::TwoThirds || (peer.rivals >= Rivals::Third && !is_seed()) {
            return Self::PeerMayBeWrong;
        }
        // Version 0.1 never gets an ID, so it is served for as long as this side has a majority.
        if own.rivals >= if peer.cluster == 0 { Rivals::Half } else { Rivals::Third } {
            return Self::OwnMayBeWrong;
        }

        let is_stray = |disk: Side, young: Side| disk.is_settled && !disk.is_shared && young.is_shared;
        if is_stray(own, peer) || is_stray(peer, own) {
            return Self::StrayDisk;
        }

        let is_older = peer.cluster != 0 && (own.cluster == 0 || peer.cluster < own.cluster);
        if !own.is_settled && (peer.is_settled || is_older) { Self::PeerLeads } else { Self::PeerFollows }
    }
}

#[cfg(test)]
mod tests {
    use super::Meeting::*;
    use super::*;

    const NEW: Side = Side { cluster: 0, is_settled: false, is_shared: false, rivals: Rivals::Few };
    const PRODUCTION: Side = Side { cluster: 20, is_settled: true, is_shared: true, rivals: Rivals::Few };
    const STAGING: Side = Side { cluster: 10, ..PRODUCTION };

    fn meet(own: Side, peer: Side) -> Meeting {
        Meeting::of(own, peer, || false)
    }

    #[test]
    fn restarted_member_finds_its_cluster() {
        assert_eq!(meet(Side { is_shared: false, ..PRODUCTION }, PRODUCTION), SameCluster);
    }

    #[test]
    fn new_machine_follows_its_cluster_even_if_it_has_written_first() {
        for own in [NEW, Side { cluster: 5, ..NEW }] {
            assert_eq!([meet(own, PRODUCTION), meet(PRODUCTION, own)], [PeerLeads, PeerFollows]);
        }
    }

    #[test]
    fn of_two_new_machines_that_have_written_the_earlier_one_leads() {
        let (earlier, later) = (Side { cluster: 5, ..NEW }, Side { cluster: 6, ..NEW });
        assert_eq!([meet(later, earlier), meet(earlier, later)], [PeerLeads, PeerFollows]);
    }

    #[test]
    fn staging_machine_that_joins_production_stays_apart() {
        assert_eq!(meet(STAGING, PRODUCTION), TwoClusters);
    }

    #[test]
    fn new_machine_does_not_follow_that_staging_machine_even_as_its_seed() {
        let stray = Side { rivals: Rivals::TwoThirds, ..STAGING };
        assert_eq!(Meeting::of(NEW, stray, || true), PeerMayBeWrong);
        assert_eq!(meet(stray, NEW), OwnMayBeWrong);
    }

    #[test]
    fn between_two_clusters_of_similar_size_a_new_machine_follows_its_seed() {
        let contested = Side { rivals: Rivals::Third, ..PRODUCTION };
        assert_eq!([meet(NEW, contested), Meeting::of(NEW, contested, || true)], [PeerMayBeWrong, PeerLeads]);
    }

    #[test]
    fn old_disk_takes_over_no_running_cluster_but_does_lead_a_lone_machine() {
        let disk = Side { is_shared: false, ..STAGING };
        let young = Side { cluster: 30, is_shared: true, ..NEW };
        assert_eq!([meet(young, disk), meet(disk, young)], [StrayDisk; 2]);
        assert_eq!(meet(Side { is_shared: false, ..young }, disk), PeerLeads);
    }
}
