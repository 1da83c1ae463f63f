//! `serf revoke`: ends the rights of an invitation, and replaces the gossip key without its holder.

use serfdom::proto::serf::trust::covers_name;
use serfdom_agent::command_line::CollectTree;
use serfdom_client::remote::keys::{Options, Progress};
use serfdom_client::remote::trust::{Added, Invitation, Member as Listed, Status};

use super::admin::{ADMIN_KEY, Admin, print_signed, require_confirmation, require_force, required_status};
use super::keys::rotate;
use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "revoke",
    synopsis: "Ends the rights of a machine",
    usage: "NAME|ID [options]",
    about: "Revoke the invitation with this name or ID, for good. Then replace the encryption key on all verified members, \
        so that the machine can neither act nor read. The values that it has written stay: the command lists their \
        keys, because a thief may have changed them.\n\
        The agent needs the role admin, and another invitation. If the key was not replaced, run the command again.",
    has_trailing_flags: true,
    flags: &[
        Flag::switch("keep-key").help("Keep the encryption key. Use it for a machine that is wiped."),
        Flag::switch("force")
            .help("Revoke a group with live members, or shut out members without an invitation."),
        ADMIN_KEY,
        FORMAT,
    ],
    document: r#"{"invitation": "3f9c2a7d5e8b1c04", "values": 1, "keys": ["status/web/3"], "rotated": true, "stale_invitations": ["web-*"], "error": null}"#,
    failure: "Nothing was revoked, or the key was not replaced. The message tells which.",
    examples: &[
        ("serf revoke web-3", "Shut out a stolen machine."),
        ("serf revoke web-3 -keep-key", "End the invitation of a machine that is wiped."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let [target] = flags.arguments.as_slice() else {
        return Err(Failure::Usage("Write one name or ID, as in `serf revoke web-3`.".into()));
    };
    let target = escape_control(target);
    let admin = Admin::connect(flags).await?;
    let invitation = find(&admin.status, &target)?;
    check(flags, &admin.status, invitation, &target)?;

    let mut added = Added::default();
    if let Some(Invitation { id, names, .. }) = invitation {
        let number = u64::from_str_radix(id, 16).map_err(failed("Error reading the ID"))?;
        added = admin.add(&admin.key.revoke(number)).await?;
        out.line_unless_json(format!("==> Revoked the invitation {id} for '{names}'."));
        print_signed(&added, "that it has written; check them", out);
    }

    let id = invitation.map_or(target.as_str(), |invitation| &invitation.id);
    let mut stale = Vec::new();
    let mut result = require_confirmation(&added);
    let mut is_rotated = false;
    if !flags.is_on("keep-key") {
        match replace_key(&admin, flags, invitation, &target, out).await {
            Ok(status) => (is_rotated, stale) = (true, stale_invitations(&status)),
            Err(reason) => {
                let handle = invitation.map_or(target.as_str(), |it| handle_of(&admin.status, it));
                result = Err(can_still_read(&reason, handle));
            }
        }
    }

    if !stale.is_empty() {
        out.line_unless_json(format!(
            "==> Each invitation file has the old key now, and these may still be used: {}",
            stale.join(", ")
        ));
        out.line_unless_json(
            "    Before a machine starts with one, set its 'encrypt_key' to the key of `serf keys -list`.",
        );
    }
    if !out.is_json {
        return result;
    }

    let error = if let Err(Failure::Message(text)) = &result { Some(text) } else { None };
    let Added { count, keys, .. } = added;
    let document = json!({
        "invitation": id, "values": count, "keys": keys, "rotated": is_rotated, "stale_invitations": stale, "error": error,
    });
    out.report("", &document);
    result.map_err(Failure::on_stderr)
}

/// `None` if the target has no rights any more, and only the key is left to replace.
fn find<'a>(status: &'a Status, target: &str) -> Result<Option<&'a Invitation>> {
    let matches: Vec<_> =
        status.invitations.iter().filter(|it| it.names == target || it.id == target).collect();
    match matches[..] {
        [invitation] => return Ok(Some(invitation)),
        [] => {}
        _ => {
            let ids = Vec::from_iter(matches.iter().map(|it| it.id.as_str())).join(", ");
            return Err(format!(
                "Several invitations are for '{target}': {ids}. Name one by its ID; see `serf trust list`."
            )
            .into());
        }
    }

    // An unverified member with the name of a group may hide a thief that is verified under another one.
    if let Some(group) = status.invitations.iter().find(|it| covers_name(&it.names, target.as_bytes()))
        && !status.revoked.iter().any(|id| id == target)
    {
        return Err(format!(
            "'{target}' belongs to the group '{}', whose members share one secret. Give the others a new invitation, and \
             then run `serf revoke {}`.",
            group.names, group.id
        )
        .into());
    }

    let is_unverified = status.unverified.iter().any(|member| member.name == target);
    if is_unverified || status.excluded.contains(target) || status.revoked.iter().any(|id| id == target) {
        return Ok(None);
    }
    Err(format!("No invitation has the name or ID '{target}'. `serf trust list` shows them.").into())
}

