//! Decides which files are missing and what goes into them. Nothing here changes the machine.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Map, Value, json};
use serfdom::trust::{Credential, Role, TrustError, create_credential, generate_admin_key};
use serfdom_agent::doctor::examine_without_agent;
use serfdom_client::remote::trust::Access;
use serfdom_config::{Config, Diagnostic, Kind, Loaded};
use serfdom_support::json::to_string_pretty;

use super::admission::{Verdict, Welcome};
use super::files::{Draft, INVITATION_FILE, SETTINGS_FILE, pending_key_file};
use super::invitation::{Invitation, member_name};
use super::{address, admission, membership, timeout_of};
use crate::admin::{invitation_settings, read_key_file};
use crate::command::{Failure, Result, failed};
use crate::commands::keygen::new_key;
use crate::commands::token::new_secret;
use crate::config_dir::ADMIN_KEY_FILE;
use crate::connect::SERVICE_SOCKET;
use crate::flags::Flags;
use crate::output::{error_line, escape_control, warn};

/// The package writes this file. Its loopback address only keeps a new agent off the network.
const PACKAGE_FILE: &str = "/etc/serf/agent.json";
const DATA_DIR: &str = "/var/lib/serf";

/// Adds the missing files to the draft, and returns the configuration that results.
pub(super) async fn complete(
    draft: &mut Draft,
    flags: &Flags,
    invitation: Option<Invitation>,
) -> Result<Config> {
    // The files that are still missing may mend an invalid value, but not a file that doesn't parse.
    let before = require_valid(draft.load(), |error| error.kind <= Kind::Decode)?;
    let own_name = flags.given_text("node").unwrap_or_else(|| before.settings.node_name.clone());

    let credential = if let Some(own) = before.node.credential.clone() {
        require_same_cluster(&before, &own, flags, invitation.as_ref())?;
        require_unrevoked(&before, &own).await?;
        // The agent creates its keyring when it first starts with an invitation. From then on, its files stay as they are.
        if Path::new(&before.settings.keyring_file).exists() {
            return require_startable(draft.load(), flags);
        }
        own
    } else {
        require_no_cluster(&before).await?;
        add_invitation(draft, flags, invitation, &own_name)?
    };

    let has_chosen_name = flags.given("node").is_some() || before.file_of("node_name").is_some();
    let name = member_name(&credential.invitation().names, &own_name, has_chosen_name)?;
    let invited = require_valid(draft.load(), |error| error.kind <= Kind::Decode)?;
    let welcome = if invited.settings.retry_join.is_empty() {
        None
    } else if flags.is_on("new") {
        return Err(conflict(&invited, "retry_join", "so this machine would wait for another cluster"));
    } else {
        Some(admission::await_welcome(&invited, &credential, timeout_of(flags)).await?)
    };

    if !Path::new(SETTINGS_FILE).exists() {
        let mut settings = recommended_settings(&invited)?;
        if let Some(bind) = choose_bind(&invited, flags, welcome.as_ref())? {
            settings.insert("bind".into(), bind.into());
        }
        if name != invited.settings.node_name {
            settings.insert("node_name".into(), name.into());
        }
        draft.settings = Some(settings);
    }

    let config = require_startable(draft.load(), flags)?;
    if let Some(welcome) = welcome {
        require_free_name(&config, welcome).await?;
    }
    Ok(config)
}

async fn require_unrevoked(config: &Config, own: &Credential) -> Result {
    let has_stored_revocation =
        matches!(serfdom::check_stored_trust(&config.node), Err(TrustError::Revoked(_)));
    if has_stored_revocation || matches!(admission::ask(config, own).await, Verdict::Revoked) {
        return Err(format!(
            "This machine's invitation is revoked. To join with a new one, {}.",
            start_over(config)
        )
        .into());
    }
    Ok(())
}

fn add_invitation(
    draft: &mut Draft,
    flags: &Flags,
    given: Option<Invitation>,
    name: &str,
) -> Result<Credential> {
    let invitation = match given {
        Some(invitation) => invitation,
        None if flags.is_on("new") => begin_cluster(draft, name)?,
        None => {
            return Err(Failure::Usage(
                "There is no invitation on standard input. To begin a cluster, run `serf setup -new`. To join one, run \
                 `serf invite NAME | ssh NAME serf setup` on its first machine."
                    .into(),
            ));
        }
    };
    if Path::new(INVITATION_FILE).exists() {
        return Err(format!(
            "{INVITATION_FILE} exists, but has no 'identity'. Move it away, and run this again."
        )
        .into());
    }

    draft.invitation = Some(invitation.text);
    Ok(invitation.credential)
}

