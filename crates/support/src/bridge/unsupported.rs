//! The bridge on systems other than Linux, which lack systemd.

use std::io;
use std::path::Path;
use std::time::Duration;

use super::Installation;
use crate::shell::{CommandError, Log};

const ONLY_LINUX: &str = "the deploy bridge only works on Linux; use 'run' instead of 'root_script'";

pub async fn check(_: &str, _: Installation, _: Duration) -> Result<(), CommandError> {
    Err(CommandError::Bridge(ONLY_LINUX.to_owned()))
}

pub async fn run(
    script: &str,
    installation: Installation,
    _: &mut impl Log,
    limit: Duration,
    _: impl Future<Output = ()>,
) -> Result<(), CommandError> {
    check(script, installation, limit).await
}

pub async fn serve(_: &Path) -> io::Result<()> {
    Err(io::Error::other(ONLY_LINUX))
}
