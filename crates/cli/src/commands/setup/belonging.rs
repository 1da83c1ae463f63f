//! Refuses a machine that already belongs to a cluster, or that would take the place of another member.

use std::fs;
use std::path::Path;

use serfdom::proto::serf::snapshot::ever_alive;
use serfdom::trust::{Credential, TrustError};
use serfdom_agent::doctor::examine_without_agent;
use serfdom_config::Config;

use super::admission::{Verdict, Welcome};
use super::files::{data_dir, pending_key_file};
use super::invitation::{Invitation, member_name};
use super::reset::start_over;
use super::{admission, membership};
use crate::admin::read_key_file;
use crate::command::{Failure, Result};
use crate::config_dir::{ADMIN_KEY_FILE, SETTINGS_FILE};
use crate::flags::Flags;
use crate::output::{error_line, escape_control};

pub(super) fn require_same_cluster(
    config: &Config,
    own: &Credential,
    flags: &Flags,
    given: Option<&Invitation>,
) -> Result {
    let Some(given) = given.map(|it| &it.credential) else {
        let has_admin_key = pending_key_file(own.cluster()).exists()
            || read_key_file(ADMIN_KEY_FILE).is_ok_and(|key| key.cluster() == own.cluster());
        if flags.is_on("new") && !has_admin_key {
            return Err(format!(
                "This machine already belongs to a cluster, and -new would begin another one. Nothing was changed. To \
                 check its setup, leave out -new. If you really want to move it, {}.",
                start_over(config)
            )
            .into());
        }
        return Ok(());
    };

    if given.cluster() != own.cluster() {
        return Err(other_cluster(config, "it has an invitation"));
    }
    if given.invitation().id == own.invitation().id {
        return Ok(());
    }

    let (invited, name) = (&given.invitation().names, &config.settings.node_name);
    if member_name(invited, name, false).is_err() {
        let file = config.file_of("identity").map(|file| file.display().to_string()).unwrap_or_default();
        return Err(escape_control(format!(
            "The invitation is for '{invited}', but this machine is already set up as '{name}', in {file}. Nothing was \
             changed. If it is a clone, or should take the new name, {}.",
            start_over(config)
        ))
        .into());
    }
    error_line("Note: this machine already has an invitation to this cluster, so the new one stays unused.");
    Ok(())
}

/// Also returns the seed that has accepted the invitation, if one has answered.
pub(super) async fn require_unrevoked(config: &Config, own: &Credential) -> Result<Option<Welcome>> {
    let verdict = match serfdom::check_stored_trust(&config.node) {
        Err(TrustError::Revoked(_)) => Verdict::Revoked,
        _ => admission::ask(config, own).await,
    };
    match verdict {
        Verdict::Revoked => Err(format!(
            "This machine's invitation is revoked. To join with a new one, {}.",
            start_over(config)
        )
        .into()),
        Verdict::Accepted(welcome) => Ok(Some(welcome)),
        Verdict::Foreign(_) | Verdict::Open(_) => Ok(None),
    }
}

pub(super) async fn require_no_cluster(config: &Config) -> Result {
    let has_keyring = data_dir(config).join("keyring").exists();
    let evidence = if has_keyring || !config.node.gossip.keys.is_empty() {
        "it has an encryption key"
    } else if remembers_peers(config) || membership::has_peers(config).await {
        "its agent knows other members"
    } else {
        return Ok(());
    };
    Err(other_cluster(config, evidence))
}

pub(super) async fn is_member_without_invitation(config: &Config) -> bool {
    // A machine from this command that has lost its invitation needs a new one.
    let has_had_one = config.node.credential.is_some() || Path::new(SETTINGS_FILE).exists();
    !has_had_one && require_no_cluster(config).await.is_err()
}

/// A record at a loopback address is this machine's own, possibly under a former host name.
fn remembers_peers(config: &Config) -> bool {
    let snapshot =
        config.node.snapshot_path.as_ref().and_then(|path| fs::read(path).ok()).unwrap_or_default();
    ever_alive(&snapshot).any(|(name, address)| {
        name != config.settings.node_name.as_bytes()
            && address.socket_addr().is_some_and(|it| !it.ip().is_loopback())
    })
}

fn other_cluster(config: &Config, evidence: &str) -> Failure {
    format!(
        "This machine already belongs to another cluster: {evidence}. Nothing was changed. If you really want to move \
         it, {}.",
        start_over(config)
    )
    .into()
}

/// An invitation that is used on two machines would make them fight for the name.
pub(super) async fn require_free_name(config: &Config, welcome: Welcome, is_member: bool) -> Result {
    let mut config = config.clone();
    if let Some(key) = welcome.key {
        config.node.gossip.keys = vec![key];
    }

    let report = examine_without_agent(&config, &welcome.seed.to_string()).await;
    let Some(finding) = report.findings.iter().find(|it| it.code == "duplicate-name") else { return Ok(()) };
    let remedy = if is_member {
        "If this machine is a clone, run `serf setup -reset`, and invite it under its own name"
    } else {
        "Stop that agent, or invite this machine under another name"
    };
    Err(escape_control(format!(
        "The name '{}' is taken, says the member at {}. {} {remedy}. Nothing was changed.",
        config.settings.node_name, welcome.seed, finding.problem
    ))
    .into())
}
