//! The mistakes that the engine would let pass, how serious each is, and how to mend it.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minijinja::Value;
use serfdom_support::text::{logged_name, nearest};

use crate::query::AskError;
use crate::source::Source;

/// Most doubts that a rendering collects, and that one message names.
const DOUBTS_MAX: usize = 5;

pub(crate) const INSTANCE_FIELDS: &str = "name id node addr port endpoint ip weight tags meta version status available \
    suspect raw_name raw_id raw_addr";
pub(crate) const MEMBER_FIELDS: &str =
    "name hostname addr endpoint tags status available unreachable unreachable_since unreachable_reason";

/// What follows the name of a service in DNS.
pub(crate) const DNS_INFIX: &str = ".service.";

/// How to say that a tag or a service is meant as it is written.
const GUARD_ADVICE: &str = "if the name is right, add `| default([])` directly after the call";

/// Each variant has the name that the template has used.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    InstanceField(String),
    MemberField(String),
    /// The tags of an instance are read like those of a member.
    KeyInTagList(String),
    /// No member has this tag. `meant` is a similar one.
    MemberTag {
        key: String,
        meant: Option<String>,
    },
    /// A keyword of `services` is no tag of any member.
    Keyword(String),
    /// An argument is of this kind, such as `a list`.
    Argument {
        name: String,
        kind: &'static str,
    },
    NoneAsArgument(String),
    /// The name of a service has [`DNS_INFIX`].
    DnsName(String),
    /// No service has this name, but one has `meant`, which is a part of it.
    ServiceName {
        name: String,
        meant: String,
    },
    TextAsNumber,
    LostLineBreak,
    LostIndentation,
}

/// What a doubt stops. Once a template has rendered, each is only a warning, because a change in the cluster must not
/// freeze a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Severity {
    /// It stops any rendering.
    Mistake,
    /// The name may be right, so it only stops the replacement of a file.
    NearMiss,
    /// It follows from Jinja's rules, and stops nothing.
    Layout,
}

/// A doubt, with its line in the template if that is known.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) line: Option<usize>,
    pub(crate) doubt: Doubt,
}

/// A template's statement that something may be missing, such as a `default`. It holds for the whole template.
#[derive(Debug)]
pub(crate) struct Guard {
    pub(crate) subject: Subject,
    /// `None` if the template computes the name, so that it could be any.
    pub(crate) name: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Field,
    Tag,
    Service,
}

/// The doubts of one rendering. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Doubts {
    guards: Arc<[Guard]>,
    list: Arc<Mutex<Vec<Doubt>>>,
}

impl Doubts {
    pub(crate) fn new(guards: Vec<Guard>) -> Self {
        Self { guards: guards.into(), list: Arc::default() }
    }

    pub(crate) fn add(&self, doubt: Doubt) {
        let is_guarded = self.guards.iter().any(|guard| guard.covers(&doubt));
        let mut doubts = self.list();
        if !is_guarded && doubts.len() < DOUBTS_MAX && !doubts.contains(&doubt) {
            doubts.push(doubt);
        }
    }

    /// Records the use of a missing field, whose value is undefined.
    pub(crate) fn missing(&self, doubt: fn(String) -> Doubt, field: &str) -> Option<Value> {
        self.add(doubt(field.to_owned()));
        None
    }

    pub(crate) fn take(&self) -> Vec<Finding> {
        let doubts = mem::take(&mut *self.list());
        doubts.into_iter().map(|doubt| Finding { line: None, doubt }).collect()
    }

    fn list(&self) -> MutexGuard<'_, Vec<Doubt>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Guard {
    pub(crate) fn covers(&self, doubt: &Doubt) -> bool {
        let (subject, name) = match doubt {
            Doubt::InstanceField(name) | Doubt::MemberField(name) | Doubt::KeyInTagList(name) => {
                (Subject::Field, name)
            }
            Doubt::MemberTag { key, .. } | Doubt::Keyword(key) => (Subject::Tag, key),
            Doubt::DnsName(name) | Doubt::ServiceName { name, .. } => (Subject::Service, name),
            _ => return false,
        };
        self.subject == subject && self.name.as_ref().is_none_or(|guarded| guarded == name)
    }
}

