//! `serf revoke`: ends the rights of an invitation, and replaces the gossip key without its holder.

use std::collections::BTreeSet;

use base64ct::{Base64, Encoding};
use serde_json::json;
use serfdom::proto::serf::trust::covers_name;
use serfdom::trust::{Role, TrustError};
use serfdom_client::Client;
use serfdom_client::remote::keys::{Options, Progress};
use serfdom_client::remote::trust::{Added, Intent, Invitation, Member as Listed, Overview, Request};
use serfdom_discovery::shell::shell_argument;

use crate::admin::{
    ADMIN_KEY, Admin, NAMED_MAX, await_live_members, print_signed, request, require_confirmation,
    require_force, required_status, warn_of_retained,
};
use crate::command::{Command, Failure, Result, failed};
use crate::commands::keys::rotate;
use crate::connect::block_on;
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, escape_control, first_of, warn};
use crate::preview::DRY_RUN;

pub(crate) const COMMAND: Command = Command {
    name: "revoke",
    synopsis: "Lock a machine out of the cluster",
    usage: "NAME|ID [options]",
    about: "Revoke the invitation with this name or ID for good, and replace the encryption key so that the machine can no \
        longer read or change anything. Members that are down fetch the new key when they return.\n\
        The values that the machine wrote are kept. The command lists their keys so that you can check them.\n\
        Run this on a member with the role admin. If it is interrupted, `serf status` says so, and any admin can \
        finish it by running it again.",
    has_trailing_flags: true,
    flags: &[
        Flag::switch("keep-key").help("Keep the encryption key. Use this for a machine that you have wiped."),
        Flag::switch("force").help(
            "Revoke a group with live members, all invitations for one name or an unknown ID, shut out members that have no \
             invitation, or go on without any peer.",
        ),
        DRY_RUN,
        ADMIN_KEY,
        FORMAT,
    ],
    document: r#"{"invitation": "3f9c2a7d5e8b1c04", "values": 1, "keys": ["status/web/3"], "rotated": true, "stale_invitations": [], "error": null}"#,
    failure: "The machine may still have access. The message says what is left to do.",
    examples: &[
        ("serf revoke web-3", "Shut out a stolen machine."),
        ("serf revoke web-3 -keep-key", "End the invitation of a machine that is wiped."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// Most gossip keys that an intent names. The newest ones stay.
const EXPOSED_KEYS_MAX: usize = 256;

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let [target] = flags.arguments.as_slice() else {
        return Err(Failure::Usage("Write one name or ID, as in `serf revoke web-3`.".into()));
    };
    let target = escape_control(target);
    let admin = Admin::connect(flags).await?;
    let invitation = find(flags, &admin.status, &target)?;
    let invitation = invitation.as_ref();
    check(flags, &admin.status, invitation, &target)?;
    let is_target = |name: &str| is_target(invitation, &target, name);
    admin.require_peers(flags, is_target)?;

    let spares = invitation.map_or_else(Vec::new, |invitation| spares_of(&admin.status, invitation));
    let revokes_spares = flags.is_on("force") && invitation.is_some_and(|it| it.names == target);
    let (revoked_spares, kept_spares) =
        if revokes_spares { (spares, Vec::new()) } else { (Vec::new(), spares) };
    if flags.is_on("dry-run") {
        preview(flags, &admin.status, invitation, &revoked_spares, &target, out);
        return Ok(());
    }

    // These go first, because a run after an interruption only finishes the revocation that has an intent.
    for Invitation { id, names, .. } in revoked_spares {
        // A missing confirmation must not stop the command before the invitation that is in use.
        admin.add(&admin.key.revoke(number_of(id)?)).await?;
        out.line_unless_json(format!("==> Revoked the unused invitation {id} for '{names}'."));
    }

    let mut added = Added::default();
    if let Some(invitation @ Invitation { id, names, .. }) = invitation {
        let number = number_of(id)?;
        publish_intent(flags, &admin, invitation, number).await?;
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
            // Each live member has checked its revocations before it took the key.
            Ok(status) if status.takes_requests => (is_rotated, result) = (true, Ok(())),
            Ok(status) => (is_rotated, stale) = (true, stale_invitations(&status)),
            Err(reason) => result = Err(can_still_read(&reason, id)),
        }
    }

    if result.is_ok() && admin.status.takes_requests {
        result = confirm(&admin.agent, id, is_target).await;
    }
    for Invitation { id, names, .. } in kept_spares {
        warn(&escape_control(format!(
            "the unused invitation {id} for '{names}' still works. If the machine has seen it, run `serf revoke {id}`"
        )));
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

fn number_of(id: &str) -> Result<u64> {
    u64::from_str_radix(id, 16).map_err(failed("Error reading the ID"))
}

/// The other invitations for the same name that no member uses. Each repetition of `serf invite` leaves one.
fn spares_of<'a>(status: &'a Overview, invitation: &Invitation) -> Vec<&'a Invitation> {
    let is_spare =
        |it: &&Invitation| it.names == invitation.names && it.id != invitation.id && it.members.is_empty();
    status.invitations.iter().filter(is_spare).collect()
}

fn preview(
    flags: &Flags,
    status: &Overview,
    invitation: Option<&Invitation>,
    spares: &[&Invitation],
    target: &str,
    out: &mut Output,
) {
    let rotates = !flags.is_on("keep-key");
    let holders = invitation.into_iter().flat_map(|invitation| &invitation.members);
    let affected = holders.chain(status.unverified.iter().filter(|_| rotates));
    let members = Vec::from_iter(affected.map(|member| member.name.as_str()));

    let mut lines = Vec::new();
    lines.extend(
        spares
            .iter()
            .copied()
            .chain(invitation)
            .map(|it| escape_control(format!("Would revoke the invitation {} for '{}'", it.id, it.names))),
    );
    if !members.is_empty() {
        lines.push(escape_control(format!("Would shut out {}", members.join(", "))));
    }
    lines.push(format!("Would {} the encryption key", if rotates { "replace" } else { "keep" }));

    let id = invitation.map_or(target, |invitation| &invitation.id);
    out.report(
        lines.join("\n"),
        &json!({"dry_run": true, "invitation": id, "members": members, "rotate": rotates}),
    );
}

/// Lets every member see that the revocation has begun, and which gossip keys it must replace.
async fn publish_intent(flags: &Flags, admin: &Admin, invitation: &Invitation, id: u64) -> Result {
    let Overview { takes_requests: true, intents, key_fingerprints, .. } = &admin.status else {
        return Ok(());
    };
    let earlier = intents.iter().find(|intent| intent.id == invitation.id).cloned().unwrap_or_default();

    let mut keys = if flags.is_on("keep-key") { Vec::new() } else { key_fingerprints.clone() };
    keys.extend(earlier.exposed_keys.iter().filter(|key| !key_fingerprints.contains(key)));
    keys.truncate(EXPOSED_KEYS_MAX);

    let stamp = earlier.stamp.saturating_add(1).max(admin.status.next_role_stamp);
    let record = admin.key.begin_revocation(id, &invitation.names, keys, stamp);
    request(&admin.agent, Request::Import(vec![Base64::encode_string(&record.to_bytes())])).await
}

/// Checks that no live member still obeys the machine.
async fn confirm(agent: &Client, id: &str, is_target: impl Fn(&str) -> bool) -> Result {
    let lagging = await_live_members(agent).await?;
    let status = required_status(agent).await?;
    warn_of_retained(agent).await;

    let failed = status.members().filter(|it| it.status == "failed").map(|it| &it.name);
    let absent: BTreeSet<_> = failed.chain(status.expired.iter().filter(|name| !is_target(name))).collect();
    let absent: Vec<_> = absent.into_iter().cloned().collect();
    if !absent.is_empty() {
        warn(&escape_control(format!(
            "these members are down or cut off, so they may hold more of the machine's writes, and keep trusting it \
            until they are back: {}",
            first_of(&absent, NAMED_MAX)
        )));
    }

    let (members, reason, remedy) = if !status.auditing.is_empty() {
        (
            &status.auditing,
            "have 'trust_audit', so they do not enforce it",
            "Remove that setting and restart them",
        )
    } else if !lagging.is_empty() {
        (&lagging, "have not confirmed it", "Run `serf doctor`")
    } else {
        return Ok(());
    };
    let (names, id) = (escape_control(first_of(members, NAMED_MAX)), shell_argument(id, "NAME"));
    Err(format!("The invitation is revoked, but these members {reason}: {names}. {remedy}, and then run `serf revoke {id}`.").into())
}

/// The invitation to revoke, which may be revoked already. `None` for a member without one: only the key is left to replace.
fn find(flags: &Flags, status: &Overview, target: &str) -> Result<Option<Invitation>> {
    let with_id = |id: &str, names: &str| {
        let valid = status.invitations.iter().find(|it| it.id == id).cloned();
        Some(valid.unwrap_or_else(|| Invitation {
            id: id.into(),
            names: names.into(),
            ..Invitation::default()
        }))
    };

    // The name may belong to a replacement by now.
    let begun: Vec<&Intent> =
        status.intents.iter().filter(|it| it.id == target || it.names == target).collect();
    if let Some(intent) = begun.iter().find(|it| !it.is_finished || it.id == target) {
        if let Some(other) = status
            .invitations
            .iter()
            .find(|it| it.id != intent.id && it.members.iter().any(|member| member.name == target))
        {
            return Err(format!("'{target}' runs with the invitation {}, and the revocation of its earlier invitation {} is not \
                 finished. Name the one you mean by its ID.", other.id, intent.id).into());
        }
        return Ok(with_id(&intent.id, &intent.names));
    }

    let matches: Vec<_> =
        status.invitations.iter().filter(|it| it.names == target || it.id == target).collect();
    match matches[..] {
        [invitation] => return check_holder(status, invitation, target).map(|()| Some(invitation.clone())),
        [] => {}
        _ => {
            let invitation = choose(flags, &matches, target)?;
            return check_holder(status, invitation, target).map(|()| Some(invitation.clone()));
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

    if let Some(intent) = begun.first() {
        return Ok(with_id(&intent.id, &intent.names));
    }
    if status.unverified.iter().any(|member| member.name == target) || status.excluded.contains(target) {
        return Ok(None);
    }

    let is_id = target.len() == 16 && target.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_id && (flags.is_on("force") || status.revoked.iter().any(|id| id == target)) {
        return Ok(with_id(&target.to_lowercase(), target));
    }
    let hint = if is_id { " To revoke an ID that this cluster has not seen, add -force." } else { "" };
    Err(format!("No invitation has the name or ID '{target}'. `serf trust list` shows them.{hint}").into())
}

/// Among several invitations for a name, the one in use may be that of a replacement, so only `-force` takes it.
fn choose<'a>(flags: &Flags, matches: &[&'a Invitation], target: &str) -> Result<&'a Invitation> {
    let used: Vec<_> = matches.iter().copied().filter(|it| !it.members.is_empty()).collect();
    if flags.is_on("force") && used.len() <= 1 {
        return Ok(used.first().unwrap_or(&matches[0]));
    }

    let label =
        |it: &&Invitation| format!("{} ({})", it.id, if it.members.is_empty() { "unused" } else { "in use" });
    let ids = matches.iter().map(label).collect::<Vec<_>>().join(", ");
    let all = if used.len() <= 1 { ", or add -force to revoke them all" } else { "" };
    Err(format!("Several invitations are for '{target}': {ids}. Name one by its ID{all}.").into())
}

