//! The tests of other sites, and the rule that a site judges its own members.

use alloc::vec::Vec;

use super::Gossip;
use crate::swim::cx::Cx;
use crate::swim::identity::{Address, Name, Peer};
use crate::swim::member::Slot;
use crate::swim::members::sites::PlaceReader;
use crate::swim::members::table::RingDirection;
use crate::swim::message::{Outgoing, Piggyback};
use crate::swim::reachability::inquiry::{Trigger, previous_members};
use crate::swim::reachability::messages::{SiteWarning, encode_warning};
use crate::wire::swim::Accusation;

/// How often a warning is passed on. Each node sends it to more than ten others, so that is enough for any cluster.
const WARNING_HOPS: u8 = 8;

impl Gossip {
    /// Gives this node a site. `read` finds a member's site in its meta data.
    pub(crate) fn set_site(&mut self, own: Name, read: PlaceReader) {
        self.view.index_sites(own, read);
    }

    /// Restores the verdict from before a restart that a site is lost.
    pub(crate) fn resume_lost_site(&mut self, site: &Name) {
        self.sites.resume(&mut self.env, self.view.members(), site);
    }

    /// Runs the tests that other sites make necessary, once in each probe interval.
    pub(super) fn watch_sites(&mut self, cx: &mut Cx<'_>) {
        self.round_trips.forget_sites(self.view.members());

        // A large site seldom probes a small one, but needs the round-trip time to judge it quickly.
        let sites = self.view.members().remote_sites();
        let unmeasured: Vec<Name> =
            sites.filter(|site| !self.round_trips.has_measured(site)).cloned().collect();
        for site in unmeasured {
            if self.test_site(cx, &site) {
                break;
            }
        }

        // Test the previous member in the ring, to make up for the probes that a lost site no longer sends.
        if self.sites.disturbs_probes(&self.env) {
            for slot in previous_members(&self.view, &self.verdicts, 1) {
                self.inquire(cx, slot, Trigger::Sweep);
            }
        }
    }

    /// The members of other sites that stand in for the observers of a member of the own site.
    pub(super) fn substitutes_for(&self, slot: Slot) -> Vec<Peer> {
        let members = self.view.members();
        if members.remote_site(slot).is_some() || !members.is_judged_by_site(slot) {
            return Vec::new();
        }

        (members.neighbours(slot, RingDirection::Forwards))
            .filter(|other| members.remote_site(*other).is_some() && !self.sites.is_lost(members, *other))
            .take(self.env.config().observers)
            .map(|other| members[other].peer())
            .collect()
    }

    pub(super) fn test_site_of(&mut self, cx: &Cx<'_>, slot: Slot) {
        if let Some(site) = self.view.members().remote_site(slot).cloned() {
            self.test_site(cx, &site);
        }
    }

    /// Returns whether a test begins.
    fn test_site(&mut self, cx: &Cx<'_>, site: &Name) -> bool {
        let travel = self.round_trips.travel_to(self.env.config(), site);
        self.detects_unreachable(cx) && self.sites.begin(&mut self.env, self.view.members(), site, travel)
    }

    pub(super) fn advance_sites(&mut self, cx: &mut Cx<'_>) {
        let progress = self.sites.time_out(&mut self.env, cx, &self.view);
        self.send_pings(cx, progress.pings);

        let Some(site) = progress.silent else { return };
        if self.pass_warning_on(&site, WARNING_HOPS) {
            self.warn_other_sites(cx, &site);
        }

        // The own site may be the one that is cut off.
        if self.site_sweeps.take(self.env.now()) {
            for other in self.view.members().remote_sites().cloned().collect::<Vec<_>>() {
                self.test_site(cx, &other);
            }
        }
    }

