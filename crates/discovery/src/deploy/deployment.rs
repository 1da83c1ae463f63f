//! What an instance with a `deploy` command announces about its version.
//!
//! It is one entry of the service's metadata, such as `running v18 1798832000000000;1f3a`. Unless the instance is running,
//! it is also announced as drained, so that older agents send it no traffic either.
//!
//! The last part is the ID of the agent's run. When a machine returns, its peers learn that it is alive a moment before
//! they get its new announcement. The ID tells them that the one they have is from before it was off.

use std::fmt;

use super::plan::{Release, VERSION_MAX, check_version};
use crate::service::Service;

pub const META_KEY: &str = "serfdom_deploy";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deployment {
    pub stage: Stage,
    /// The one that the instance has, is installing, or has failed to install.
    pub release: Release,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Running,
    /// It waits to learn the service's version, or for the drain of its member to end.
    Waiting,
    Deploying,
    Failed,
}

impl Stage {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Deploying => "deploying",
            Self::Failed => "failed",
        }
    }
}

impl Deployment {
    /// `None` if the service has no `deploy` command.
    pub fn of(service: &Service) -> Option<Self> {
        Self::parse(service.meta.get(META_KEY)?)
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(';').next()?.split(' ');
        let word = words.next()?;
        let stages = [Stage::Running, Stage::Waiting, Stage::Deploying, Stage::Failed];
        let stage = stages.into_iter().find(|stage| stage.as_str() == word)?;

        let Some(version) = words.next() else { return Some(Self { stage, release: Release::default() }) };
        check_version(version).ok()?;
        let order = words.next()?.parse().ok()?;
        Some(Self { stage, release: Release { version: version.to_owned(), order } })
    }

    /// A definition has this text in its metadata, which reserves the room in the member state.
    pub fn longest() -> String {
        let release = Release { version: "0".repeat(VERSION_MAX), order: u64::MAX };
        Self { stage: Stage::Deploying, release }.announced(u32::MAX)
    }

    /// The value of [`META_KEY`].
    pub(crate) fn announced(&self, run: u32) -> String {
        format!("{self};{run:x}")
    }

    /// Whether another run of the agent has announced this service. Its version may be outdated by now.
    pub(crate) fn is_of_other_run(service: &Service, run: u32) -> bool {
        let announced = service.meta.get(META_KEY).and_then(|text| text.split_once(';'));
        announced.is_some_and(|(_, other)| u32::from_str_radix(other, 16) != Ok(run))
    }

    /// `None` before the first deploy.
    pub fn version(&self) -> Option<&str> {
        Some(self.release.version.as_str()).filter(|version| !version.is_empty())
    }

    /// Whether a deploy of this version has nothing left to do here.
    pub fn runs(&self, version: &str) -> bool {
        self.stage == Stage::Running && self.release.version == version
    }
}

impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.stage.as_str())?;
        self.version().map_or(Ok(()), |version| write!(f, " {version} {}", self.release.order))
    }
}
