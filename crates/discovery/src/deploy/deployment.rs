//! What an instance with a `deploy` command announces about its version.
//!
//! It is one entry of the service's metadata, such as `running v18 1798832000000000;1f3a`. Unless the instance is running,
//! it is also announced as drained, so that older agents send it no traffic either. While a deploy is
//! unfinished, a fourth word may follow with the instance's [`Standing`].
//!
//! The text after `;` is the ID of the agent's run. When a machine returns, its peers learn that it is alive
//! a moment before they get its new announcement. The ID tells them that the announcement they have is stale.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::plan::{Release, VERSION_MAX, check_version};
use super::standing::Standing;
use crate::service::Service;
use crate::text_map::TextMap;

pub const META_KEY: &str = "serfdom_deploy";
/// The metadata key under which other programs see the version alone.
const VERSION_KEY: &str = "deployed_version";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Deployment {
    pub stage: Stage,
    /// The release that the instance has, is installing, or has failed to install.
    pub release: Release,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Stage {
    Running,
    /// It waits to learn the service's version, or for the drain of its member to end.
    Waiting,
    Deploying,
    Failed,
}

/// The metadata for Consul's clients, Prometheus and DNS. It has only the stage and the version, because the rest changes
/// with each start of the agent, and would begin new time series.
pub fn exported_meta(service: &Service) -> Cow<'_, TextMap> {
    let Some(deployment) = Deployment::of(service) else { return Cow::Borrowed(&service.meta) };

    let mut meta = service.meta.to_map();
    let mut state = deployment.stage.as_str().to_owned();
    if let Some(version) = deployment.version() {
        state = format!("{state} {version}");
        meta.entry(VERSION_KEY.to_owned()).or_insert_with(|| version.to_owned());
    }
    meta.insert(META_KEY.to_owned(), state);
    Cow::Owned(meta.into())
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

impl Standing {
    pub fn of(service: &Service) -> Self {
        service.meta.get(META_KEY).map(Self::parse).unwrap_or_default()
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

    /// The longest value that an instance can announce. A definition has it in its metadata as a placeholder,
    /// to reserve room in the member state.
    pub fn longest() -> String {
        let release = Release { version: "0".repeat(VERSION_MAX), order: u64::MAX };
        Self { stage: Stage::Deploying, release }.announced(Standing::default(), u32::MAX)
    }

    /// The value of [`META_KEY`].
    pub(crate) fn announced(&self, standing: Standing, run: u32) -> String {
        let words = format!("{self} {}", standing.letters());
        format!("{};{run:x}", words.trim_end())
    }

    /// Whether another run of the agent has announced this service. Its version may be outdated by now.
    pub(crate) fn is_of_other_run(service: &Service, run: u32) -> bool {
        let announced = service.meta.get(META_KEY).and_then(|text| text.split_once(';'));
        announced.is_some_and(|(_, other)| u32::from_str_radix(other, 16) != Ok(run))
    }

    /// Drains a service whose announcement is stale. It no longer counts as running its version, so a deploy asks it.
    pub(crate) fn hold(service: &mut Service) {
        service.is_drained = true;
        if let Some(rest) =
            service.meta.get(META_KEY).and_then(|text| text.strip_prefix(Stage::Running.as_str()))
        {
            let mut meta = service.meta.to_map();
            meta.insert(META_KEY.to_owned(), format!("{}{rest}", Stage::Waiting.as_str()));
            service.meta = meta.into();
        }
    }

    /// `None` before the first deploy.
    pub fn version(&self) -> Option<&str> {
        Some(self.release.version.as_str()).filter(|version| !version.is_empty())
    }

    /// Whether the instance is running this version, so that a deploy of it has nothing left to do there.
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
