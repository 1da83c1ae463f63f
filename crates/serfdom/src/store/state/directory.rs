//! The data directory: its creation, its owner, and the files in it.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::mem;
#[cfg(unix)]
use std::os::unix::fs::DirBuilderExt;
use std::path::{self, Path, PathBuf};
use std::time::Duration;

use serfdom_proto::serf::state::Stored;
use serfdom_proto::swim::Name;
use serfdom_proto::wire::encrypt::Key;

use crate::error_text::with_causes;
use crate::store::disk::{FileSystem, open_read_only, remedy};
use crate::store::failure::LastFailure;
use crate::store::files;
use crate::store::files::sync::{directory_of, sync_directory};
use crate::store::state::contents::Contents;
use crate::store::state::dropped::DroppedFile;
use crate::store::state::error::DataDirError;
use crate::store::state::file::{OnDamage, StateFile};
use crate::store::state::format::{End, ReadError, Tail};
use crate::store::state::lock::{Lock, open_private};
use crate::store::state::logging::describe;
#[cfg(feature = "services")]
use crate::store::state::owner::LastOwner;
use crate::store::state::owner::{Claimant, OWNER_FILE, Owner, birth_of_lock};

const STATE_FILE: &str = "state.log";
/// The label of the snapshot that a copied directory has brought along.
const COPIED: &str = "copied";
/// A node that has run this long has had the time to join, and to remove its former name.
const RENAMING_TIME: Duration = Duration::from_secs(120);
const UNREAD: &str = "the node could not read the file at its start, so restart the node when it is readable";

/// How a node opens its data directory.
#[derive(Default)]
pub(crate) struct Options {
    /// With [`OnDamage::KeepAside`], a directory that cannot be written is no error either.
    pub(crate) on_damage: OnDamage,
    pub(crate) claimant: Claimant,
    pub(crate) snapshot_path: Option<PathBuf>,
}

/// A data directory that no other node can open until this is dropped.
pub(crate) struct DataDir {
    /// Absolute.
    path: PathBuf,
    options: Options,
    /// `None` until the disk allows opening it.
    state: Option<StateFile<FileSystem>>,
    /// What the node has started with, while there is no `state`.
    readable: Contents,
    /// Whether the start could not read the state file. It may be intact, so this run never changes it.
    is_unread: bool,
    /// Whether the start lacks records of the state file.
    is_damaged: bool,
    /// Whether the stored member state is that of the original of a copy, until it is dropped from `state`.
    has_foreign_member_state: bool,
    dropped: DroppedFile,
    /// The name that the node has to remove from its cluster.
    former_name: Option<Name>,
    owner: Owner,
    /// The content of the owner file.
    saved_owner: Option<Owner>,
    has_owner_failed: bool,
    failure: LastFailure,
    lock: Option<Lock>,
}

impl DataDir {
    /// Creates what is missing, locks the directory, and reads its files.
    pub(super) fn open(path: &Path, options: Options) -> Result<Self, DataDirError> {
        let mut directory = Self {
            path: path::absolute(path).map_err(DataDirError::at(path))?,
            options,
            state: None,
            readable: Contents::default(),
            is_unread: false,
            is_damaged: false,
            has_foreign_member_state: false,
            dropped: DroppedFile::default(),
            former_name: None,
            owner: Owner::default(),
            saved_owner: None,
            has_owner_failed: false,
            failure: LastFailure::default(),
            lock: None,
        };

        match directory.ensure_lock().and_then(|()| directory.open_state()) {
            Ok(state) => {
                directory.is_damaged = state.has_lost_records();
                directory.state = Some(state);
            }
            Err(error) => directory.survive(error)?,
        }
        directory.compare_owner()?;
        Ok(directory)
    }