fn begin_cluster(draft: &mut Draft, name: &str) -> Result<Invitation> {
    if Path::new(ADMIN_KEY_FILE).exists() {
        return Err(format!(
            "{ADMIN_KEY_FILE} is the key of an earlier cluster. To begin a new one, move that file away. To rebuild the \
             earlier one, run `serf invite NAME -role=admin -new | serf setup`. Nothing was changed."
        )
        .into());
    }

    let key = generate_admin_key().map_err(failed("Error"))?;
    let credential = create_credential(&key, name, Role::ADMIN).map_err(failed("Error"))?;
    let settings = invitation_settings(&credential, Access { key: new_key()?, ..Access::default() });
    draft.admin_key = Some(key);
    Ok(Invitation { text: to_string_pretty(&settings) + "\n", credential })
}

/// The settings for production, without those that the user has made.
fn recommended_settings(config: &Config) -> Result<Map<String, Value>> {
    let mut settings = vec![
        ("data_dir", json!(DATA_DIR)),
        ("rejoin_after_leave", json!(true)),
        ("rpc_addr", json!(SERVICE_SOCKET)),
        ("dns_addr", json!("127.0.0.1:8600")),
        ("http_addr", json!("127.0.0.1:7374")),
    ];

    // Commands send the secret only to a Unix socket, so one for a port would lock out root.
    match config.file_of("rpc_addr").filter(|_| !config.settings.rpc_addr.starts_with("unix:")) {
        None => settings.extend([("rpc_auth", json!(new_secret()?)), ("rpc_socket_public", json!(true))]),
        Some(file) if config.settings.rpc_auth.is_empty() => warn(&format!(
            "{} sets 'rpc_addr' to a port without 'rpc_auth', so every local user can control the agent",
            file.display()
        )),
        Some(_) => {}
    }

    let missing = settings.into_iter().filter(|(key, _)| config.file_of(key).is_none());
    Ok(missing.map(|(key, value)| (key.to_owned(), value)).collect())
}

/// `None` if the user's files have an address.
fn choose_bind(config: &Config, flags: &Flags, welcome: Option<&Welcome>) -> Result<Option<String>> {
    let is_placeholder = |file: &Path| file == PACKAGE_FILE && config.node.bind.ip().is_loopback();
    if let Some(given) = flags.given_text("bind") {
        return Ok(Some(given));
    }
    if config.file_of("bind").is_some_and(|file| !is_placeholder(file)) {
        return Ok(None);
    }
    if config.file_of("interface").is_some() {
        return Ok(Some("0.0.0.0".to_owned()));
    }

    let ip = match welcome {
        Some(welcome) => address::require_private(welcome.source)?,
        None => address::of_first_member()?,
    };
    Ok(Some(ip.to_string()))
}

/// Checks the final configuration, also against the flags and the data directory.
fn require_startable(loaded: Loaded, flags: &Flags) -> Result<Config> {
    // The directory of the socket only appears when the agent is started.
    let config = require_valid(loaded, |error| !(error.kind == Kind::Listen && error.key == "rpc_addr"))?;
    for (flag, key, value) in
        [("bind", "bind", &config.settings.bind), ("node", "node_name", &config.settings.node_name)]
    {
        if flags.given_text(flag).is_some_and(|given| given != *value) {
            return Err(conflict(&config, key, &format!("so -{flag} would have no effect")));
        }
    }
    address::require_own(config.node.bind, config.file_of("bind").filter(|file| file.exists()))?;

    match serfdom::check_stored_trust(&config.node) {
        Ok(()) => Ok(config),
        Err(TrustError::UnsignedValues(_)) => Err(format!(
            "This agent's key-value store has been written to, and a secure cluster would refuse those unsigned values. \
             Save any that you need with `serf kv export`. Then {}.",
            start_over(&config)
        )
        .into()),
        Err(_) => Err(format!("The data directory is that of another cluster. To leave it behind, {}.", start_over(&config)).into()),
    }
}

fn require_valid(loaded: Loaded, matters: impl Fn(&Diagnostic) -> bool) -> Result<Config> {
    let Some(error) = loaded.diagnostics.iter().find(|it| it.is_error() && matters(it)) else {
        return Ok(loaded.config);
    };

    let mut text = error.to_string();
    // The user couldn't open a file that is still to be written.
    for (file, origin) in [(INVITATION_FILE, "the invitation"), (SETTINGS_FILE, "the new settings")] {
        if !Path::new(file).exists() {
            text = text.replace(file, origin);
        }
    }
    Err(escape_control(format!("Error in the configuration: {text}. Nothing was changed.")).into())
}