/// Refuses a name whose member runs with another invitation, because it would stay in and receive the new key.
fn check_holder(status: &Overview, invitation: &Invitation, target: &str) -> Result {
    let is_used =
        |it: &&Invitation| it.id != invitation.id && it.members.iter().any(|member| member.name == target);
    let Some(group) = status.invitations.iter().find(is_used) else { return Ok(()) };
    Err(format!(
        "Nothing was revoked, because '{target}' runs with the invitation of the group '{}'. To shut it out, give the \
         other members a new invitation and run `serf revoke {}`. To revoke its unused invitation, run `serf revoke {}`.",
        group.names, group.id, invitation.id
    )
    .into())
}

fn check(flags: &Flags, status: &Overview, invitation: Option<&Invitation>, target: &str) -> Result {
    match status.invitations.iter().find(|it| it.id == status.invitation) {
        Some(own) if own.role == Role::ADMIN => {}
        Some(own) => return Err(format!("Error: {}", TrustError::NeedsAdmin(own.role.clone())).into()),
        None => return Err("The agent's own invitation is revoked. Run the command on another admin.".into()),
    }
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

/// Whether the command is meant to shut out the member with this name.
fn is_target(invitation: Option<&Invitation>, target: &str, name: &str) -> bool {
    name == target || invitation.is_some_and(|it| covers_name(&it.names, name.as_bytes()))
}

/// The members that a new key would not reach, except for the target and for those of an incomplete run.
fn shut_out<'a>(
    status: &'a Overview,
    invitation: Option<&Invitation>,
    target: &str,
) -> impl Iterator<Item = &'a Listed> {
    let others = status
        .unverified
        .iter()
        .filter(move |it| !is_target(invitation, target, &it.name) && !status.excluded.contains(&it.name));
    others.filter(|member| member.status != "left")
}

