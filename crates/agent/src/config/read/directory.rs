//! Configuration directories: the files to read, and the skipped ones that seem to have settings.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::Value;

use super::file;
use crate::config::collector::Collector;
use crate::config::diagnostic::{Kind, Location};
use crate::config::keys;
use crate::config::normalize::texts;
use crate::support::files::{self, FileError};

/// Extensions that are made for settings.
const FORMATS: [&str; 8] = ["json", "jsonc", "json5", "jsn", "yaml", "yml", "toml", "hcl"];
/// Extensions for which the content decides. Those of scripts, templates and backups are in neither list.
const GENERAL: [&str; 9] = ["", "txt", "rtf", "js", "conf", "config", "cfg", "ini", "env"];
/// Maximum size of a skipped file that is searched for settings, in bytes. Larger ones are logs or data.
const SEARCHED_MAX: u64 = 1 << 20;

/// Reads the files of a directory that end in `.json`, and adds the others to `skipped`.
pub(super) fn read(collector: &mut Collector, directory: &Path, skipped: &mut SkippedFiles) {
    let location = Location::File(directory.into());
    let paths = match files_in(directory) {
        Ok(paths) => paths,
        Err(error) => {
            let error = FileError::of("readdir", directory)(error);
            return collector.report_source(Kind::Read, &location, error, "");
        }
    };

    if !paths.iter().any(|path| is_json(path)) {
        collector.report_source(Kind::Warning, &location, "no file in this directory ends in .json", "");
    }

    for path in paths {
        if is_json(&path) {
            file::read(collector, &path);
        } else {
            skipped.paths.insert(path);
        }
    }
}

/// The files of a directory, sorted by the bytes of their names. Sub-directories are left out. Links to
/// directories are not, so reading them fails.
pub(in crate::config) fn files_in(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut paths = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            paths.insert(entry.path());
        }
    }
    Ok(paths)
}

pub(in crate::config) fn is_json(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b".json")
}

/// The files in configuration directories that do not end in `.json`.
#[derive(Default)]
pub(super) struct SkippedFiles {
    paths: BTreeSet<PathBuf>,
}

impl SkippedFiles {
    /// Warns of those that seem to have settings. A file that is `given` or that a setting names has its use.
    pub(super) fn warn(self, collector: &mut Collector, given: &[PathBuf]) {
        let values = Value::Object(collector.values().with_defaults());
        let named = texts(&values).into_iter().map(Path::new);
        let given = given.iter().map(PathBuf::as_path);
        let used: BTreeSet<_> = named.chain(given).filter_map(Path::file_name).collect();

        for path in self.paths {
            if !used.contains(path.file_name().unwrap_or_default()) && has_settings(&path) {
                let text = "the file is skipped, because its name does not end in .json";
                let remedy = "if it has settings for the agent, save them as JSON under such a name";
                collector.report_source(Kind::Warning, &Location::File(path.into()), text, remedy);
            }
        }
    }
}

fn has_settings(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let extension = name.trim_end().rsplit_once('.').map_or("", |(_, extension)| extension);
    if FORMATS.contains(&extension) || name.ends_with(".json.txt") {
        return true;
    }

    // A pipe would block the agent.
    let is_small = path.metadata().is_ok_and(|file| file.is_file() && file.len() <= SEARCHED_MAX);
    if !is_small || !GENERAL.contains(&extension) {
        return false;
    }
    files::read_text(path).is_ok_and(|file| !file.text.starts_with("#!") && sets_a_key(&file.text))
}

/// Whether a text has a key of the agent before a colon or an equals sign.
fn sets_a_key(text: &str) -> bool {
    text.split_inclusive([':', '=']).filter_map(|part| part.strip_suffix([':', '='])).any(|before| {
        let before = before.trim_end_matches([' ', '"', '\'']);
        let word = before.rsplit(['\n', ' ', '\t', '{', '"', '\'']).next().unwrap_or_default();
        let word = word.strip_prefix("SERF_").unwrap_or(word);
        keys::all().chain(["gossip"]).any(|key| key.eq_ignore_ascii_case(word))
    })
}
