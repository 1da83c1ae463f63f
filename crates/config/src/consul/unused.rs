//! Files that the agent does not read, and the services and checks that are missing for that reason.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use serfdom_support::files;
use serfdom_support::text::logged_name;

use super::document::Document;
use super::json;

/// Maximum size of a file that is searched, in bytes. Larger ones are logs or data.
const SEARCHED_MAX: u64 = 1 << 20;
/// Maximum number of entries that are searched below one subdirectory. It also ends a cycle of links.
const ENTRIES_MAX: usize = 1000;
/// Parts of the names of files that are made for settings.
const FORMATS: [&str; 5] = [".json", ".hcl", ".yaml", ".yml", ".toml"];

/// The IDs that the files in use define. A backup of such a file lacks nothing.
#[derive(Default)]
pub(crate) struct Defined {
    pub(super) services: BTreeSet<String>,
    pub(super) checks: BTreeSet<String>,
}

impl Defined {
    /// A clause that names the other services and checks in a file. `None` if it has none, or cannot be read.
    pub(crate) fn missing(&self, path: &Path) -> Option<String> {
        self.missing_in(&Document::parse(path, &small_text(path)?).ok()?)
    }

    /// Like [`Self::missing`]. A file that cannot be read counts if its name and its words suggest services.
    pub(super) fn possibly_missing(&self, path: &Path) -> Option<String> {
        let text = small_text(path);
        if let Some(Ok(document)) = text.as_ref().map(|text| Document::parse(path, text)) {
            return self.missing_in(&document);
        }

        let name = path.file_name()?.to_string_lossy().to_lowercase();
        let has_format = FORMATS.iter().any(|format| name.contains(format));
        let has_words = text
            .map(|text| text.to_lowercase())
            .is_none_or(|text| text.contains("service") || text.contains("check"));
        (has_format && has_words).then(|| "all services and checks in it are missing".to_owned())
    }

    fn missing_in(&self, document: &Document) -> Option<String> {
        let mut names = Vec::new();
        for (kind, written, defined) in
            [("service", &document.services, &self.services), ("check", &document.checks, &self.checks)]
        {
            let ids =
                written.iter().filter_map(|(_, value)| json::id_of(value)).filter(|id| !defined.contains(id));
            names.extend(ids.map(|id| format!("the {kind} '{}'", logged_name(id.as_bytes()))));
        }

        match names.as_slice() {
            [] => None,
            [name] => Some(format!("{name} is missing")),
            [others @ .., last] => Some(format!("{} and {last} are missing", others.join(", "))),
        }
    }
}

/// The files below a directory, sorted. Hidden directories, such as `.git`, are left out.
pub(super) fn files_below(directory: &Path) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    let mut pending = VecDeque::from([directory.to_owned()]);
    let mut room = ENTRIES_MAX;

    while let Some(path) = pending.pop_front() {
        if !path.is_dir() {
            files.insert(path);
        } else if !path.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b".") {
            for entry in fs::read_dir(path).into_iter().flatten().take(room).flatten() {
                pending.push_back(entry.path());
                room -= 1;
            }
        }
    }
    files
}

/// The text of a file that is worth a search.
pub(crate) fn small_text(path: &Path) -> Option<String> {
    // A pipe would block the agent.
    if !path.metadata().is_ok_and(|file| file.is_file() && file.len() <= SEARCHED_MAX) {
        return None;
    }
    files::read_text(path).ok().map(|file| file.text)
}
