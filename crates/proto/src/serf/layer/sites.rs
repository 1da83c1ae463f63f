//! Takes the members of a lost site out of service, and puts them back when it answers again.

use alloc::string::ToString;
use alloc::vec::Vec;

use super::Layer;
use crate::serf::condition::Cause;
use crate::serf::member::Status;
use crate::serf::members::table::Record;
use crate::swim::{Identity, Name, Severity};

impl Layer {
    pub(crate) fn lost_sites(&self) -> impl Iterator<Item = &Name> {
        self.sites.names()
    }

    pub(super) fn site_lost(&mut self, site: &Name, exception: Option<&Name>) {
        self.site_flapping.record_outage(&self.cx, site);
        let is_new = self.sites.insert(site, exception);

        let members = self.members_of(site);
        if is_new {
            let silent = members.len() - usize::from(exception.is_some_and(|name| members.contains(name)));
            let text =
                format_args!("site '{site}' does not answer: its members are unreachable count={silent}");
            self.cx.log(Severity::Warn, text);
        }
        for name in members {
            self.apply_site(&name);
        }
    }

    pub(super) fn site_answered(&mut self, site: &Name) {
        let is_flapping = self.site_flapping.record_answer(&self.cx, site);
        if !is_flapping {
            self.return_site(site);
        }
    }

    pub(super) fn return_site(&mut self, site: &Name) {
        let members = self.members_of(site);
        if self.sites.remove(site) {
            self.cx.log(Severity::Info, format_args!("site '{site}' answers again"));
        }
        for name in members {
            self.apply_site(&name);
        }
    }

    /// Handles a member that is about to join. The gossip layer stops trying to reach a lost site once all
    /// its members are gone, so the first join ends the loss.
    pub(super) fn site_member_joins(&mut self, member: &Identity) {
        if let Some(site) = self.sites.site_of(&member.meta).cloned()
            && self.members_of(&site).is_empty()
        {
            self.site_flapping.remove(&site);
            self.return_site(&site);
        }
    }

    /// Handles a member that has left, or is no longer listed. A site is lost only while it has a member to wait for.
    pub(super) fn site_member_removed(&mut self, member: &Identity) {
        let Some(site) = self.sites.site_of(&member.meta).cloned() else { return };
        if self.records_of(&site).all(|record| record.status() == Status::Left) {
            self.site_flapping.remove(&site);
            self.sites.remove(&site);
        }
    }

    /// Makes the reachability of a member follow that of its site, unless the member has a verdict of its own.
    pub(super) fn apply_site(&mut self, name: &Name) {
        let Some(record) = self.members.table().get(name.as_bytes()) else { return };
        let has_cause_of_its_own = record.is_unreachable() && !self.sites.is_covered(name);
        let cause = self.cause_of_site(record);
        if !has_cause_of_its_own && (cause != *record.cause() || !record.is_unreachable()) {
            self.return_to_service(name);
        }
    }

    /// Returns a member without a verdict to service, unless its site is lost.
    pub(super) fn return_to_service(&mut self, name: &Name) {
        let Some(record) = self.members.table().get(name.as_bytes()) else { return };
        self.set_reachability(name, self.cause_of_site(record));
    }

    fn cause_of_site(&self, record: &Record) -> Cause {
        match self.sites.cover_of(record.name(), &record.identity().meta) {
            Some(site) => Cause::Site { site: site.to_string() },
            None => Cause::Answered,
        }
    }

    /// The present members of a lost site.
    fn members_of(&self, site: &Name) -> Vec<Name> {
        let present = self.records_of(site).filter(|record| record.status().is_present());
        present.map(|record| record.name().clone()).collect()
    }

    fn records_of(&self, site: &Name) -> impl Iterator<Item = &Record> {
        let table = self.members.table();
        table.iter().filter(move |record| self.sites.site_of(&record.identity().meta) == Some(site))
    }
}
