//! A service as its member announces it, and the rules for its fields.

pub(crate) mod announcement;
pub(crate) mod changes;
pub(crate) mod document;
pub(crate) mod instance;
pub(crate) mod selection;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::ops::Not;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use super::names::LABEL_MAX;
use super::tags::{has_control_character, parse_port};
use super::text_map::TextMap;
use crate::support::text::logged_name;

/// The tag that makes a member an instance of a service, together with the tag `port`.
pub(crate) const SERVICE_TAG: &str = "service";
/// Maximum length of an ID in bytes. It has room for a host name, a container ID and a port.
pub(crate) const ID_MAX: usize = 256;
pub(crate) const WEIGHT_DEFAULT: u16 = 1;

/// One service of a member, with the results of its checks. Readers ignore fields that later versions add.
///
/// Each agent keeps the services of all members. So short texts are stored inline, without an allocation.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Service {
    /// Unique on its member.
    pub(crate) id: CompactString,
    /// A DNS label. It matches in any case.
    pub(crate) name: CompactString,
    pub(crate) port: u16,
    /// `None` for the address of the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<IpAddr>,
    pub(crate) weight: u16,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub(crate) tags: Box<[CompactString]>,
    #[serde(default, skip_serializing_if = "TextMap::is_empty")]
    pub(crate) meta: TextMap,
    /// Whether this service alone is drained.
    #[serde(default, rename = "drained", skip_serializing_if = "Not::not")]
    pub(crate) is_drained: bool,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub(crate) checks: Box<[CheckResult]>,
    /// Whether it stands for the tags `service` and `port`.
    #[serde(skip)]
    pub(crate) is_from_tags: bool,
}

/// The state of one check.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct CheckResult {
    pub(crate) name: CompactString,
    #[serde(default, rename = "failing", skip_serializing_if = "Not::not")]
    pub(crate) is_failing: bool,
    /// The last error of a failing check. It may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) error: String,
}

/// What is wrong with a service.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidService {
    #[error(
        "'name' is '{}', which DNS cannot hold; use 1 to {LABEL_MAX} letters, digits, '-' and '_', and begin and end \
         with a letter or a digit",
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
    #[error("'weight' is 0; set a number from 1 to 65535, or drain the service")]
    Weight,
    #[error("'address' is {0}, which no client can reach; set the IP address of the service, or remove it")]
    Address(IpAddr),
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
    pub(crate) fn new(name: &str, port: u16) -> Self {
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
            is_from_tags: false,
        }
    }

    /// The service that the tags `service` and `port` of a member describe, if both are valid.
    pub(super) fn of_tags(tags: &TextMap) -> Option<Self> {
        let name = tags.get(SERVICE_TAG).filter(|name| is_name(name))?;
        let port = parse_port(tags.get("port")?)?;
        Some(Self { is_from_tags: true, ..Self::new(name, port) })
    }

    /// The rules for the services of this node and of its peers.
    pub(crate) fn validate(&self) -> Result<(), InvalidService> {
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
        if self.weight == 0 {
            return Err(InvalidService::Weight);
        }
        if let Some(address) = self.address.filter(IpAddr::is_unspecified) {
            return Err(InvalidService::Address(address));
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
    pub(crate) fn lower_name(&self) -> String {
        self.name.as_str().to_ascii_lowercase()
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Tags match in any case, as they must in DNS.
    pub(crate) fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.checks.iter().any(|check| check.is_failing)
    }
}

/// A leading `_` would make the name the label of a protocol.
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
