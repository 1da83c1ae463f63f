//! [`Role`]: the rights of the members with one kind of invitation.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::serf::query::INTERNAL_PREFIX;
use crate::serf::trust::tag_syntax::{embedded_tags, is_free_tag, is_service_tag};

/// A kind of action that a role can allow. Each takes patterns: a name, or a prefix followed by `*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display, derive_more::TryFrom)]
#[try_from(repr)]
#[repr(u8)]
#[non_exhaustive]
pub enum Right {
    /// Announce the services with this name, in any case of letters.
    #[display("service")]
    Service = 1,
    /// Have the tags that match as `KEY=VALUE`.
    #[display("tag")]
    Tag = 2,
    /// Write and delete the shared values with this key.
    #[display("value")]
    Value = 3,
    /// Send the user events with this name.
    #[display("event")]
    Event = 4,
    /// Send the queries with this name. No pattern matches an internal query.
    #[display("query")]
    Query = 5,
    /// Drain and restart the agents of the members with this name.
    #[display("maintain")]
    Maintain = 6,
    /// Deploy the services with this name, in any case of letters, and set their minimum.
    #[display("deploy")]
    Deploy = 7,
}

/// The shared values under this prefix have the versions and the minimums of services, as `PREFIX/KIND/SERVICE`. Writing
/// one takes [`Right::Deploy`] instead of [`Right::Value`], and the deletion of a shorter prefix spares them.
pub const PLAN_PREFIX: &str = "_serf_service/";

/// Whether a change of all values under `prefix` leaves this one alone, because it is under [`PLAN_PREFIX`].
pub fn is_spared(prefix: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> bool {
    key.as_ref().starts_with(PLAN_PREFIX.as_bytes()) && !prefix.as_ref().starts_with(PLAN_PREFIX.as_bytes())
}

/// A name with rights. Cloning does not copy them.
///
/// ```
/// use serfdom_proto::serf::trust::{Right, Role};
///
/// let web = Role::new("web").with(Right::Tag, "role=web").with(Right::Value, "status/web/*");
/// assert!(web.allows(Right::Value, b"status/web/3"));
/// assert!(!web.allows(Right::Event, b"deploy"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Role {
    name: Arc<str>,
    patterns: Arc<Vec<(Right, String)>>,
}

impl Role {
    /// The name of the role that has all rights. No record defines it.
    pub const ADMIN: &str = "admin";

    /// Creates a role without rights.
    pub fn new(name: &str) -> Self {
        Self { name: name.into(), patterns: Arc::default() }
    }

    /// Adds a pattern to a right.
    pub fn with(mut self, right: Right, pattern: impl Into<String>) -> Self {
        Arc::make_mut(&mut self.patterns).push((right, pattern.into()));
        self
    }

    /// The name that invitations refer to.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether this is the role [`Role::ADMIN`].
    pub fn is_admin(&self) -> bool {
        self.name() == Self::ADMIN
    }

    /// All patterns, each with its right.
    pub fn patterns(&self) -> impl Iterator<Item = (Right, &str)> {
        self.patterns.iter().map(|(right, pattern)| (*right, pattern.as_str()))
    }

    /// Whether the role has a right for a name.
    pub fn allows(&self, right: Right, name: &[u8]) -> bool {
        match right {
            _ if self.is_admin() => true,
            Right::Query if name.starts_with(INTERNAL_PREFIX.as_bytes()) => false,
            Right::Service | Right::Deploy => {
                let name = name.to_ascii_lowercase();
                self.patterns_of(right).any(|pattern| covers_name(&pattern.to_ascii_lowercase(), &name))
            }
            _ => self.patterns_of(right).any(|pattern| covers_name(pattern, name)),
        }
    }

    /// Whether one pattern of a right covers all names with a prefix.
    pub fn allows_prefix(&self, right: Right, prefix: &[u8]) -> bool {
        self.is_admin() || self.patterns_of(right).any(|pattern| covers_prefix(pattern, prefix))
    }

    /// Whether a member with this role may have a tag.
    ///
    /// The tag `service`, in any case of letters, needs [`Right::Service`]. `drained`, `failing`, `site`, `zone`, `port`
    /// and `port_NAME` need no right as long as they have their usual syntax, such as a port number. Scripts read
    /// `rack=7,role=db` as two tags, so a role must allow both, or have exactly that text as a pattern.
    pub fn allows_tag(&self, key: &[u8], value: &[u8]) -> bool {
        if !self.allows_single_tag(key, value) {
            return false;
        }

        let text = [key, b"=", value].concat();
        self.patterns_of(Right::Tag).any(|pattern| pattern.as_bytes() == text)
            || embedded_tags(&text).all(|(key, value)| self.allows_single_tag(key, value))
    }

    fn allows_single_tag(&self, key: &[u8], value: &[u8]) -> bool {
        if is_service_tag(key) {
            return self.allows(Right::Service, value);
        }
        is_free_tag(key, value) || self.allows(Right::Tag, &[key, b"=", value].concat())
    }

    fn patterns_of(&self, right: Right) -> impl Iterator<Item = &str> {
        self.patterns().filter(move |(other, _)| *other == right).map(|(_, pattern)| pattern)
    }
}

/// Whether a text is one name, or one prefix followed by `*`.
pub fn is_pattern(text: &str) -> bool {
    !text.is_empty() && !text.strip_suffix('*').unwrap_or(text).contains('*')
}

/// Whether a pattern matches a name.
pub fn covers_name(pattern: &str, name: &[u8]) -> bool {
    pattern.as_bytes() == name || covers_prefix(pattern, name)
}

/// Whether a pattern matches all names with a prefix.
pub fn covers_prefix(pattern: &str, prefix: &[u8]) -> bool {
    pattern.strip_suffix('*').is_some_and(|start| prefix.starts_with(start.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_no_internal_query() {
        let role = Role::new("ci").with(Right::Query, "*");

        assert!(role.allows(Right::Query, b"deploy"));
        assert!(!role.allows(Right::Query, b"_serf_list-keys"));
        assert!(Role::new(Role::ADMIN).allows(Right::Query, b"_serf_list-keys"));
    }

    #[test]
    fn tag_service_needs_the_right_for_its_service() {
        let role = Role::new("web").with(Right::Tag, "*").with(Right::Service, "Web");

        assert!(role.allows_tag(b"service", b"WEB"));
        assert!(!role.allows_tag(b"service", b"db"));
        assert!(Role::new("none").allows_tag(b"drained", b"true"));
        assert!(!Role::new("none").allows_tag(b"role", b"lb"));
    }
}
