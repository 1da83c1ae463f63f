//! The recipients of an urgent round.
//!
//! Random gossip needs many repeats, because it picks some members often and others never. All members order each other
//! on the same rings instead, and each sends to its successors. The first ring is used in both directions, so it
//! reaches everybody although one link or one member is down. The other rings make the number of hops logarithmic.

use alloc::vec::Vec;

use crate::swim::broadcast::Lane;
use crate::swim::member::{Member, Slot};
use crate::swim::members::table::RingDirection;
use crate::swim::members::view::View;

/// How well a member can be expected to pass a message on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It passes new messages on at once.
    Quick,
    /// It may take a gossip interval for that, as HashiCorp's agents do, and it chooses its recipients at random.
    Slow,
    /// It is probably dead, but still gets gossip, so that it can refute that if it is alive.
    Doubtful,
    Excluded,
}

/// The recipients of one round for one group of readers.
#[derive(Debug, Default)]
pub(super) struct Route {
    /// The doubtful members that the rings have passed over. They get a copy, but take up no lane.
    pub(super) passed_over: Vec<Slot>,
    /// The recipient of each lane: the successors, and then further members.
    pub(super) lanes: Vec<Slot>,
    /// The number of lanes for the messages of other nodes.
    pub(super) forwarded: usize,
    /// The neighbour in each direction, if it takes part in [echoes](super::repeats).
    echoing: [Option<Slot>; 2],
}

impl Route {
    /// Finds the successors on this many `rings`, and adds members of the walk at `cursor` up to a total of `width`.
    pub(super) fn new(
        view: &View,
        rings: usize,
        width: usize,
        cursor: &mut usize,
        standing: &dyn Fn(Slot, &Member) -> Standing,
    ) -> Self {
        let (members, me) = (view.members(), view.me());
        let standing_of = |slot| standing(slot, &members[slot]);
        let can_forward = |slot| matches!(standing_of(slot), Standing::Quick | Standing::Slow);

        // The most important lanes come first, because a message may run out of transmissions before the last.
        let mut route = Self::default();
        for direction in RingDirection::BOTH {
            let next = route.add_successor(view, 0, direction, &standing_of);
            route.echoing[direction as usize] = next.filter(|slot| standing_of(*slot) == Standing::Quick);
        }

        // A slow neighbour would hold up the first ring, so the next quick member gets the message too.
        for direction in RingDirection::BOTH {
            if route.echoing[direction as usize].is_none() {
                let next =
                    members.neighbours(me, direction).find(|slot| standing_of(*slot) == Standing::Quick);
                route.lanes.extend(next.filter(|slot| !route.has(*slot)));
            }
        }

        // Add the successor within this site, which is reachable even if a link between sites is down.
        if members.has_remote_sites() {
            let next = members.site_neighbours(me, RingDirection::Forwards).find(|slot| can_forward(*slot));
            route.lanes.extend(next.filter(|slot| !route.has(*slot)));
        }

        for ring in 1..rings.min(Lane::MAX / 2) {
            route.add_successor(view, ring, RingDirection::Forwards, &standing_of);
        }

        let successors = route.lanes.len();
        let has_slow_successor = route.lanes.iter().any(|slot| standing_of(*slot) == Standing::Slow);
        route.widen(view, width, cursor, standing);

        // A slow member passes the message on late and at random, so this node gossips at random too.
        route.forwarded = if has_slow_successor { route.lanes.len() } else { successors };
        route
    }

    /// Adds members of the walk at `cursor` up to a total of `width`. They only get the messages that start at this node.
    pub(super) fn widen(
        &mut self,
        view: &View,
        width: usize,
        cursor: &mut usize,
        standing: &dyn Fn(Slot, &Member) -> Standing,
    ) {
        let wanted = width.min(Lane::MAX).saturating_sub(self.lanes.len());
        let fits = |slot, member: &Member| {
            !self.has(slot) && matches!(standing(slot, member), Standing::Quick | Standing::Slow)
        };
        let further = view.members().walk(view.me(), cursor, wanted, &fits);
        self.lanes.extend(further);
    }

    /// Adds the next member on a ring that is no recipient yet, and returns it. A doubtful one is passed over.
    fn add_successor(
        &mut self,
        view: &View,
        ring: usize,
        direction: RingDirection,
        standing: &dyn Fn(Slot) -> Standing,
    ) -> Option<Slot> {
        let find = |route: &Self, fits: fn(Standing) -> bool| {
            let is_candidate = |slot, _: &Member| !route.has(slot) && fits(standing(slot));
            view.members().successor(view.me(), ring, direction, &is_candidate)
        };

        let mut next = find(self, |standing| standing != Standing::Excluded)?;
        if standing(next) == Standing::Doubtful {
            self.passed_over.push(next);
            next = find(self, |standing| matches!(standing, Standing::Quick | Standing::Slow))?;
        }
        self.lanes.push(next);
        Some(next)
    }

    /// The recipients in their order. Doubtful members come first, because the last lane ends a message's urgent phase.
    pub(super) fn recipients(&self) -> impl Iterator<Item = (Slot, Lane)> {
        let lane = move |slot, index| {
            let is_echo = self.echoing.contains(&Some(slot));
            (slot, Lane { index, forwarded: self.forwarded, own: self.lanes.len(), is_echo })
        };
        let copies = self.passed_over.iter().map(move |slot| lane(*slot, None));
        copies.chain(self.lanes.iter().enumerate().map(move |(index, slot)| lane(*slot, Some(index))))
    }

    fn has(&self, slot: Slot) -> bool {
        self.lanes.contains(&slot) || self.passed_over.contains(&slot)
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::swim::fixtures::{env, view};

    fn route(view: &View, standing: &dyn Fn(Slot) -> Standing) -> Route {
        Route::new(view, 3, 9, &mut 0, &|slot, _| standing(slot))
    }

    #[test]
    fn each_member_is_the_successor_of_one_member_on_each_ring() {
        let view = view(&mut env(), 99);
        let members = view.members();
        let slots: Vec<Slot> =
            members.iter().filter_map(|member| members.find(member.name.as_bytes())).collect();

        let mut links = BTreeSet::new();
        for ring in 0..3 {
            let mut at = view.me();
            let mut visited = BTreeSet::new();
            while visited.insert(at) {
                let next = members.successor(at, ring, RingDirection::Forwards, &|_, _| true).unwrap();
                links.insert((at, next));
                at = next;
            }
            assert_eq!(visited.len(), slots.len(), "ring {ring} has several cycles");
        }
        assert!(links.len() > 290, "the rings share {} links", 300 - links.len());
    }

    #[test]
    fn doubtful_successor_gets_a_copy_but_no_lane() {
        let view = view(&mut env(), 50);
        let calm = route(&view, &|_| Standing::Quick);
        assert_eq!((calm.forwarded, calm.lanes.len(), calm.passed_over.len()), (4, 9, 0));

        let first = calm.lanes[0];
        let around = route(&view, &|slot| if slot == first { Standing::Doubtful } else { Standing::Quick });
        assert_eq!((around.forwarded, around.passed_over), (4, Vec::from([first])));
        assert!(!around.lanes.contains(&first));
    }

    #[test]
    fn slow_successor_opens_all_lanes_to_forwarded_messages() {
        let view = view(&mut env(), 50);
        let first = route(&view, &|_| Standing::Quick).lanes[0];

        let mixed = route(&view, &|slot| if slot == first { Standing::Slow } else { Standing::Quick });

        assert_eq!((mixed.forwarded, mixed.lanes[0]), (9, first));
    }
}
