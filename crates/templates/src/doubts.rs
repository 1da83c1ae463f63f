//! Mistakes that don't stop a rendering, but usually make its result wrong, and the warning for each.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minijinja::Value;
use serfdom_support::text::{logged_name, nearest};

/// Most mistakes that one warning names.
const DOUBTS_MAX: usize = 5;

pub(crate) const INSTANCE_FIELDS: &str =
    "name id node addr port endpoint ip weight tags meta status available suspect raw_name raw_id raw_addr";
pub(crate) const MEMBER_FIELDS: &str =
    "name hostname addr endpoint tags status available unreachable unreachable_since unreachable_reason";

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
    /// An argument is of this kind, such as `a list`.
    Argument {
        name: String,
        kind: &'static str,
    },
    /// No service has this name, but one has `meant`, which is a part of it.
    ServiceName {
        name: String,
        meant: String,
    },
    LostLineBreak {
        line: usize,
    },
    LostIndentation {
        line: usize,
    },
    TextAsNumber {
        line: usize,
    },
}

/// The doubts of one rendering. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Doubts(Arc<Mutex<Vec<Doubt>>>);

impl Doubts {
    pub(crate) fn add(&self, doubt: Doubt) {
        let mut doubts = self.list();
        if doubts.len() < DOUBTS_MAX && !doubts.contains(&doubt) {
            doubts.push(doubt);
        }
    }

    /// Records the use of a missing field, whose value is undefined.
    pub(crate) fn missing(&self, doubt: fn(String) -> Doubt, field: &str) -> Option<Value> {
        self.add(doubt(field.to_owned()));
        None
    }

    pub(crate) fn retain(&self, is_kept: fn(&Doubt) -> bool) {
        self.list().retain(is_kept);
    }

    pub(crate) fn take(&self) -> Vec<Doubt> {
        mem::take(&mut self.list())
    }

    /// `source` is the text of the template.
    pub(crate) fn describe(&self, source: &str) -> Option<String> {
        let texts: Vec<_> = self.list().iter().map(|doubt| doubt.describe(source)).collect();
        (!texts.is_empty()).then(|| texts.join("; "))
    }

    fn list(&self) -> MutexGuard<'_, Vec<Doubt>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Doubt {
    fn describe(&self, source: &str) -> String {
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
                format!("no member has the tag '{}' ({hint})", shown(key))
            }
            Self::Argument { name, kind } => {
                format!("the argument '{}' is {kind}, so nothing matches it (pass one text)", shown(name))
            }
            Self::ServiceName { name, meant } => format!(
                "{} asks for the service '{}', which doesn't exist, but '{meant}' does (pass one name alone, and \
                 select with arguments, as in services(\"{meant}\", tag=\"TAG\", site=\"SITE\"))",
                place_of(name, source),
                shown(name)
            ),
            Self::LostLineBreak { line } => format!(
                "line {line} loses its line break, because it ends with a tag (end the tag with +%}} or +#}} to keep \
                 the break; if you mean to join the lines, write them as one)"
            ),
            Self::LostIndentation { line } => format!(
                "line {line} loses its indentation, because it begins with a tag (put the tag on a line of its own; if its \
                 block ends on the same line, begin it with {{%+ or {{#+ instead)"
            ),
            Self::TextAsNumber { line } => format!(
                "line {line} compares text with a number, which gives the same result for any text (tags, metadata \
                 and values are text, so convert them, as in s.meta.version | int >= 2, and write numbers without \
                 quotes)"
            ),
        }
    }
}

/// The line that has a text in quotes. A template may also compute the text.
fn place_of(text: &str, source: &str) -> String {
    let quoted = [format!("\"{text}\""), format!("'{text}'")];
    let index = source.lines().position(|line| quoted.iter().any(|it| line.contains(it)));
    index.map_or_else(|| "the template".to_owned(), |index| format!("line {}", index + 1))
}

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
