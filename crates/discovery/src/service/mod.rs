//! A service as its member announces it, and the rules for its fields.

pub mod announcement;
pub mod details;
pub mod placement;
pub(crate) mod pool;
pub mod suspicion;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::ops::Not;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use serfdom_proto::text::logged_name;

use self::details::{CheckDetails, Details, is_host};
use self::suspicion::{Suspicion, Symptom};
use crate::health::HealthStatus;
use crate::names::{LABEL_MAX, derive_name};
use crate::tags::{has_control_character, parse_port};
use crate::text_map::TextMap;

/// The weight of a service that sets none.
pub const WEIGHT_DEFAULT: u16 = 1;
/// The weight 0 is listed as a drain with this reason. Clients recognize it, also those of other releases.
pub const ZERO_WEIGHT_REASON: &str = "weight 0";

/// The tag that makes a member an instance of a service, together with the tag `port`.
pub const SERVICE_TAG: &str = "service";
/// Maximum length of an ID in bytes. It has room for a host name, a container ID and a port.
pub const ID_MAX: usize = 256;
/// Maximum length of a name or an ID of Consul's clients, in bytes. The key of the announcement has no room for more.
const FREE_NAME_MAX: usize = 496;
/// The error of a check that fails because its first attempt has not ended.
pub const NO_RESULT: &str = "no result yet";
/// The name and the error of the check that clients see while an instance is out of rotation for [`Details::is_loopback_only`].
pub const LISTENER_CHECK: &str = "listener";
pub const LOOPBACK_ONLY: &str = "it only listens on loopback, so its address refuses connections";

/// One service of a member, with the results of its checks. Readers ignore fields that later versions add.
///
/// Each agent keeps the services of all members. So short texts are stored inline, without an allocation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
pub struct Service {
    /// Any text. It is unique on its member.
    pub id: CompactString,
    /// Any text. Its ASCII letters match in any case.
    pub name: CompactString,
    /// 0 if it has none.
    pub port: u16,
    /// The service's own IP address. `None` if it uses the address of its member, or has a [`Self::host`] or
    /// a [`Self::free_address`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    pub weight: u16,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub tags: Box<[CompactString]>,
    #[serde(default, skip_serializing_if = "TextMap::is_empty")]
    pub meta: TextMap,
    /// Whether this service alone is drained.
    #[serde(default, rename = "drained", skip_serializing_if = "Not::not")]
    pub is_drained: bool,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub checks: Box<[CheckResult]>,
    /// The fields that most services lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<Details>>,
    /// Whether it comes from the member's tags `service` and `port`, rather than from an announcement.
    #[serde(skip)]
    pub is_from_tags: bool,
}

/// The state of one check, as members announce it. [`Self::status`] has its two flags as one value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
pub struct CheckResult {
    pub name: CompactString,
    #[serde(default, rename = "failing", skip_serializing_if = "Not::not")]
    pub is_failing: bool,
    /// Whether it warns. The service stays available.
    #[serde(default, rename = "warning", skip_serializing_if = "Not::not")]
    pub is_warning: bool,
    /// Present while the check is suspect. It stays when the check fails, because the tag `failing` may follow later.
    /// Agents before 0.6.0 ignore it.
    #[serde(default, rename = "suspect", skip_serializing_if = "Option::is_none")]
    pub suspicion: Option<Box<Suspicion>>,
    /// The error of a check that fails, warns or is suspect. With details, also the output while it passes. It may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The fields that most checks lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<CheckDetails>>,
}

/// The status of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckStatus {
    Passing,
    /// The service stays available.
    Warning,
    Failing,
}

/// What the texts and the port of a service may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// The name is one DNS label, and the service has a port.
    Strict,
    /// The texts are as free as in Consul, and the port may be 0. Every announced service meets this.
    Lenient,
}

/// What is wrong with a service.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidService {
    #[error(
        "'name' is '{}', which is not valid in DNS; use 1 to {LABEL_MAX} letters, digits, '-' and '_', and \
         begin and end with a letter or a digit",
        logged_name(.0.as_bytes())
    )]
    Name(String),
    #[error(
        "'id' is '{}'; use 1 to {ID_MAX} letters, digits, '-', '_', '.' and ':', and begin with a letter, a digit or '_'",
        logged_name(.0.as_bytes())
    )]
    Id(String),
    #[error("'port' is 0; set a number from 1 to 65535")]
    Port,
    #[error("'weight' is 0; set a number from 1 to 65535, or use `serf services weight` to set 0 at runtime")]
    Weight,
    #[error("'address' is {0}, which no client can reach; set the IP address of the service, or remove it")]
    Address(IpAddr),
    #[error("'{key}' has {bytes} bytes; use 1 to {FREE_NAME_MAX}")]
    Length { key: &'static str, bytes: usize },
    #[error("the tag '{}' is empty, or has a line break or control character", logged_name(.0.as_bytes()))]
    Tag(String),
    #[error(
        "the key '{}' of 'meta' is empty, or it or its value has a line break or control character",
        logged_name(.0.as_bytes())
    )]
    Meta(String),
}

