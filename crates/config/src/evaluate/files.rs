//! The files that keep the state of the node: tags, keyring, snapshot and data directory. This module writes none of them.

use std::fs::File;
use std::io;
use std::path::Path;

use serfdom::{Key, Tags};
use serfdom_support::files;
use serfdom_support::files::FileError;
use serfdom_support::platform::files::check_directory_access;
use serfdom_support::text::os_error;

use crate::collector::Collector;
use crate::diagnostic::{Kind, Location};
use crate::settings::Settings;
use crate::{keyring, tags};

/// The name of the snapshot in the data directory.
const SNAPSHOT_FILE: &str = "snapshot";

/// Replaces the tags with those in the tags file, if there is one.
pub(super) fn load_tags(collector: &mut Collector, settings: &Settings, tags: &mut Tags) {
    if settings.tags_file.is_empty() {
        return;
    }
    if !tags.is_empty() {
        let text = "Tags config not allowed while using tag files";
        let remedy = "the file stores the tags: remove all other tags, or do not set a tags file";
        return collector.report(Kind::Setup, "tags_file", text, remedy);
    }

    let path = Path::new(&settings.tags_file);
    let loaded = tags::load(path);
    if loaded.is_err()
        && is_in_data_dir(collector, path)
        && let Some(error) = tags::damage(path)
    {
        let effect = "the agent will keep the file aside, and start without its tags and its drain";
        return collector.report(Kind::Warning, "tags_file", format!("{}: {error}", path.display()), effect);
    }

    let content = "an object of strings, such as {\"role\": \"web\"}";
    let remedy = format!("{} must be a readable file with {content}", path.display());
    let Some(file) = collector.ok_or_report(Kind::Setup, "tags_file", loaded, &remedy) else {
        return;
    };
    *tags = file.tags;

    for text in file.warnings {
        collector.warn("tags_file", text);
    }
    if !is_in_data_dir(collector, path)
        && let Err(error) = validate_directory(path)
    {
        collector.warn("tags_file", format!("the file cannot be created: {}", os_error(&error)));
    }
}

/// The bytes of `encrypt_key`. `None` if it is not set, or is not base64.
pub(super) fn configured_key(collector: &mut Collector, settings: &Settings) -> Option<Vec<u8>> {
    match keyring::decode_base64(&settings.encrypt_key) {
        Ok(bytes) if bytes.is_empty() => None,
        Ok(bytes) => Some(bytes),
        Err(error) => {
            let mistake = keyring::mistake_in_key(&settings.encrypt_key);
            let remedy = match collector.values().location("encrypt_key") {
                // Scripts compare the last line.
                Some(Location::Flag("encrypt")) => None,
                Some(Location::Flag("encrypt-file")) => {
                    mistake.or(Some("the file must have a whole key from `serf keygen`"))
                }
                _ => mistake,
            };
            let text = format!("Invalid encryption key: {error}");
            collector.reject("encrypt_key", text, remedy.unwrap_or_default());
            None
        }
    }
}

/// The keys for gossip: those in the keyring file, or the configured one.
pub(super) fn keys(collector: &mut Collector, settings: &Settings, configured: Option<Vec<u8>>) -> Vec<Key> {
    if !settings.keyring_file.is_empty() {
        if !settings.encrypt_key.is_empty() && !settings.keyring_create {
            let text = "Encryption key not allowed while using a keyring";
            let remedy = "the file stores the keys: remove the encryption key, or do not set a keyring file";
            collector.report(Kind::Setup, "keyring_file", text, remedy);
            return Vec::new();
        }

        let path = Path::new(&settings.keyring_file);
        let will_be_created = configured.is_some() && keyring::is_missing(path);
        if !will_be_created {
            let loaded = keyring::load_keyring(path);
            let content = "a JSON list of keys from `serf keygen`";
            let remedy = format!("{} must be a readable file with {content}", path.display());
            let keys =
                collector.ok_or_report(Kind::Setup, "keyring_file", loaded, &remedy).unwrap_or_default();
            if let Some(configured) = configured {
                note_unused_key(collector, path, &keys, &configured);
            }
            return keys;
        }

        if !is_in_data_dir(collector, path)
            && let Err(error) = validate_directory(path).map_err(FileError::of("open", path))
        {
            let text = format!("Failed to write keyring file: {error}");
            collector.report(Kind::Setup, "keyring_file", text, "create its directory, or set another file");
        }
    }

    let Some(bytes) = configured else { return Vec::new() };
    match Key::new(&bytes) {
        Ok(key) => vec![key],
        Err(error) => {
            collector.report(Kind::Start, "encrypt_key", format!("Failed to create memberlist: {error}"), "");
            Vec::new()
        }
    }
}

