//! Methods that Serfdom no longer calls. Hidden items of released crates lead to them, so they stay.

use std::ops::BitOr;

use serfdom_proto::serf::{Knowledge, Readiness};

use crate::catalog::Catalog;
use crate::health::{HealthStatus, Verdict};
use crate::service::announcement::Announcement;
use crate::view::View;

#[deprecated = "use `knowledge`"]
impl Catalog {
    pub fn readiness(&self) -> Readiness {
        self.knowledge().phase()
    }

    pub fn awaits_join(&self) -> bool {
        !self.knowledge().members.is_whole()
    }

    pub fn is_complete(&self) -> bool {
        self.knowledge().services.is_whole()
    }

    pub fn is_partial(&self) -> bool {
        self.knowledge().services.is_unconfirmed()
    }
}

impl View {
    #[deprecated = "use `set_knowledge`"]
    pub fn set_readiness(&mut self, readiness: Readiness, is_partial: bool) {
        self.set_knowledge(Knowledge::of_phase(readiness, is_partial));
    }
}

impl Announcement {
    #[deprecated = "use `Node::verdict_of`"]
    pub fn verdict(&self) -> Verdict {
        let is_failing = self.node_checks.iter().any(|check| check.is_failing);
        let of_checks = Verdict::default().with(HealthStatus::Failing, is_failing);
        self.services.iter().map(|service| service.verdict()).fold(of_checks, BitOr::bitor)
    }
}
