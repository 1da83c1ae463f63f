//! Decides which files are missing and what goes into them. Nothing here changes the machine.

use std::path::Path;

use serfdom::internal::is_own_address;
use serfdom::trust::{Credential, Role, TrustError, create_credential, generate_admin_key};
use serfdom_agent_core::core::data_dir::registered_services;
use serfdom_client::remote::trust::Access;
use serfdom_config::followed::Following;
use serfdom_config::{Config, Diagnostic, Kind, Loaded};
use serfdom_discovery::shell::shell_argument;
use serfdom_support::json::to_string_pretty;

use super::belonging::{require_free_name, require_no_cluster, require_same_cluster, require_unrevoked};
use super::files::{Draft, INVITATION_FILE, data_dir};
use super::invitation::{Invitation, member_name};
use super::metrics::Metrics;
use super::reset::start_over;
use super::{address, admission, settings, timeout_of};
use crate::admin::invitation_settings;
use crate::command::{Failure, Result, failed};
use crate::commands::keygen::new_key;
use crate::config_dir::{ADMIN_KEY_FILE, SETTINGS_FILE};
use crate::flags::Flags;
use crate::output::escape_control;

/// Adds the missing files to the draft, and returns the configuration that results.
pub(super) async fn complete(
    draft: &mut Draft,
    flags: &Flags,
    invitation: Option<Invitation>,
    metrics: Option<&Metrics>,
) -> Result<Config> {
    draft.leave_out_copies(invitation.as_ref().map(|it| &it.credential));
    let before = load_parsed(draft)?.config;
    let saved = draft.saved_settings()?;
    let own_name = flags.given_text("node").unwrap_or_else(|| before.settings.node_name.clone());

    // The agent creates its keyring when it first starts with an invitation.
    let has_keyring =
        Path::new(&before.settings.keyring_file).exists() || data_dir(&before).join("keyring").exists();
    let is_member = has_keyring && before.node.credential.is_some();
    let (credential, mut welcome) = if let Some(own) = before.node.credential.clone() {
        require_same_cluster(&before, &own, flags, invitation.as_ref())?;
        let welcome = require_unrevoked(&before, &own).await?;
        (own, welcome)
    } else {
        // A member that has only lost its invitation may get one again. Its data directory must then be of that cluster.
        if saved.is_none() || invitation.is_none() {
            require_no_cluster(&before).await?;
        }
        if saved.is_none() {
            require_no_registrations(&before)?;
        }
        (add_invitation(draft, flags, invitation, &own_name)?, None)
    };
    if is_member && saved.is_none() {
        // The user manages this member's files.
        metrics.map(|metrics| metrics.plan(draft)).transpose()?;
        return require_startable(draft.load(), flags);
    }

    let has_chosen_name = flags.given("node").is_some() || before.file_of("node_name").is_some();
    let name = member_name(&credential.invitation().names, &own_name, has_chosen_name)?;
    let invited = load_parsed(draft)?;
    if !is_member && !invited.config.settings.retry_join.is_empty() {
        if flags.is_on("new") {
            return Err(conflict(
                &invited.config,
                "retry_join",
                "so this machine would wait for another cluster",
            ));
        }
        welcome = Some(admission::await_welcome(&invited.config, &credential, timeout_of(flags)).await?);
    }

    let mut settings =
        settings::complete(saved.clone(), &invited, flags, welcome.as_ref().map(|it| it.source))?;
    if name != invited.config.settings.node_name {
        settings.insert("node_name".into(), name.into());
    }
    draft.settings = Some(settings);
    metrics.map(|metrics| metrics.plan(draft)).transpose()?;
    draft.settings.take_if(|settings| Some(&*settings) == saved.as_ref());

    let config = require_startable(draft.load(), flags)?;
    if config.node.bind != invited.config.node.bind && flags.given("bind").is_none() {
        require_no_clone(&config)?;
    }

    // A member that has just lost its address is still listed there, but the original of a clone also answers there.
    let former = invited.config.node.bind;
    let may_be_clone = is_member && !is_own_address(former) && admission::accepts_connections(former).await;
    if let Some(welcome) = welcome.filter(|_| !is_member || may_be_clone) {
        require_free_name(&config, welcome, is_member).await?;
    }
    Ok(config)
}

/// Before its setup, the package's agent takes registrations from every local user, and the cluster would trust them.
fn require_no_registrations(config: &Config) -> Result {
    let ids = registered_services(data_dir(config));
    if ids.is_empty() {
        return Ok(());
    }

    let commands = ids
        .iter()
        .map(|id| format!("\n  serf services deregister {}", shell_argument(&escape_control(id), "ID")));
    Err(format!(
        "Nothing was changed, because this machine has services that any local user may have registered, and the cluster \
         would send them traffic. Remove them while the agent runs, and register your own again after the setup:{}",
        commands.collect::<String>()
    )
    .into())
}

/// The files that are still missing may mend an invalid value, but not a file that doesn't parse.
pub(super) fn load_parsed(draft: &Draft) -> Result<Loaded> {
    require_valid(draft.load(), |error| error.kind <= Kind::Decode)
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
                 `serf invite NAME | ssh NAME serf setup` on its first machine, or run `serf setup` on a terminal and \
                 paste the invitation."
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

/// A clone lacks its original's pinned address too. Whoever sets another one means it, but this command must not guess.
fn require_no_clone(config: &Config) -> Result {
    if let Following::Pinned(address) = &config.following
        && config.file_of("node_name").is_some()
        && let Some((text, remedy)) = address.objection(data_dir(config))
    {
        return Err(escape_control(format!("{text}; {remedy}. Nothing was changed.")).into());
    }
    Ok(())
}

/// Checks the final configuration, also against the flags and the data directory.
pub(super) fn require_startable(loaded: Loaded, flags: &Flags) -> Result<Config> {
    // The directory of the socket only appears when the agent is started.
    let config =
        require_valid(loaded, |error| !(error.kind == Kind::Listen && error.key == "rpc_addr"))?.config;
    for (flag, key, value) in [
        ("bind", "bind", &config.settings.bind),
        ("iface", "interface", &config.settings.interface),
        ("advertise", "advertise", &config.settings.advertise),
        ("node", "node_name", &config.settings.node_name),
    ] {
        if flags.given_text(flag).is_some_and(|given| given != *value) {
            return Err(conflict(&config, key, &format!("so -{flag} would have no effect")));
        }
    }
    let users_file = config.file_of("bind").filter(|file| *file != SETTINGS_FILE && file.exists());
    address::require_own(config.node.bind, users_file)?;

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

fn require_valid(loaded: Loaded, matters: impl Fn(&Diagnostic) -> bool) -> Result<Loaded> {
    let Some(error) = loaded.diagnostics.iter().find(|it| it.is_error() && matters(it)) else {
        return Ok(loaded);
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
