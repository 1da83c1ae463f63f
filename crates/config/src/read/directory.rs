//! Configuration directories: the files to read, and the skipped ones that seem to have settings.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::Value;
use serfdom_support::files::{FileError, directory_of};
use serfdom_support::text::printable;

use super::file;
use crate::collector::Collector;
use crate::consul::unused::{Defined, small_text};
use crate::diagnostic::{Kind, Location};
use crate::keys;
use crate::normalize::texts;
use crate::setup_files::{INVITATION, stray_invitation};

/// Extensions that are made for settings.
const FORMATS: [&str; 8] = ["json", "jsonc", "json5", "jsn", "yaml", "yml", "toml", "hcl"];
/// Extensions for which the content decides. Those of scripts, templates and backups are in neither list.
const GENERAL: [&str; 9] = ["", "txt", "rtf", "js", "conf", "config", "cfg", "ini", "env"];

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
        if !is_json(&path) {
            skipped.paths.insert(path);
        } else if let Some(stray) = stray_invitation(&path) {
            let names = printable(&stray.invitation().names);
            let text = format!(
                "the file is skipped, because it invites '{names}', and this machine has {INVITATION}"
            );
            collector.report_source(
                Kind::Warning,
                &Location::File(path.into()),
                text,
                "move it out of this directory",
            );
        } else {
            file::read(collector, &path);
        }
    }
}

/// The files of a directory, sorted by the bytes of their names. Sub-directories are left out. Links to
/// directories are not, so reading them fails.
fn files_in(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut paths = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            paths.insert(entry.path());
        }
    }
    Ok(paths)
}

fn is_json(path: &Path) -> bool {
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

        let consul_dir = fs::canonicalize(collector.values().get::<String>("consul_config_dir")).ok();

        for path in self.paths {
            let is_in_consul_dir =
                consul_dir.is_some() && fs::canonicalize(directory_of(&path)).ok() == consul_dir;
            if is_in_consul_dir || used.contains(path.file_name().unwrap_or_default()) {
                continue;
            }

            if may_have_services(&path)
                && let Some(missing) = Defined::default().missing(&path)
            {
                let text = format!("{missing}: the file is skipped, because its name does not end in .json");
                let remedy = "if it is one of Consul's files, move it into 'consul_config_dir'";
                collector.report_source(Kind::Warning, &Location::File(path.into()), text, remedy);
            } else if has_settings(&path) {
                let text = "the file is skipped, because its name does not end in .json";
                let remedy = "if it has settings for the agent, save them as JSON under such a name";
                collector.report_source(Kind::Warning, &Location::File(path.into()), text, remedy);
            }
        }
    }
}

fn lowercase_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().to_lowercase()
}

fn extension_of(name: &str) -> &str {
    name.trim_end().rsplit_once('.').map_or("", |(_, extension)| extension)
}

/// The services in a backup are not missing.
fn may_have_services(path: &Path) -> bool {
    let name = lowercase_name(path);
    FORMATS.iter().chain(&GENERAL).any(|extension| *extension == extension_of(&name))
}

fn has_settings(path: &Path) -> bool {
    let name = lowercase_name(path);
    let extension = extension_of(&name);
    if FORMATS.contains(&extension) || name.ends_with(".json.txt") {
        return true;
    }

    GENERAL.contains(&extension)
        && small_text(path).is_some_and(|text| !text.starts_with("#!") && sets_a_key(&text))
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