fn check(flags: &Flags, status: &Status, invitation: Option<&Invitation>, target: &str) -> Result {
    if status.audit {
        return Err("The agent has 'trust_audit', so a revoked machine could still act. Remove it on all members first.".into());
    }
    if invitation.is_none() && flags.is_on("keep-key") {
        return Err(format!(
            "'{target}' has no rights to end. Without -keep-key, the command replaces the key."
        )
        .into());
    }

    if let Some(invitation) = invitation {
        if invitation.id == status.invitation {
            return Err("The agent has this invitation itself. Run the command on another member with the role admin.".into());
        }
        let live =
            invitation.members.iter().filter(|member| member.is_alive() && invitation.names.ends_with('*'));
        require_force(flags, live, "revokes a group with live members")?;
    }

    let shut_out = shut_out(status, invitation, target).filter(|_| !flags.is_on("keep-key"));
    require_force(flags, shut_out, "shuts out the members without a valid invitation")
}

/// The members that a new key would not reach, except for the target and for those of an incomplete run.
fn shut_out<'a>(
    status: &'a Status,
    invitation: Option<&Invitation>,
    target: &str,
) -> impl Iterator<Item = &'a Listed> {
    let is_target = move |name: &str| {
        name == target || invitation.is_some_and(|it| covers_name(&it.names, name.as_bytes()))
    };
    let others = status
        .unverified
        .iter()
        .filter(move |it| !is_target(&it.name) && !status.excluded.contains(&it.name));
    others.filter(|member| member.status != "left")
}

/// Sends a new key to the verified members, and removes all others. Returns the status before that.
async fn replace_key(
    admin: &Admin,
    flags: &Flags,
    invitation: Option<&Invitation>,
    target: &str,
    out: &mut Output,
) -> Result<Status, String> {
    let text = |failure| if let Failure::Message(text) = failure { text } else { String::new() };
    let status = required_status(&admin.agent).await.map_err(text)?;
    if let Some(member) = shut_out(&status, invitation, target).next().filter(|_| !flags.is_on("force")) {
        let name = escape_control(&member.name);
        return Err(format!(
            "Error: '{name}' is not verified now. Wait until it is, or shut it out with -force."
        ));
    }

    let mut options = Options::default();
    options.is_direct = true;
    options.excluded = status.unverified.iter().map(|member| member.name.clone()).collect_tree();
    options.excluded.extend(status.excluded.iter().cloned());

    let progress: Progress = rotate::follow(&admin.agent, &options, out).await.map_err(text)?;
    progress.warnings.iter().for_each(|warning| info::warn(warning));
    if !progress.is_rotated {
        return Err(Vec::from_iter(
            progress.errors.iter().map(|error| format!("Error: {}.", escape_control(error))),
        )
        .join("\n"));
    }

    progress.errors.iter().for_each(|error| info::warn(error));
    rotate::print_success(&options, &progress, out);
    Ok(status)
}

/// What a second run recognizes a revoked invitation by. Only the name exempts its member from `-force`.
fn handle_of<'a>(status: &Status, invitation: &'a Invitation) -> &'a str {
    let has_name = |other: &Invitation| {
        other.id != invitation.id && covers_name(&other.names, invitation.names.as_bytes())
    };

    // The name would select the other invitation.
    if invitation.members.is_empty()
        || invitation.names.ends_with('*')
        || status.invitations.iter().any(has_name)
    {
        &invitation.id
    } else {
        &invitation.names
    }
}

fn can_still_read(reason: &str, target: &str) -> Failure {
    let target = argument(target, "NAME");
    format!("{reason}\nThe machine has no rights, but can still read all gossip. Remove the cause, and run `serf revoke {target}`.").into()
}

/// The invitations that a machine may start with later: those of groups, and those without a live member.
fn stale_invitations(status: &Status) -> Vec<String> {
    let is_stale =
        |it: &&Invitation| it.names.ends_with('*') || !it.members.iter().any(|member| member.is_alive());
    status.invitations.iter().filter(is_stale).map(|invitation| invitation.names.clone()).collect()
}