    /// Continues with what can be read, if the options allow that.
    fn survive(&mut self, failure: DataDirError) -> Result<(), DataDirError> {
        let remedy = match &failure {
            DataDirError::Io { error, .. } if self.options.on_damage == OnDamage::KeepAside => remedy(error),
            _ => return Err(failure),
        };

        match open_read_only(&self.state_path()) {
            Ok(file) => {
                let (contents, end) = Contents::read(file);
                self.is_unread = matches!(end, Err(ReadError::Io(_)));
                self.is_damaged = !matches!(end, Ok(End { tail: Tail::Empty | Tail::Cut, .. }));
                match end.map_err(|error| DataDirError::of_file(self.state_path(), error)) {
                    Err(newer @ DataDirError::NewerFormat { .. }) => return Err(newer),
                    Err(damage) => log::error!(target: "serf", "{}", with_causes(&damage)),
                    Ok(_) => {}
                }
                self.readable = contents;
            }
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(_) => (self.is_unread, self.is_damaged) = (true, true),
        }

        let restart = if self.is_unread { ", and restart the node" } else { "" };
        let failure = format!("{}; {remedy}{restart}", with_causes(&failure));
        log::error!(target: "serf", "{failure}. Until then, the node runs with what it has read, and rejects writes of state");
        self.failure.set(Some(failure));
        Ok(())
    }

    /// Creates and locks the directory, also after another program has deleted it.
    fn ensure_lock(&mut self) -> Result<(), DataDirError> {
        if self.is_locked() {
            return Ok(());
        }

        self.lock = None;
        create(&self.path).map_err(DataDirError::at(&self.path))?;
        self.lock = Some(Lock::acquire(&self.path)?);

        self.owner.identity = self.options.claimant.identity(&self.path);
        self.owner.birth = birth_of_lock(&self.path);
        self.saved_owner = None;
        Ok(())
    }

    fn open_state(&self) -> Result<StateFile<FileSystem>, DataDirError> {
        let path = self.state_path();
        if !path.exists() {
            open_private(&path).map_err(DataDirError::at(&path))?;
        }
        StateFile::open(FileSystem, &path, self.options.on_damage)
            .map_err(|error| DataDirError::of_file(path, error))
    }

    /// Compares the node with the last owner of the directory.
    fn compare_owner(&mut self) -> Result<(), DataDirError> {
        self.owner = Owner::of_directory(&self.options.claimant, &self.path);
        #[cfg(not(target_os = "unknown"))]
        {
            self.owner.installation = getrandom::u64().ok();
        }
        self.saved_owner = Owner::read(&self.path);
        let Some(last) = self.saved_owner.clone() else {
            let path = self.path.join(OWNER_FILE);
            if path.exists() {
                let effect =
                    "so the node cannot tell whether the directory was copied or its name has changed";
                log::warn!(target: "serf", "{} is damaged, unreadable or newer, {effect}", path.display());
            }
            return Ok(());
        };

        if self.owner.name == last.name && (self.options.claimant.has_running_original || last.is_duplicate) {
            // Without this note, a service manager would start the copy again until the original reboots.
            self.owner = last;
            self.owner.is_duplicate = true;
            self.save_owner();
            return Err(DataDirError::Duplicate { path: self.path.clone() });
        }

        self.owner.has_moved = last.has_moved || self.owner.is_in_other_cluster(&last);

        let is_copy = self.options.claimant.has_running_original || self.owner.is_copy_of(&last);
        if self.owner.name == last.name {
            self.owner.installation = last.installation.or(self.owner.installation);
            self.former_name = last.former_name;
        } else if !is_copy && !last.has_foreign_snapshot {
            self.owner.former_name = Some(last.name.clone());
            self.former_name = Some(last.name);
        }

        if (is_copy || last.has_foreign_snapshot) && !self.options.claimant.has_join_addresses {
            self.has_foreign_member_state = is_copy;
            self.stay_apart(is_copy);
        }
        Ok(())
    }