impl Service {
    /// A service whose ID is its name, without tags and checks.
    pub fn new(name: &str, port: u16) -> Self {
        Self {
            id: name.into(),
            name: name.into(),
            port,
            address: None,
            weight: WEIGHT_DEFAULT,
            tags: Box::default(),
            meta: TextMap::default(),
            is_drained: false,
            checks: Box::default(),
            details: None,
            is_from_tags: false,
        }
    }

    /// The service that the tags `service` and `port` of a member describe, if both are valid.
    pub(super) fn of_tags(tags: &TextMap) -> Option<Self> {
        let name = tags.get(SERVICE_TAG).filter(|name| is_name(name))?;
        let port = parse_port(tags.get("port")?)?;
        Some(Self { is_from_tags: true, ..Self::new(name, port) })
    }

    /// Checks the fields of a service, whether it belongs to this node or to a peer.
    pub fn validate(&self, strictness: Strictness) -> Result<(), InvalidService> {
        match strictness {
            Strictness::Strict => self.validate_strictly()?,
            Strictness::Lenient => self.validate_leniently()?,
        }

        if self.weight == 0 {
            return Err(InvalidService::Weight);
        }
        match self.address.filter(IpAddr::is_unspecified) {
            Some(address) => Err(InvalidService::Address(address)),
            None => Ok(()),
        }
    }

    fn validate_leniently(&self) -> Result<(), InvalidService> {
        for (key, bytes) in [("name", self.name.len()), ("id", self.id.len())] {
            if !(1..=FREE_NAME_MAX).contains(&bytes) {
                return Err(InvalidService::Length { key, bytes });
            }
        }
        if self.meta.get("").is_some() { Err(InvalidService::Meta(String::new())) } else { Ok(()) }
    }

    fn validate_strictly(&self) -> Result<(), InvalidService> {
        let is_invalid = |text: &str| text.is_empty() || has_control_character(text);

        if !is_name(&self.name) {
            return Err(InvalidService::Name(self.name.to_string()));
        }
        if !is_id(&self.id) {
            return Err(InvalidService::Id(self.id.to_string()));
        }
        if self.port == 0 {
            return Err(InvalidService::Port);
        }
        if let Some(tag) = self.tags.iter().find(|tag| is_invalid(tag)) {
            return Err(InvalidService::Tag(tag.to_string()));
        }
        match self.meta.iter().find(|(key, value)| is_invalid(key) || has_control_character(value)) {
            Some((key, _)) => Err(InvalidService::Meta(key.to_owned())),
            None => Ok(()),
        }
    }

    /// The name that all instances of a service share.
    pub fn lower_name(&self) -> String {
        self.name.as_str().to_ascii_lowercase()
    }

    /// The name in lower case, or a derived one if it would need quotes in a configuration file.
    pub fn safe_name(&self) -> String {
        let name = self.lower_name();
        if name.split('.').all(is_name) { name } else { derive_name(name.as_bytes(), "service") }
    }

    /// The ID, or a derived one if it would need quotes in a configuration file.
    pub fn safe_id(&self) -> String {
        if is_id(&self.id) { self.id.to_string() } else { derive_name(self.id.as_bytes(), "id") }
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Tags match in any case, as they must in DNS.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    }

    pub fn is_failing(&self) -> bool {
        self.checks.iter().any(|check| check.is_failing)
    }

    pub fn is_warning(&self) -> bool {
        self.checks.iter().any(|check| check.is_warning)
    }

    pub fn details(&self) -> &Details {
        self.details.as_deref().unwrap_or(&details::NONE)
    }

    pub fn port(&self) -> Option<u16> {
        if self.port == 0 { None } else { Some(self.port) }
    }

    /// The address, if it is a host name.
    pub fn host(&self) -> Option<&str> {
        Some(self.details().host.as_str()).filter(|host| !host.is_empty() && is_host(host))
    }

    /// The address, if it is neither an IP address nor a host name, such as a URL. It can be any text.
    pub fn free_address(&self) -> Option<&str> {
        Some(self.details().host.as_str()).filter(|host| !host.is_empty() && !is_host(host))
    }

    /// Its own address of any kind. Empty if it has the address of its member.
    pub fn address_text(&self) -> String {
        self.address.map_or_else(|| self.details().host.clone(), |ip| ip.to_string())
    }

