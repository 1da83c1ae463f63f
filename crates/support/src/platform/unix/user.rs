//! What a user may do with a file.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{fmt, io};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::files::is_own;

/// The user of this process by default.
#[derive(Default)]
pub struct User {
    other: Option<Account>,
}

struct Account {
    name: String,
    id: u32,
    groups: Vec<u32>,
}

impl User {
    /// The owner of a directory. Only root can test the rights of others, so each other user gets itself.
    pub fn owner_of(directory: &Path) -> Self {
        match directory.metadata() {
            Ok(found) if geteuid().is_root() && !is_own(&found) => Self { other: Some(Account::of(&found)) },
            _ => Self::default(),
        }
    }

    pub fn owns(&self, file: &Metadata) -> bool {
        self.other.as_ref().map_or_else(|| is_own(file), |account| account.id == file.uid())
    }

    pub fn check_read(&self, path: &Path) -> io::Result<()> {
        self.check(path, Access::READ_OK, "-r")
    }

    pub fn check_write(&self, path: &Path) -> io::Result<()> {
        self.check(path, Access::WRITE_OK, "-w")
    }

    fn check(&self, path: &Path, wanted: Access, test_flag: &str) -> io::Result<()> {
        access(path, wanted)?;
        let Some(account) = &self.other else { return Ok(()) };

        // A child process lets the system decide, also about ACLs and parent directories. It can get only one group.
        let is_denied = |group: &u32| {
            let status = Command::new("test").arg(test_flag).arg(path).uid(account.id).gid(*group).status();
            status.is_ok_and(|status| status.code() == Some(1))
        };
        if account.groups.iter().all(is_denied) { Err(Errno::ACCESS.into()) } else { Ok(()) }
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.other {
            Some(account) => write!(f, "the user {}", account.name),
            None => f.write_str("this user"),
        }
    }
}

impl Account {
    /// The owner of a file. In a container, it often has no name and no further groups.
    fn of(file: &Metadata) -> Self {
        let id = file.uid();
        let look_up = |flag| {
            let output = Command::new("id").arg(flag).arg(id.to_string()).output().ok()?;
            output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
        };

        let groups = match look_up("-G") {
            Some(list) => list.split(' ').filter_map(|group| group.parse().ok()).collect(),
            None => vec![file.gid()],
        };
        Self { name: look_up("-un").unwrap_or_else(|| id.to_string()), id, groups }
    }
}