    /// Keeps a copied directory from joining the cluster of the original.
    fn stay_apart(&mut self, is_first_start: bool) {
        let is_cleared = self.options.snapshot_path.as_deref().is_some_and(|path| self.clear_snapshot(path));
        self.owner.has_foreign_snapshot = !is_cleared;
        if !is_first_start && self.options.snapshot_path.is_none() {
            return;
        }

        let result =
            "this node will not contact the members listed there. To join them, give it a join address";
        log::warn!(target: "serf", "{} is a copy of the data directory of another node; {result}", self.path.display());
    }

    /// Sets the snapshot of the original aside. Returns whether the path is now free for this node.
    fn clear_snapshot(&self, path: &Path) -> bool {
        let Ok(path) = files::follow_links(path) else { return false };
        let (Ok(parent), Ok(directory)) = (directory_of(&path).canonicalize(), self.path.canonicalize())
        else {
            return false;
        };
        // The original may still use a file elsewhere.
        if !parent.starts_with(directory) {
            return false;
        }

        // A rewrite would take the place of a missing snapshot.
        let paths = [path.with_added_extension("compact"), path];
        paths.iter().all(|path| !path.exists() || files::set_aside(path, COPIED).is_ok())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn state_path(&self) -> PathBuf {
        self.path.join(STATE_FILE)
    }

    pub(crate) fn failure(&self) -> LastFailure {
        self.failure.clone()
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.lock.as_ref().is_some_and(|lock| !lock.is_lost())
    }

    /// Whether the node must neither read nor write its snapshot file.
    pub(crate) fn has_foreign_snapshot(&self) -> bool {
        self.owner.has_foreign_snapshot
    }

    /// What the node starts with.
    pub(super) fn to_stored(&self) -> Stored {
        let mut stored = match &self.state {
            Some(state) => state.to_stored(),
            None => self.readable.to_stored(),
        };

        if self.has_foreign_member_state {
            stored.member_state = None;
        }
        stored.former_name = self.former_name.clone();
        stored.installation = self.owner.alias();
        stored.has_moved = self.owner.has_moved;
        stored.is_damaged = self.is_damaged;
        stored
    }

    /// Makes the node the owner of the directory. Call it when its start can no longer fail.
    pub(super) fn claim(&mut self) -> io::Result<()> {
        self.writable_state()?.repair()?;
        self.save_owner();
        Ok(())
    }

    /// The state file, which is opened now if that has failed so far.
    fn writable_state(&mut self) -> io::Result<&mut StateFile<FileSystem>> {
        let locked = self.ensure_lock();
        if self.is_unread {
            return Err(io::Error::other(UNREAD));
        }
        locked.map_err(DataDirError::into_io)?;

        let mut state = match self.state.take() {
            Some(state) => state,
            None => {
                let mut state = self.open_state().map_err(DataDirError::into_io)?;
                // Additions continue what the node has started with, not what the file has now.
                state.impose(mem::take(&mut self.readable));
                state
            }
        };
        if mem::take(&mut self.has_foreign_member_state) {
            state.drop_member_state();
        }
        Ok(self.state.insert(state))
    }

    /// Stores an addition, and waits until it is on the disk.
    pub(super) fn add(&mut self, mut addition: Stored) -> io::Result<()> {
        let (is_whole, has_lineage) = (addition.is_whole, addition.lineage.is_some());
        if is_whole {
            self.ensure_lock().map_err(DataDirError::into_io)?;
            self.dropped.save(&self.path, mem::take(&mut addition.dropped))?;
        }

        self.writable_state()?.add(addition)?;

        if is_whole {
            self.dropped = DroppedFile::default();
        }
        if has_lineage {
            self.owner.has_moved = false;
        }
        self.save_owner();
        Ok(())
    }

    pub(super) fn is_rewrite_due(&self) -> bool {
        self.state.as_ref().is_some_and(StateFile::is_rewrite_due)
    }

    pub(super) fn rewrite(&mut self) -> io::Result<()> {
        self.writable_state()?.rewrite()
    }

    /// Records the keys after a change.
    pub(super) fn set_keys(&mut self, keys: &[Key]) {
        self.owner.set_keys(keys);
        // The next addition repeats this, and reports a failure.
        let _ = self.claim();
    }

    /// Records whether the next start must still remove the former name.
    pub(super) fn close(&mut self, uptime: Duration) {
        let is_saved = self.saved_owner.as_ref() == Some(&self.owner);
        if is_saved && self.is_locked() {
            self.owner.former_name = self.former_name.clone().filter(|_| uptime < RENAMING_TIME);
            self.save_owner();
        }
    }

    /// A failure rejects no write. The next start then draws its conclusions again.
    fn save_owner(&mut self) {
        if self.saved_owner.as_ref() == Some(&self.owner) {
            return;
        }

        let path = self.path.join(OWNER_FILE);
        match files::replace(&path, self.owner.encode().as_bytes()) {
            Ok(()) => self.saved_owner = Some(self.owner.clone()),
            Err(error) if !self.has_owner_failed => {
                self.has_owner_failed = true;
                log::warn!(target: "serf", "{}", describe("write", &path, &error));
            }
            Err(_) => {}
        }
    }
}

/// Whether a directory is a copy of that of another node. It changes nothing.
pub(crate) fn is_copy(directory: &Path, claimant: &Claimant) -> bool {
    let owner = Owner::of_directory(claimant, directory);
    Owner::read(directory).is_some_and(|last| {
        (claimant.has_running_original && last.name != owner.name) || owner.is_copy_of(&last)
    })
}

/// Whether a data directory was last used with another machine ID, under whatever name. It changes nothing.
#[cfg(feature = "services")]
pub fn is_relocated(directory: &Path) -> bool {
    let owner = Owner::of_directory(&Claimant::default(), directory);
    Owner::read(directory).is_some_and(|last| owner.has_other_machine(&last))
}

/// Whether the last node in a data directory had an encryption key. It changes nothing.
#[cfg(feature = "services")]
pub fn was_encrypted(directory: &Path) -> bool {
    Owner::read(directory).is_some_and(|last| last.has_keys())
}

/// The last owner of a directory, if it could prove that the directory is a copy. `None` if that is known already. It
/// changes nothing.
#[cfg(feature = "services")]
pub(crate) fn last_owner(directory: &Path, claimant: &Claimant) -> Option<LastOwner> {
    let last = Owner::read(directory).filter(|last| !last.is_duplicate && !is_copy(directory, claimant))?;
    Some(LastOwner { installation: last.alias()?, name: last.name })
}

/// Reads the state file of a directory up to its end or its damage. It changes nothing.
pub(crate) fn read(directory: &Path) -> Result<(Stored, Option<DataDirError>), DataDirError> {
    let path = directory.join(STATE_FILE);
    let file = open_read_only(&path).map_err(DataDirError::at(&path))?;

    let (contents, end) = Contents::read(file);
    let damage = match end {
        Ok(End { whole, tail: Tail::Zeros { .. }, .. }) => {
            Some(ReadError::Damaged { offset: whole, reason: "the file ends with zeros" })
        }
        Ok(End { whole, tail: Tail::Cut, .. }) => {
            return Ok((contents.to_stored(), Some(DataDirError::Cut { path, offset: whole })));
        }
        Ok(_) => None,
        Err(newer @ ReadError::NewerFormat(_)) => return Err(DataDirError::of_file(path, newer)),
        Err(damage) => Some(damage),
    };
    Ok((contents.to_stored(), damage.map(|damage| DataDirError::of_file(path, damage))))
}

/// Creates a directory and its parents, for this user only. An existing directory keeps its mode.
pub(crate) fn create(directory: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = directory.ancestors().take_while(|path| !path.exists()).collect();

    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700);
    match builder.recursive(true).create(directory) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Err(ErrorKind::NotADirectory.into()),
        result => result?,
    }

    let synced = missing.iter().copied().try_for_each(sync_directory);
    if synced.is_err() {
        // The next attempt would take them for synced.
        for path in missing {
            let _ = fs::remove_dir(path);
        }
    }
    synced
}
