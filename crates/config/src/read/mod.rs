//! Reads files, then variables, then flags. Later values override earlier ones.

mod directory;
mod environment;
mod file;
mod handlers;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::Value;

use self::directory::SkippedFiles;
use crate::collector::Collector;
use crate::diagnostic::Location;
use crate::normalize::normalize;
use crate::sources::Sources;
use crate::validate::ValueError;

/// Reads all sources. Each value that the result has is valid for the type of its key.
pub(crate) fn all(sources: &Sources) -> Collector {
    with_unsaved(sources, &BTreeMap::new())
}

/// Like [`all`]. `unsaved` has the contents of those of the files that don't exist yet.
pub(crate) fn with_unsaved(sources: &Sources, unsaved: &BTreeMap<PathBuf, String>) -> Collector {
    let mut collector = Collector::default();
    for warning in &sources.warnings {
        collector.warn("", warning);
    }

    let mut skipped = SkippedFiles::default();
    for path in &sources.files {
        if let Some(content) = unsaved.get(path) {
            file::decode(&mut collector, path, content.as_bytes());
        } else if path.is_dir() {
            directory::read(&mut collector, path, &mut skipped);
        } else {
            file::read(&mut collector, path);
        }
    }

    if !sources.ignores_environment() {
        for (name, value) in &sources.environment {
            environment::read(&mut collector, name, value);
        }
    }

    for (flag, key, value) in sources.flags.iter().filter(|flag| **flag != Sources::IGNORE_ENVIRONMENT) {
        if let Err(error) = insert_flag(&mut collector, flag, key, value) {
            collector.reject(key, format!("-{flag}: {error}"), "");
        }
    }

    skipped.warn(&mut collector, &sources.files);
    collector
}

fn insert_flag(
    collector: &mut Collector,
    flag: &'static str,
    key: &str,
    value: &Value,
) -> Result<(), ValueError> {
    let value = normalize(key, value.clone())?;
    collector.insert(key, &value, &[Location::Flag(flag)])
}