/// Only a note, because this is also the state after each rotation.
fn note_unused_key(collector: &mut Collector, keyring: &Path, stored: &[Key], configured: &[u8]) {
    if stored.is_empty() || stored.iter().any(|key| key.as_bytes() == configured) {
        return;
    }

    let text = format!("The configured key is not in use, because {} overrides it", keyring.display());
    let remedy =
        "that is right after a rotation; to correct a wrong first key, delete that file and start again";
    collector.report(Kind::Note, "encrypt_key", text, remedy);
}

/// Puts the snapshot into the data directory, unless it has a path of its own.
pub(super) fn set_default_snapshot(node: &mut serfdom::Config) {
    if node.snapshot_path.is_none() {
        node.snapshot_path = node.data_dir.as_ref().map(|directory| directory.join(SNAPSHOT_FILE));
    }
}

/// Checks that the agent can write to the data directory, or create it with its parents. A directory that exists
/// may be on a disk that has failed, so it only causes a warning.
pub(super) fn validate_data_dir(collector: &mut Collector) {
    let data_dir: String = collector.values().get("data_dir");
    if data_dir.is_empty() {
        return;
    }

    let path = Path::new(&data_dir);
    let existing = path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or_else(|| Path::new("."));
    let access = if existing.is_dir() {
        check_directory_access(existing)
    } else {
        Err(io::ErrorKind::NotADirectory.into())
    };

    if let Err(error) = access {
        let text = format!("cannot use {} for the node's data: {}", path.display(), os_error(&error));
        if path.is_dir() {
            let effect = "the agent will start, but reject writes of values and registrations until it can write there";
            collector.report(Kind::Warning, "data_dir", text, effect);
        } else {
            let remedy = "set a directory that the agent's user can write to, or create";
            collector.report(Kind::Start, "data_dir", text, remedy);
        }
    }
}

pub(super) fn write_disks(collector: &mut Collector) -> usize {
    let disks: i64 = collector.values().get("write_disks");
    if !(0..=2).contains(&disks) {
        let remedy = "set 2, 1 or 0; for more copies of a write, pass -copies to `serf kv`";
        collector.reject("write_disks", format!("Invalid number of disks {disks}"), remedy);
    }
    disks.try_into().unwrap_or_default()
}

pub(super) fn validate_snapshot(collector: &mut Collector, node: &serfdom::Config) {
    let Some(path) = &node.snapshot_path else { return };
    let is_in_data_dir = is_in_data_dir(collector, path);
    if is_in_data_dir && !path.exists() {
        return;
    }

    if let Err(error) = validate_file(path).map_err(FileError::of("open", path)) {
        let text = format!("Failed to setup snapshot: failed to open snapshot: {error}");
        if is_in_data_dir && collector.values().location("snapshot_path").is_none() {
            let effect =
                "the agent will start, but store no members; its user must own the files in the directory";
            collector.report(Kind::Warning, "data_dir", text, effect);
        } else {
            collector.report(Kind::Start, "snapshot_path", text, "create its directory, or set another file");
        }
    }
}

/// Whether a file is in the data directory, which the agent creates and [`validate_data_dir`] examines.
fn is_in_data_dir(collector: &Collector, file: &Path) -> bool {
    let data_dir: String = collector.values().get("data_dir");
    !data_dir.is_empty() && files::directory_of(file) == Path::new(&data_dir)
}

/// Checks that the agent can read and write this file, or create it.
fn validate_file(path: &Path) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if found.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        Ok(found) if !found.is_file() => Err(io::Error::other("not a regular file")),
        Ok(_) => File::options().read(true).append(true).open(path).map(drop),
        Err(_) => validate_directory(path),
    }
}

/// Checks that the agent can create a file at this path, unless it exists.
pub(super) fn validate_directory(path: &Path) -> io::Result<()> {
    if path.exists() { Ok(()) } else { check_directory_access(files::directory_of(path)) }
}
