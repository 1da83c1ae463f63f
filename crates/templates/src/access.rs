//! Predicts whether a user can read a template and write its file. It changes no file, and all functions block.

use std::io;
use std::path::Path;

use serfdom_support::files::directory_of;
use serfdom_support::platform::user::User;
use serfdom_support::text::os_error;

use crate::paths::{is_special, resolve};
use crate::target::metadata;
use crate::{Template, TemplateSettings};

/// The remedy if the agent cannot write the file of a template.
pub const WRITE_REMEDY: &str = "let the agent's user write there, or use the unit serf-render@: \
    serf.service can write only to /var/lib/serf";

/// Why the updates of a template will fail for this user, with a remedy.
pub fn access_problem(settings: &TemplateSettings, loaded: Option<&Template>, user: &User) -> Option<String> {
    let TemplateSettings { to, .. } = settings;

    if !to.is_empty()
        && let Err(error) = check_target(to.as_ref(), user)
    {
        let remedy = match error.kind() {
            io::ErrorKind::NotFound => "create its directory",
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => WRITE_REMEDY,
            _ => "set 'to' to the path of a file",
        };
        return Some(format!("{user} cannot write {to}: {}; {remedy}", os_error(&error)));
    }

    // The configuration has a warning already if this process cannot read them.
    let mut files = loaded?.source.as_ref().ok()?.files();
    let (file, error) = files.find_map(|file| Some((file, user.check_read(file.as_ref()).err()?)))?;
    Some(format!("{user} cannot read {file}: {}; correct its group or its mode", os_error(&error)))
}

fn check_target(target: &Path, user: &User) -> io::Result<()> {
    let target = resolve(target)?;
    // The agent has other descriptors than this process.
    if is_special(&target) {
        return Ok(());
    }

    // A replacement keeps the owner, so only the owner can replace a file that it cannot overwrite.
    match metadata(&target)? {
        Some(old) => match user.check_write(&target) {
            Err(_) if user.owns(&old) => user.check_write(directory_of(&target)),
            result => result,
        },
        None => user.check_write(directory_of(&target)),
    }
}
