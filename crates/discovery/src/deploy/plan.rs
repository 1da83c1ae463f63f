//! What the cluster stores about a service: its version, and its minimum number of instances.

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::trust::PLAN_PREFIX;
use serfdom_proto::text::logged_name;
use serfdom_proto::vec_map::VecMap;

/// Maximum length of a version in bytes. A digest of an image, with `sha256:` in front, has 71.
pub(super) const VERSION_MAX: usize = 128;
/// The format of the value that has a service's version. Later releases only add fields.
const FORMAT: u32 = 1;
/// How far a deploy's order may be ahead of its clock: 10,000 years in microseconds. Without a limit, one member that
/// announces the highest order would pass it on to all instances, and no later deploy could beat it.
const LEAD_MAX: u64 = 10_000 * 366 * 86_400_000_000;

/// The plan of each service, by its name in lower case.
// Released signatures have this type of map.
pub type Plans = VecMap<String, Plan>;

/// A version, as one run of `serf deploy` has requested it. The default is whatever a machine had before its first deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Release {
    pub version: String,
    /// Higher for a later run. Versions have no order of their own, because a rollback is a deploy too.
    pub order: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Plan {
    /// The release of the last deploy that has succeeded.
    pub release: Option<Release>,
    /// The version that the service had before `release`.
    pub previous: Option<String>,
    /// The order of the latest forced deploy to all instances, or 0. An earlier installation is outdated, whatever its version.
    pub forced: u64,
    /// The number of instances that should be in rotation, or 0.
    pub minimum: usize,
}

#[derive(Deserialize, Serialize)]
struct ReleaseValue {
    format: u32,
    version: String,
    order: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    forced: Option<u64>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{}' is not a valid version; use 1 to {VERSION_MAX} letters, digits, '.', '_', '-', '+', ':' and '@', and begin \
     with a letter or a digit",
    logged_name(.0.as_bytes())
)]
pub struct InvalidVersion(String);

/// A valid version is harmless as a word of a shell, an option or a part of a path, even in a careless script.
pub fn check_version(text: &str) -> Result<(), InvalidVersion> {
    let is_valid = text.len() <= VERSION_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "._-+:@".contains(it));
    if is_valid { Ok(()) } else { Err(InvalidVersion(text.to_owned())) }
}

pub fn release_key(service: &str) -> String {
    format!("{PLAN_PREFIX}version/{}", service.to_ascii_lowercase())
}

pub fn minimum_key(service: &str) -> String {
    format!("{PLAN_PREFIX}minimum/{}", service.to_ascii_lowercase())
}

/// Reads the plans from the keys and values under [`PLAN_PREFIX`]. It ignores what is invalid.
pub fn read_plans<'a>(values: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Plans {
    let mut plans = Plans::new();
    for (key, bytes) in values {
        match key.strip_prefix(PLAN_PREFIX).and_then(|rest| rest.split_once('/')) {
            Some(("minimum", name)) => {
                if let Ok(minimum) = serde_json::from_slice(bytes) {
                    plans.entry(name.to_owned()).or_default().minimum = minimum;
                }
            }
            Some(("version", name)) => {
                if let Ok(ReleaseValue { version, order, previous, forced, .. }) =
                    serde_json::from_slice(bytes)
                    && check_version(&version).is_ok()
                {
                    let plan = plans.entry(name.to_owned()).or_default();
                    plan.release = Some(Release { version, order });
                    plan.previous = previous.filter(|version| check_version(version).is_ok());
                    plan.forced = forced.unwrap_or_default().min(order);
                }
            }
            _ => {}
        }
    }
    plans
}

impl Release {
    /// Whether a deploy of this release must give way to that of another.
    pub fn yields_to(&self, other: &Self) -> bool {
        (self.order, &self.version) < (other.order, &other.version)
    }
}

impl Plan {
    /// Whether an instance with this release must install the service's. One with the release of a later, unfinished
    /// deploy need not.
    pub fn outdates(&self, own: &Release) -> bool {
        let Some(wanted) = &self.release else { return false };
        own.order <= wanted.order && (own.version != wanted.version || own.order < self.forced)
    }

    /// The release for a new deploy, after the `announced` ones of the service's instances. `now` is in microseconds
    /// since 1970, and orders deploys that can't see each other.
    pub fn begin(&self, version: &str, announced: &[&Release], now: u64) -> Release {
        let latest = announced.iter().copied().chain(&self.release).map(|it| it.order).max();
        let after_latest = latest.unwrap_or_default().saturating_add(1);
        Release { version: version.to_owned(), order: after_latest.clamp(now, now.saturating_add(LEAD_MAX)) }
    }

    /// The version to go back to in order to undo an unfinished deploy.
    pub fn version_before(&self, unfinished: &str) -> Option<&str> {
        self.release.as_ref().map(|current| current.version.as_str()).filter(|current| *current != unfinished)
    }

    /// The value of [`release_key`] after a successful deploy. The error is a later deploy that has finished first.
    /// `is_forced` is whether it was a forced deploy to all instances.
    pub fn finish(&self, release: &Release, is_forced: bool) -> Result<Vec<u8>, &Release> {
        let previous = match &self.release {
            Some(current) if release.yields_to(current) => return Err(current),
            Some(current) if current.version != release.version => Some(current.version.clone()),
            _ => self.previous.clone(),
        };
        let Release { version, order } = release.clone();
        let forced = if is_forced { order } else { self.forced };
        let value =
            ReleaseValue { format: FORMAT, version, order, previous, forced: (forced > 0).then_some(forced) };
        Ok(serde_json::to_vec(&value).unwrap_or_default())
    }
}
