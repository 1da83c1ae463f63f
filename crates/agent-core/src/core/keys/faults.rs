//! The reasons for which a rotation stops, as texts for the operator.

use std::collections::BTreeMap;
use std::fmt::Display;

use serfdom::Name;
use serfdom_support::text::logged_name;

/// Maximum number of members that one text names. It counts the others.
pub(super) const NAMED_MAX: usize = 100;

/// The members with the same fault share one text.
#[derive(Debug, Default)]
pub(super) struct Faults {
    general: Vec<String>,
    by_reason: BTreeMap<String, Vec<String>>,
}

impl Faults {
    /// A fault that belongs to no member.
    pub(super) fn of(reason: impl Display) -> Self {
        Self { general: vec![reason.to_string()], ..Self::default() }
    }

    pub(super) fn add_general(&mut self, reason: impl Display) {
        self.general.push(reason.to_string());
    }

    pub(super) fn add(&mut self, member: &Name, reason: impl Display) {
        self.by_reason.entry(reason.to_string()).or_default().push(logged_name(member.as_bytes()));
    }

    /// Fails if there is a fault.
    pub(super) fn into_result(self) -> Result<(), Self> {
        if self.general.is_empty() && self.by_reason.is_empty() { Ok(()) } else { Err(self) }
    }

    pub(super) fn into_texts(self) -> Vec<String> {
        let mut texts = self.general;
        for (reason, mut names) in self.by_reason {
            names.sort_unstable();
            names.dedup();
            texts.push(format!("{}: {reason}", first_of(&names)));
        }
        texts
    }
}

/// Joins the first [`NAMED_MAX`] names with commas, and counts the others.
pub(super) fn first_of(names: &[String]) -> String {
    let (named, others) = names.split_at(names.len().min(NAMED_MAX));
    let named = named.join(", ");
    if others.is_empty() { named } else { format!("{named} and {} more", others.len()) }
}
