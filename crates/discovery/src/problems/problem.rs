//! A problem, and the form of the tables that define its kinds.

use serde::{Deserialize, Serialize};

use crate::node::Node;

/// Something that is wrong now, and what to do about it. The client's type of this name documents the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Problem {
    pub code: String,
    /// Replaces the [title of its code](super::title).
    #[serde(skip)]
    pub title: Option<&'static str>,
    pub severity: Severity,
    pub node: String,
    pub address: String,
    #[serde(skip)]
    pub service: Option<String>,
    #[serde(skip)]
    pub service_id: Option<String>,
    #[serde(skip)]
    pub check: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    pub problem: String,
    pub remedy: String,
}

/// An `error` makes `serf status` exit with 2, and a `warning` doesn't.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Severity {
    #[default]
    Error,
    #[serde(other)]
    Warning,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

impl Problem {
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    #[must_use]
    pub fn at(self, node: impl ToString, address: impl ToString) -> Self {
        Self { node: node.to_string(), address: address.to_string(), ..self }
    }

    pub(super) fn on(self, node: &Node) -> Self {
        self.at(&node.name, node.gossip_address())
    }

    pub(super) fn of_service(self, name: impl ToString) -> Self {
        Self { service: Some(name.to_string()), ..self }
    }
}

/// Defines the enum `Fault` from rows of `SEVERITY CODE "TITLE": Variant "PROBLEM", "REMEDY";`. Further variants of a code
/// follow without the part before the colon. A code that two subjects report has its title only once. The problem and the remedy
/// are format strings, in which "it" is the member. A field in a suggested command must come from [`crate::shell`].
macro_rules! faults {
    ($($(#[doc = $meaning:literal])+ $severity:ident $code:tt $($title:literal)?:
        $($name:ident $({ $($field:ident: $type:ty),* })? $problem:literal, $remedy:literal;)+
    )+) => {
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Fault { $($($name $({ $($field: $type),* })?,)+)+ }

        #[allow(dead_code, reason = "only some subjects are selected as a whole")]
        pub const CODES: &[&str] = &[$($code),+];
        #[allow(dead_code, reason = "the findings of probes have no titles")]
        pub(super) const TITLES: &[(&str, &str)] = &[$($(($code, $title),)?)+];
        #[cfg(test)]
        pub(super) const KINDS: &[(&str, super::problem::Severity, &str)] =
            &[$(($code, super::problem::Severity::$severity, concat!($($meaning),+))),+];

        impl Fault {
            pub fn problem(&self) -> Problem {
                let (code, severity, problem, remedy) = match self {
                    $($(Self::$name $({ $($field),* })? => {
                        ($code, super::problem::Severity::$severity, format!($problem), format!($remedy))
                    })+)+
                };
                Problem { code: code.to_owned(), severity, problem, remedy, ..Problem::default() }
            }
        }
    };
}
pub(super) use faults;