    /// The host name or the IP address, on a member with this address. It is never the free address.
    pub fn address_on(&self, member: IpAddr) -> String {
        self.host().map_or_else(|| self.address.unwrap_or(member).to_string(), str::to_owned)
    }

    /// `HOST:PORT` on a member with this address. `None` without a port.
    pub fn endpoint_on(&self, member: IpAddr) -> Option<String> {
        let port = self.port()?;
        Some(match self.host() {
            Some(host) => format!("{host}:{port}"),
            None => SocketAddr::new(self.address.unwrap_or(member), port).to_string(),
        })
    }

    /// The weight that operators see. Unlike the field `weight`, it can be 0.
    pub fn listed_weight(&self) -> u16 {
        self.details().weight_override.unwrap_or(self.weight)
    }

    /// Replaces the weight of the definition. The weight 0 becomes a drain: agents of 0.1.0 and nginx reject it, and
    /// clients of DNS would still send traffic.
    pub fn override_weight(&mut self, weight: u16) {
        self.weight = weight.max(1);

        let details = self.details.get_or_insert_default();
        details.weight_override = Some(weight);
        // A warning must not raise the share of a canary.
        details.warning_weight = details.warning_weight.map(|warning| warning.min(self.weight));

        if weight == 0 {
            if !self.is_drained {
                details.drain_reason = ZERO_WEIGHT_REASON.to_owned();
            }
            self.is_drained = true;
        }
    }

    /// The weight while a check warns.
    pub fn warning_weight(&self) -> u16 {
        self.details().warning_weight.unwrap_or(WEIGHT_DEFAULT)
    }
}

impl CheckResult {
    /// Whether it fails only for lack of a result.
    pub fn is_pending(&self) -> bool {
        self.is_failing && self.error == NO_RESULT
    }

    /// Whether it has a suspicion, and has not failed yet.
    pub fn is_suspect(&self) -> bool {
        self.suspicion.is_some() && !self.is_failing
    }

    /// Whether the history, the list of problems and deploys take it for a failure. They do that for a suspicion
    /// too, or a crash loop would be invisible, unless it is a single timeout.
    pub fn counts_as_failure(&self) -> bool {
        self.is_failing
            || self.suspicion.as_ref().is_some_and(|suspicion| suspicion.symptom != Symptom::Timeout)
    }

    /// Whether it is suspect because its port refuses connections.
    pub fn is_refused(&self) -> bool {
        self.suspicion.as_ref().is_some_and(|suspicion| suspicion.symptom == Symptom::Refused)
    }

    /// The status in a selection. A suspect is failing there, unless its instance has stayed in rotation.
    pub fn status_in_selection(&self, is_in_rotation: bool) -> CheckStatus {
        if self.is_suspect() && !is_in_rotation { CheckStatus::Failing } else { self.status() }
    }

    /// The name for people.
    pub fn title(&self) -> &str {
        self.details.as_ref().map_or(&self.name, |details| &details.title)
    }

    pub fn notes(&self) -> &str {
        self.details.as_ref().map_or("", |details| &details.notes)
    }

    /// Empty for a check without details.
    pub fn kind(&self) -> &str {
        self.details.as_ref().map_or("", |details| &details.kind)
    }

    /// Drops what is announced only while there is room for it.
    pub(crate) fn clear_optional_texts(&mut self) {
        self.error.clear();
        self.suspicion = None;
        if let Some(details) = &mut self.details {
            details.interval.clear();
            details.timeout.clear();
        }
    }

    pub fn status(&self) -> CheckStatus {
        CheckStatus::of(self.is_failing, self.is_warning)
    }
}

impl From<CheckStatus> for HealthStatus {
    fn from(status: CheckStatus) -> Self {
        match status {
            CheckStatus::Passing => Self::Passing,
            CheckStatus::Warning => Self::Warning,
            CheckStatus::Failing => Self::Failing,
        }
    }
}

impl CheckStatus {
    pub(crate) fn of(is_failing: bool, is_warning: bool) -> Self {
        match (is_failing, is_warning) {
            (true, _) => Self::Failing,
            (false, true) => Self::Warning,
            (false, false) => Self::Passing,
        }
    }

    pub fn as_str(self) -> &'static str {
        HealthStatus::from(self).as_str()
    }
}

/// Whether a text is a valid service name. It can't begin with `_`, because DNS would read it as a protocol,
/// like `_tcp`.
fn is_name(text: &str) -> bool {
    let is_alphanumeric = |character: char| character.is_ascii_alphanumeric();
    text.len() <= LABEL_MAX
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|character| is_alphanumeric(character) || "-_".contains(character))
}

/// An ID is safe in URLs, in command lines, and as the name of a server in a proxy.
fn is_id(text: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    text.len() <= ID_MAX
        && text.starts_with(is_word)
        && text.chars().all(|character| is_word(character) || "-.:".contains(character))
}