/// Sends a new key to the verified members, and removes all others. Returns the status before that.
async fn replace_key(
    admin: &Admin,
    flags: &Flags,
    invitation: Option<&Invitation>,
    target: &str,
    out: &mut Output,
) -> Result<Overview> {
    let status = required_status(&admin.agent).await?;
    if status.is_cut_off {
        return Err(
            "Error: the agent is cut off from its cluster, so no other member has the revocation.".into()
        );
    }
    if let Some(member) = shut_out(&status, invitation, target).next().filter(|_| !flags.is_on("force")) {
        let name = escape_control(&member.name);
        return Err(format!(
            "Error: '{name}' is not verified now. Wait until it is, or shut it out with -force."
        )
        .into());
    }

    let mut options = Options::default();
    options.is_direct = true;
    options.excluded = status.unverified.iter().map(|member| member.name.clone()).collect();
    options.excluded.extend(status.excluded.iter().cloned());

    let progress: Progress = rotate::follow(&admin.agent, &options, out).await?;
    progress.warnings.iter().for_each(|warning| warn(warning));
    if !progress.is_rotated {
        let errors = progress.errors.iter().map(|error| format!("Error: {}.", escape_control(error)));
        return Err(Vec::from_iter(errors).join("\n").into());
    }

    progress.errors.iter().for_each(|error| warn(error));
    rotate::print_success(&options, &progress, out);
    Ok(status)
}

fn can_still_read(reason: &Failure, target: &str) -> Failure {
    let target = shell_argument(target, "NAME");
    format!("{reason}\nThe machine can still read all gossip, and keeps its rights on any member that the revocation \
        has not reached. Remove the cause, and run `serf revoke {target}`.").into()
}

/// An agent of version 0.2 hands out no keys. These are the invitations that a machine may start with later:
/// those of groups, and those without a live member.
fn stale_invitations(status: &Overview) -> Vec<String> {
    let is_stale =
        |it: &&Invitation| it.names.ends_with('*') || !it.members.iter().any(|member| member.is_alive());
    status.invitations.iter().filter(is_stale).map(|invitation| invitation.names.clone()).collect()
}