fn conflict(config: &Config, key: &str, effect: &str) -> Failure {
    match config.file_of(key).map(Path::display) {
        Some(file) => format!("{file} sets '{key}', {effect}. Change it there. Nothing was changed.").into(),
        None => {
            format!("This machine is already set up, {effect}. Set '{key}' in its configuration instead.")
                .into()
        }
    }
}

fn require_same_cluster(
    config: &Config,
    own: &Credential,
    flags: &Flags,
    given: Option<&Invitation>,
) -> Result {
    let has_admin_key = || {
        pending_key_file(own.cluster()).exists()
            || read_key_file(ADMIN_KEY_FILE).is_ok_and(|key| key.cluster() == own.cluster())
    };
    let is_same = match given {
        Some(given) => given.credential.cluster() == own.cluster(),
        None => !flags.is_on("new") || has_admin_key(),
    };
    if !is_same && given.is_none() {
        let steps = start_over(config);
        return Err(format!(
            "This machine already belongs to a cluster, and -new would begin another one. Nothing was changed. To check \
             its setup, leave out -new. If you really want to move it, {steps}."
        )
        .into());
    }
    if !is_same {
        return Err(other_cluster(config, "it has an invitation"));
    }

    if let Some(given) = given.map(|it| it.credential.invitation()).filter(|it| it.id != own.invitation().id)
    {
        member_name(&given.names, &config.settings.node_name, false)?;
        error_line(
            "Note: this machine already has an invitation to this cluster, so the new one stays unused.",
        );
    }
    Ok(())
}

async fn require_no_cluster(config: &Config) -> Result {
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

/// A record at a loopback address is this machine's own, possibly under a former host name.
fn remembers_peers(config: &Config) -> bool {
    let snapshot =
        config.node.snapshot_path.as_ref().and_then(|path| fs::read(path).ok()).unwrap_or_default();
    String::from_utf8_lossy(&snapshot).lines().any(|line| {
        let Some((name, address)) = line.strip_prefix("alive: ").and_then(|rest| rest.rsplit_once(' '))
        else {
            return false;
        };
        name != config.settings.node_name
            && address.parse().is_ok_and(|it: SocketAddr| !it.ip().is_loopback())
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

/// The steps that make a machine fresh again, as the end of a sentence.
fn start_over(config: &Config) -> String {
    let mut steps = vec!["stop its agent".to_owned()];
    if config.file_of("identity").is_some_and(|file| file == INVITATION_FILE && file.exists()) {
        steps.push(format!("delete {INVITATION_FILE}"));
    }
    // Its address leads to the former cluster.
    if Path::new(SETTINGS_FILE).exists() {
        steps.push(format!("delete {SETTINGS_FILE}"));
    }
    for key in
        ["identity", "encrypt_key", "keyring_file", "snapshot_path", "retry_join", "start_join", "discover"]
    {
        if let Some(file) = config.file_of(key).filter(|file| *file != INVITATION_FILE) {
            steps.push(format!("remove '{key}' from {}", file.display()));
        }
    }
    if data_dir(config).exists() {
        let directory = data_dir(config).display();
        steps.push(format!(
            "delete everything in {directory} (it also has the services that you have registered)"
        ));
    }
    steps.join(", ") + ", and run this again"
}

/// The one that the agent has, or will get.
fn data_dir(config: &Config) -> &Path {
    config.node.data_dir.as_deref().unwrap_or_else(|| Path::new(DATA_DIR))
}

/// An invitation that is used on two machines would make them fight for the name.
async fn require_free_name(config: &Config, welcome: Welcome) -> Result {
    let mut config = config.clone();
    if let Some(key) = welcome.key {
        config.node.gossip.keys = vec![key];
    }

    let report = examine_without_agent(&config, &welcome.seed.to_string()).await;
    let Some(finding) = report.findings.iter().find(|it| it.code == "duplicate-name") else { return Ok(()) };
    Err(escape_control(format!(
        "The name '{}' is taken, says the member at {}. {} Stop that agent, or invite this machine under another name. \
         Nothing was changed.",
        config.settings.node_name, welcome.seed, finding.problem
    ))
    .into())
}