/// Describes findings in one line, each after the file and its line. `None` if there are none.
pub(crate) fn summarize<'a>(source: &Source, findings: impl Iterator<Item = &'a Finding>) -> Option<String> {
    let mut texts = Vec::new();
    for Finding { line, doubt } in findings.take(DOUBTS_MAX) {
        let place = line.map_or_else(|| source.path.clone(), |line| source.place(line));
        texts.push(format!("{place}: {}", doubt.describe()));
    }
    (!texts.is_empty()).then(|| texts.join("; "))
}

impl Doubt {
    pub(crate) fn severity(&self) -> Severity {
        match self {
            Self::InstanceField(_)
            | Self::MemberField(_)
            | Self::KeyInTagList(_)
            | Self::Keyword(_)
            | Self::Argument { .. }
            | Self::DnsName(_)
            | Self::TextAsNumber => Severity::Mistake,
            Self::MemberTag { .. } | Self::NoneAsArgument(_) | Self::ServiceName { .. } => Severity::NearMiss,
            Self::LostLineBreak | Self::LostIndentation => Severity::Layout,
        }
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            Self::InstanceField(name) => missing_field("instances", name, INSTANCE_FIELDS),
            Self::MemberField(name) => missing_field("members", name, MEMBER_FIELDS),
            Self::KeyInTagList(key) => format!(
                "the tags of an instance are a list without the key '{}' (write \"TAG\" in s.tags, or use s.meta or \
                 s.node.tags)",
                shown(key)
            ),
            Self::MemberTag { key, meant } => {
                let hint = meant.as_ref().map_or_else(
                    || "the arguments select by tag, as in role=\"web\"".to_owned(),
                    |meant| format!("did you mean '{}'?", shown(meant)),
                );
                format!("no member has the tag '{}' ({hint}); {GUARD_ADVICE}", shown(key))
            }
            Self::Keyword(key) => format!("{}; {GUARD_ADVICE}", AskError::UnknownTag(shown(key))),
            Self::Argument { name, kind } => {
                format!("the argument '{}' is {kind}, so nothing matches it (pass one text)", shown(name))
            }
            Self::NoneAsArgument(name) => format!(
                "the argument '{}' is none, so nothing matches it (pass one text, or only make the call if there is one)",
                shown(name)
            ),
            Self::DnsName(name) => format!(
                "'{}' is a name for DNS (pass the name of the service alone, as in services(\"web\", tag=\"TAG\")); \
                 {GUARD_ADVICE}",
                shown(name)
            ),
            Self::ServiceName { name, meant } => format!(
                "the service '{}' doesn't exist, but '{meant}' does (pass one name alone, and select with arguments, as \
                 in services(\"{meant}\", tag=\"TAG\", site=\"SITE\")); {GUARD_ADVICE}",
                shown(name)
            ),
            Self::TextAsNumber => TEXT_AS_NUMBER.to_owned(),
            Self::LostLineBreak => LOST_LINE_BREAK.to_owned(),
            Self::LostIndentation => LOST_INDENTATION.to_owned(),
        }
    }
}

const TEXT_AS_NUMBER: &str = "the line compares text with a number, which gives the same result for any text (tags, \
    metadata and values are text, so convert them, as in s.meta.version | int >= 2, and write numbers without quotes)";
const LOST_LINE_BREAK: &str = "the line loses its line break, because it ends with a tag (end the tag with +%} or +#} to \
    keep the break; if you mean to join the lines, write them as one)";
const LOST_INDENTATION: &str = "the line loses its indentation, because it begins with a tag (put the tag on a line of its \
    own; if its block ends on the same line, begin it with {%+ or {#+ instead)";

fn missing_field(owners: &str, name: &str, fields: &str) -> String {
    // The second rule finds `addr` for `Address`, and `port` for `ServicePort`.
    let lower = name.to_lowercase();
    let is_part = |field: &&str| field.len() > 2 && lower.contains(field);
    let hint = match nearest(name, fields.split(' ')).or_else(|| fields.split(' ').find(is_part)) {
        Some(similar) => format!("did you mean '{similar}'?"),
        None => format!("they have {}", fields.replace(' ', ", ")),
    };
    format!("{owners} have no field '{}' ({hint})", shown(name))
}

fn shown(name: &str) -> String {
    logged_name(name.as_bytes())
}
