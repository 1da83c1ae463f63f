//! Methods that Serfdom no longer calls. Hidden items of released crates lead to them, so they stay.

use std::ops::BitOr;

use serfdom_proto::serf::{Knowledge, Readiness};
use serfdom_proto::swim::Instant;

use crate::catalog::Catalog;
use crate::deploy::{Failure, Plan, Progress, Release, Request};
use crate::health::{HealthStatus, Verdict};
use crate::local::state::Local;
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

impl Plan {
    /// The release of a deploy that has begun and not succeeded.
    #[deprecated(since = "0.5.0", note = "it guesses from version names; the cluster stores the intent")]
    pub fn unfinished<'a>(&'a self, announced: &[&'a Release]) -> Option<&'a Release> {
        let current = self.release.as_ref().map_or("", |release| &release.version);
        self.latest(announced).filter(|latest| latest.version != current)
    }

    /// The version for `-rollback`. It undoes an unfinished deploy, unless that is a rollback itself.
    #[deprecated(since = "0.5.0", note = "it guesses from version names; the cluster stores the intent")]
    #[expect(deprecated, reason = "both belong together")]
    pub fn rollback_version(&self, announced: &[&Release]) -> Option<&str> {
        match self.unfinished(announced) {
            Some(unfinished) if Some(&unfinished.version) != self.previous.as_ref() => {
                self.release.as_ref().map(|release| release.version.as_str())
            }
            _ => self.previous.as_deref(),
        }
    }
}

impl Local {
    #[deprecated(since = "0.5.0", note = "use `request_release`")]
    pub fn install(&mut self, service: &str, release: &Release) -> Progress {
        self.request_release(service, release, Request::Install, Instant::ZERO)
    }

    #[deprecated(since = "0.5.0", note = "use `finish_deploy_job`")]
    pub fn end_deploy_job(&mut self, id: &str, result: Result<(), Failure>, now: Instant) {
        self.finish_deploy_job(id, result.map(|()| String::new()), now);
    }
}
