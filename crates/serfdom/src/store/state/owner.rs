//! The file that records which node has used a data directory last, and what follows for the next one.
//! `README.md` in this folder describes it.

use std::hash::Hasher;
use std::io::Read;
use std::path::Path;

use base64ct::{Base64, Encoding};
use serfdom_proto::swim::Name;
use serfdom_proto::wire::encrypt::Key;

use crate::store::disk::open_read_only;
use crate::store::state::lock::LOCK_FILE;
use crate::text::decode;

pub(super) const OWNER_FILE: &str = "owner";
const FIRST_LINE: &str = "serfdom owner 1\n";
/// Most bytes that are read. Thousands of keys fit.
const FILE_MAX: u64 = 256 << 10;

/// The settings of a node that starts in a data directory.
#[derive(Default)]
pub(crate) struct Claimant {
    pub(crate) name: Name,
    /// Identifies the directory on systems without inodes.
    #[cfg_attr(unix, allow(dead_code, reason = "Unix has inodes"))]
    pub(crate) bind: String,
    pub(crate) label: Vec<u8>,
    pub(crate) keys: Vec<Key>,
    pub(crate) has_join_addresses: bool,
    /// Whether a node has just answered a ping for the installation ID in the directory.
    pub(crate) has_running_original: bool,
}

impl Claimant {
    /// A text that a copy of the directory does not share. The number of a device may change at a reboot.
    pub(super) fn identity(&self, directory: &Path) -> String {
        #[cfg(unix)]
        {
            use std::os::unix::fs::MetadataExt;
            let lock = directory.join(LOCK_FILE).metadata();
            format!("inode {}", lock.map_or(0, |lock| lock.ino()))
        }
        #[cfg(not(unix))]
        {
            let _ = directory;
            format!("address {}", self.bind)
        }
    }
}

/// When the lock file was created, in nanoseconds since 1970. `None` if the system does not report that.
pub(super) fn birth_of_lock(directory: &Path) -> Option<u128> {
    let path = directory.join(LOCK_FILE);
    // With musl, the standard library reports no birth time.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
        let found = statx(CWD, path.as_path(), AtFlags::empty(), StatxFlags::BTIME).ok()?;
        let seconds = u128::try_from(found.stx_btime.tv_sec).ok()?;
        let is_known = found.stx_mask & StatxFlags::BTIME.bits() != 0;
        is_known.then_some(seconds * 1_000_000_000 + u128::from(found.stx_btime.tv_nsec))
    }
    #[cfg(not(target_os = "linux"))]
    {
        let created = path.metadata().ok()?.created().ok()?;
        created.duration_since(std::time::UNIX_EPOCH).ok().map(|since| since.as_nanos())
    }
}

/// The hash of the machine's ID, if that is on the same file system as the directory. An image of the disk then has both,
/// and its first boot makes a new ID. A volume that moves to another container or machine is no copy.
pub(super) fn machine_of(directory: &Path) -> Option<u64> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let path = Path::new("/etc/machine-id");
        if path.metadata().ok()?.dev() != directory.metadata().ok()?.dev() {
            return None;
        }
        // Until the first boot is complete, the file is empty or has the word "uninitialized".
        let id = u128::from_str_radix(std::fs::read_to_string(path).ok()?.trim(), 16).ok()?;
        Some(hash(id.to_le_bytes(), &[]))
    }
    #[cfg(not(unix))]
    {
        let _ = directory;
        None
    }
}

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) name: Name,
    pub(super) identity: String,
    /// Random, and new for each name. Releases before 0.4 write none.
    pub(super) installation: Option<u64>,
    /// See [`birth_of_lock`]. A copy on another file system may get the same inode.
    pub(super) birth: Option<u128>,
    /// See [`machine_of`].
    pub(super) machine: Option<u64>,
    /// The hash of the label.
    label: u64,
    /// The hashes of the keys.
    keys: Vec<u64>,
    /// The label or the keys have changed, and no lineage was stored since.
    pub(super) has_moved: bool,
    /// The name before a renaming, until the node has had the time to remove that member.
    pub(super) former_name: Option<Name>,
    /// The directory is a copy, and the snapshot is still that of the original.
    pub(super) has_foreign_snapshot: bool,
    /// The directory is a copy whose original was running under the same name.
    pub(super) is_duplicate: bool,
}

/// The node that has last used a data directory.
#[cfg(feature = "services")]
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LastOwner {
    /// Its name.
    pub name: Name,
    /// It answers pings for this ID, which no other installation has.
    pub installation: Name,
}

impl Owner {
    /// The owner of a directory without a known past.
    pub(super) fn new(claimant: &Claimant, identity: String) -> Self {
        let label = hash([0; 16], &claimant.label);
        let mut owner = Self { name: claimant.name.clone(), identity, label, ..Self::default() };
        owner.set_keys(&claimant.keys);
        owner
    }

    /// Like [`Owner::new`], with the identity that this directory has now.
    pub(super) fn of_directory(claimant: &Claimant, directory: &Path) -> Self {
        let (birth, machine) = (birth_of_lock(directory), machine_of(directory));
        Self { birth, machine, ..Self::new(claimant, claimant.identity(directory)) }
    }