    /// Directly warns one member of each answering site, because gossip wastes some sends on the silent site.
    fn warn_other_sites(&mut self, cx: &mut Cx<'_>, silent: &Name) {
        let members = self.view.members();
        let is_reader =
            |slot: &Slot| cx.detects_unreachable(&members[*slot]) && !self.sites.is_silent(members, *slot);
        let readers = members.remote_sites().filter_map(|site| members.present_in(site).find(is_reader));

        let message = encode_warning(silent.as_bytes(), WARNING_HOPS);
        let warning = |slot| Outgoing {
            to: members[slot].peer(),
            message: message.clone(),
            piggyback: Piggyback::Nothing,
        };
        let warnings: Vec<Outgoing> = readers.map(warning).collect();
        self.send_all(cx, warnings);
    }

    pub(super) fn receive_warning(&mut self, cx: &Cx<'_>, warning: SiteWarning<'_>) {
        let site = Name::from(warning.site);
        if self.view.members().has_remote_site(&site)
            && self.pass_warning_on(&site, warning.hops.min(WARNING_HOPS))
        {
            self.test_site(cx, &site);
        }
    }

    /// Returns false if this node has had a warning of the site a moment ago.
    fn pass_warning_on(&mut self, site: &Name, hops: u8) -> bool {
        let (now, pause) = (self.env.now(), self.env.config().probe_timeout);
        while self.site_warnings.pop_if(|at| now.since(at) >= pause).is_some() {}
        if self.site_warnings.get(site.as_bytes()).is_some() {
            return false;
        }

        self.site_warnings.insert(site.clone(), now, ());
        if let Some(hops) = hops.checked_sub(1) {
            self.enqueue_report(None, &encode_warning(site.as_bytes(), hops));
        }
        true
    }

    /// A refusal is an answer only during a pause. Otherwise the agent has ended, or a firewall rejects the link.
    pub(super) fn receive_site_refusal(&mut self, cx: &mut Cx<'_>, seq: u32) {
        if let Some(ping) = self.sites.end_ping(&self.env, seq)
            && self.pauses.is_paused(ping.slot)
        {
            self.record_site_answer(cx, ping.slot);
        }
    }

    pub(super) fn receive_site_ack(&mut self, cx: &mut Cx<'_>, from: &Address, seq: u32) {
        let Some(ping) = self.sites.end_ping(&self.env, seq) else { return self.record_answer(cx) };

        let members = self.view.members();
        if from.same_socket(&members[ping.slot].addr) {
            self.round_trips.record(&self.env, members, ping.slot, self.env.now().since(ping.sent));
        }
        self.record_site_answer(cx, ping.slot);
    }

    pub(super) fn record_site_answer(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        if let Some(site) = self.view.members().remote_site(slot) {
            let travel = self.round_trips.travel_to(self.env.config(), site);
            self.sites.record_answer(&mut self.env, cx, self.view.members(), slot, travel);
        }
    }

    /// The accused peer, if the accuser is neither in this node's site nor in the peer's, so that the link
    /// between sites may be at fault. `None` if the peer's site is remote and has too few observers to judge it.
    pub(super) fn accused_from_afar(&self, accusation: &Accusation<'_>) -> Option<Slot> {
        let members = self.view.members();
        let site = members.remote_site(members.find(accusation.from)?)?;
        let slot = members.find(accusation.node).filter(|slot| *slot != self.view.me())?;

        let is_from_afar = match members.remote_site(slot) {
            Some(own) => own != site && members.is_judged_by_site(slot),
            None => true,
        };
        is_from_afar.then_some(slot)
    }

    /// Inquires into a local member that another site can't reach, if this node is one of its next neighbours.
    pub(super) fn inquire_in_site(&mut self, cx: &mut Cx<'_>, slot: Slot, trigger: Trigger) {
        let (members, me) = (self.view.members(), self.view.me());
        let is_neighbour = (members.site_neighbours(slot, RingDirection::Forwards))
            .filter(|other| cx.detects_unreachable(&members[*other]))
            .take(self.env.config().observers)
            .any(|other| other == me);
        if is_neighbour {
            self.inquire(cx, slot, trigger);
        }
    }
}
