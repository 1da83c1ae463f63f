//! Finds the settings in a file or a variable, for the library and for the agent.
//!
//! It only says what each part is. The two decide for themselves what is an error, because the library must tolerate the
//! agent's keys, and the agent's messages are those of HashiCorp's.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::Path;

use serde_json::Deserializer;

use super::removed;
use super::row::Row;
use super::table::{self, Variable};
use crate::text::members::{self, Member};

/// One key of a file, with its value.
#[derive(Debug)]
#[non_exhaustive]
pub struct Entry<'a> {
    /// As written, without its parent. It is empty if it has an invalid escape.
    pub key: String,
    /// Where the key and the value are.
    pub member: Member<'a>,
    /// What the key stands for.
    pub meaning: Meaning<'a>,
    /// Whether the object has exactly this key again later.
    pub is_repeated: bool,
    /// The last key of the object that differs from this one at most in its case.
    pub last_spelling: String,
}

/// What a key stands for. Keys match in any case.
#[derive(Debug)]
#[non_exhaustive]
pub enum Meaning<'a> {
    /// A setting.
    Row(&'static Row),
    /// The parent of further keys, such as `gossip`. The error means that its value is no object.
    Object(&'static str, Result<Vec<Entry<'a>>, serde_json::Error>),
    /// It no longer has an effect. The text is the warning.
    Removed(String),
    /// No setting has this key.
    Unknown,
}

/// Returns the entries of a text without comments, and an error for any further text after its object.
///
/// # Errors
/// The text does not begin with an object or `null`.
pub fn file(text: &str) -> Result<(Vec<Entry<'_>>, Option<serde_json::Error>), serde_json::Error> {
    let mut input = Deserializer::from_str(text);
    let entries = entries("", members::read(&mut input)?);
    Ok((entries, input.end().err()))
}

fn entries<'a>(parent: &str, members: Vec<Member<'a>>) -> Vec<Entry<'a>> {
    let (mut later_keys, mut last_spellings) = (BTreeSet::new(), BTreeMap::new());
    let mut entries = Vec::new();
    for member in members.into_iter().rev() {
        let key: String = serde_json::from_str(member.key.get()).unwrap_or_default();
        entries.push(Entry {
            meaning: meaning(parent, &key, member),
            is_repeated: !later_keys.insert(key.clone()),
            last_spelling: last_spellings
                .entry(key.to_ascii_lowercase())
                .or_insert_with(|| key.clone())
                .clone(),
            key,
            member,
        });
    }
    entries.reverse();
    entries
}

fn meaning<'a>(parent: &str, key: &str, member: Member<'a>) -> Meaning<'a> {
    let full_key = format!("{parent}{key}");
    if let Some(warning) = removed::warning(&full_key) {
        return Meaning::Removed(warning);
    }
    if let Some(name) = table::objects().into_iter().find(|name| name.eq_ignore_ascii_case(&full_key)) {
        return Meaning::Object(
            name,
            members::read(member.value).map(|inner| entries(&format!("{name}."), inner)),
        );
    }
    table::find(&full_key).filter(|_| !key.contains('.')).map_or(Meaning::Unknown, Meaning::Row)
}

/// What the variable of a setting has.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Content<'a> {
    /// Nothing but spaces and quotes.
    Blank,
    /// The argument for [`Row::parse_variable`].
    Text(&'a str),
    /// The file that has the secret.
    Path(&'a Path),
    /// A text that is probably not meant for this program. The field is the reason.
    Foreign(&'static str),
    /// Bytes that are no text.
    NotUtf8,
}

/// Reads the value of a variable.
pub fn variable(Variable { row, names_file }: Variable, value: &OsStr) -> Content<'_> {
    match value.to_str().map(|written| row.variable_text(written)) {
        text if names_file => Content::Path(text.map_or_else(|| value.as_ref(), Path::new)),
        None => Content::NotUtf8,
        Some("") => Content::Blank,
        Some(text) => row.reason_to_ignore(text).map_or(Content::Text(text), Content::Foreign),
    }
}