    pub(super) fn set_keys(&mut self, keys: &[Key]) {
        let parts = keys.iter().filter_map(|key| key.as_bytes().split_first_chunk::<16>());
        self.keys = parts.map(|(first, rest)| hash(*first, rest)).collect();
    }

    #[cfg(feature = "services")]
    pub(super) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// The installation ID in the form of a node's name.
    pub(super) fn alias(&self) -> Option<Name> {
        self.installation.map(|id| format!("{}{id:016x}", serfdom_proto::swim::ALIAS_PREFIX).into())
    }

    /// Whether the directory of `self` is a copy of that of `last`.
    pub(super) fn is_copy_of(&self, last: &Self) -> bool {
        let has_other_birth = self.birth.zip(last.birth).is_some_and(|(now, before)| now != before);
        let is_elsewhere = self.identity != last.identity || has_other_birth || self.has_other_machine(last);
        self.name != last.name && (is_elsewhere || last.is_duplicate)
    }

    pub(super) fn has_other_machine(&self, last: &Self) -> bool {
        self.machine.zip(last.machine).is_some_and(|(now, before)| now != before)
    }

    /// Whether the node could not have exchanged a message with `last`.
    pub(super) fn is_in_other_cluster(&self, last: &Self) -> bool {
        let shares_keys = self.keys == last.keys || self.keys.iter().any(|key| last.keys.contains(key));
        self.label != last.label || !shares_keys
    }

    /// `None` if the file is missing, unreadable, damaged or of another version.
    pub(super) fn read(directory: &Path) -> Option<Self> {
        let file = open_read_only(&directory.join(OWNER_FILE)).ok()?;
        let mut content = Vec::new();
        file.take(FILE_MAX).read_to_end(&mut content).ok()?;
        let text = decode(&content).text;

        // A copy in text mode changes the ends of the lines, and this file exists to notice copies.
        Self::decode(&text).or_else(|| {
            let lines = text.split(['\r', '\n']).map(str::trim_end).filter(|line| !line.is_empty());
            Self::decode(&Vec::from_iter(lines).join("\n"))
        })
    }

    pub(super) fn encode(&self) -> String {
        let mut lines = vec![
            format!("name {}", Base64::encode_string(self.name.as_bytes())),
            format!("directory {}", self.identity),
            format!("label {:016x}", self.label),
        ];
        lines.extend(self.installation.map(|id| format!("installation {id:016x}")));
        lines.extend(self.birth.map(|birth| format!("birth {birth}")));
        lines.extend(self.machine.map(|machine| format!("machine {machine:016x}")));
        lines.extend(self.keys.iter().map(|key| format!("key {key:016x}")));
        if let Some(name) = &self.former_name {
            lines.push(format!("former-name {}", Base64::encode_string(name.as_bytes())));
        }
        if self.has_moved {
            lines.push("pending move".to_owned());
        }
        if self.has_foreign_snapshot {
            lines.push("pending snapshot".to_owned());
        }
        if self.is_duplicate {
            lines.push("pending name".to_owned());
        }

        let body = format!("{FIRST_LINE}{}\n", lines.join("\n"));
        format!("{body}checksum {:08x}\n", crc32fast::hash(body.as_bytes()))
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        let (body, checksum) = text.rsplit_once("checksum ")?;
        if u32::from_str_radix(checksum.trim_end(), 16).ok()? != crc32fast::hash(body.as_bytes()) {
            return None;
        }

        let name = |text: &str| Base64::decode_vec(text).ok().map(|bytes| Name::from(bytes.as_slice()));
        let mut owner = Self::default();
        for line in body.strip_prefix(FIRST_LINE)?.lines() {
            match line.split_once(' ')? {
                ("name", text) => owner.name = name(text)?,
                ("directory", text) => owner.identity = text.to_owned(),
                ("installation", text) => owner.installation = Some(u64::from_str_radix(text, 16).ok()?),
                ("pending", "name") => owner.is_duplicate = true,
                ("birth", text) => owner.birth = Some(text.parse().ok()?),
                ("machine", text) => owner.machine = Some(u64::from_str_radix(text, 16).ok()?),
                ("label", text) => owner.label = u64::from_str_radix(text, 16).ok()?,
                ("key", text) => owner.keys.push(u64::from_str_radix(text, 16).ok()?),
                ("former-name", text) => owner.former_name = Some(name(text)?),
                ("pending", "move") => owner.has_moved = true,
                ("pending", "snapshot") => owner.has_foreign_snapshot = true,
                // A later program may add lines.
                _ => {}
            }
        }
        Some(owner)
    }
}

/// SipHash-2-4. It is a pseudorandom function, so the result does not reveal `key`.
#[expect(deprecated, reason = "its successor may change the algorithm, and takes no key")]
fn hash(key: [u8; 16], message: &[u8]) -> u64 {
    let key = u128::from_le_bytes(key);
    let mut hasher = std::hash::SipHasher::new_with_keys(key as u64, (key >> 64) as u64);
    hasher.write(FIRST_LINE.as_bytes());
    hasher.write(message);
    hasher.finish()
}
