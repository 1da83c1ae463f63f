//! `serf trust role`: creates, changes and deletes a role, also while another admin does.

use serde_json::json;
use serfdom::trust::{Right, Role};
use serfdom_client::remote::trust::{Added, Member as Listed, Overview};

use super::{finish, list};
use crate::admin::{
    Admin, NAMED_MAX, await_members, print_signed, require_force, required_status, warn_of_retained,
};
use crate::command::{Failure, Result, failed};
use crate::commands::invite::covers;
use crate::flags::Flags;
use crate::output::{Output, escape_control, first_of};

const RIGHTS: [Right; 7] =
    [Right::Service, Right::Tag, Right::Value, Right::Event, Right::Query, Right::Maintain, Right::Deploy];

/// An attempt fails only if another command succeeds, so this many can run at once.
const ATTEMPTS_MAX: usize = 64;

pub(super) async fn run(flags: &Flags, name: &str, out: &mut Output) -> Result {
    let has_rights =
        RIGHTS.iter().any(|right| flags.given(&right.to_string()).is_some()) || flags.is_on("add");
    if flags.is_on("delete") && has_rights {
        return Err(Failure::Usage("-delete removes the whole role, so it takes no rights.".into()));
    }
    if matches!(name, "list" | "ls" | "show")
        && !(has_rights || flags.is_on("delete") || flags.is_on("force"))
    {
        return list::roles(flags, out).await;
    }

    let mut admin = Admin::connect(flags).await?;
    admin.require_peers(flags, |_| false)?;
    if !(has_rights || flags.is_on("delete") || flags.is_on("force")) {
        require_no_rights(&admin.status, name)?;
    }
    if flags.is_on("dry-run") {
        return preview(flags, &admin, name, out);
    }

    for _ in 0..ATTEMPTS_MAX {
        if let Some(added) = attempt(flags, &mut admin, name).await? {
            let state = if flags.is_on("delete") { "deleted" } else { "in effect" };
            out.line_unless_json(format!("==> The role '{name}' is {state}."));
            print_signed(&added, "that its members may no longer write", out);
            warn_of_retained(&admin.agent).await;
            return finish(&added, out);
        }
        // Any other change would undo the one that it has met.
        if !flags.is_on("add") {
            break;
        }
    }
    Err(format!(
        "Another command changed the role '{name}' at the same time. Check `serf trust list`, and try again."
    )
    .into())
}

fn preview(flags: &Flags, Admin { key, status, .. }: &Admin, name: &str, out: &mut Output) -> Result {
    let Some(role) = wanted_role(flags, status, name)? else {
        let text = out.with_name("Would delete the role '", name, "'");
        out.report(text, &json!({"dry_run": true, "role": name, "rights": null}));
        return Ok(());
    };
    key.define_role(&role, status.next_role_stamp).map_err(failed("Error"))?;

    let rights = Vec::from_iter(role.patterns().map(|(right, pattern)| format!("-{right}={pattern}")));
    let listed = if rights.is_empty() { "none".to_owned() } else { rights.join(" ") };
    let text = escape_control(format!("Would set the rights of the role '{name}' to: {listed}"));
    out.report(text, &json!({"dry_run": true, "role": name, "rights": rights}));
    Ok(())
}

/// Returns `None` if another change has won.
async fn attempt(flags: &Flags, admin: &mut Admin, name: &str) -> Result<Option<Added>> {
    let other_admins = meet_other_admins(flags, admin).await?;
    let Admin { key, status, .. } = &*admin;
    let role = wanted_role(flags, status, name)?;
    let record = match &role {
        Some(role) => key.define_role(role, status.next_role_stamp).map_err(failed("Error"))?,
        None => key.delete_role(name, status.next_role_stamp),
    };

    let base = status.role_stamps.get(name).copied().unwrap_or_default();
    let mut added = admin.publish(&record, Some(base), false).await?;

    // Once the other admins have this version, none of them can publish one that ignores it.
    if let Some(lagging) = await_members(&admin.agent, &other_admins).await?.first() {
        added.unconfirmed = Some(format!("the admin '{lagging}' has not confirmed it"));
    }
    admin.status = required_status(&admin.agent).await?;

    let includes = |a: &Role, b: &Role| b.patterns().all(|pattern| a.patterns().any(|it| it == pattern));
    let is_in_effect = match (current_role(&admin.status, name).ok(), role) {
        (Some(current), Some(role)) => {
            includes(&current, &role) && (flags.is_on("add") || includes(&role, &current))
        }
        (current, role) => current == role,
    };
    Ok(is_in_effect.then_some(added))
}

/// Gets the changes of the other admins, and returns those that have answered. If one is out of reach, it takes most members
/// to change a role, so that only one side of a partition can.
async fn meet_other_admins(flags: &Flags, admin: &mut Admin) -> Result<Vec<String>> {
    let Admin { agent, status, .. } = admin;
    let is_peer = |member: &&Listed| member.status != "left" && member.name != status.node;
    let of_admins = status.invitations.iter().filter(|it| it.role == Role::ADMIN).flat_map(|it| &it.members);
    let mut admins: Vec<String> = of_admins.filter(is_peer).map(|it| it.name.clone()).collect();
    if admins.is_empty() || !status.takes_requests {
        return Ok(Vec::new());
    }

    let silent = await_members(agent, &admins).await?;
    if !silent.is_empty() && !flags.is_on("force") {
        let peers: Vec<String> = status.members().filter(is_peer).map(|it| it.name.clone()).collect();
        if 2 * await_members(agent, &peers).await?.len() > peers.len() {
            let out_of_reach = status.members().filter(|member| silent.contains(&member.name));
            require_force(
                flags,
                out_of_reach,
                "could undo a change on the other side of a partition, where these admins are",
            )?;
        }
    }

    admins.retain(|name| !silent.contains(name));
    *status = required_status(agent).await?;
    Ok(admins)
}

/// The role that the flags ask for, or `None` to delete it.
fn wanted_role(flags: &Flags, status: &Overview, name: &str) -> Result<Option<Role>> {
    if flags.is_on("delete") {
        return check_unused(status, name).map(|()| None);
    }

    let mut role = if flags.is_on("add") { current_role(status, name)? } else { Role::new(name) };
    for right in RIGHTS {
        for pattern in flags.list(&[&right.to_string()]) {
            if !role.patterns().any(|(other, old)| other == right && old == pattern) {
                role = role.with(right, pattern);
            }
        }
    }

    let lost = lost_rights(status, &role);
    if !lost.is_empty() {
        let holders = status.invitations.iter().filter(|invitation| invitation.role == name);
        let members =
            holders.flat_map(|invitation| &invitation.members).filter(|member| member.status != "left");
        require_force(
            flags,
            members,
            &format!("replaces the whole role, because it lacks -add, and takes {} from", lost.join(" ")),
        )?;
    }
    Ok(Some(role))
}

/// A command without rights is more likely meant to show a role than to empty it.
fn require_no_rights(status: &Overview, name: &str) -> Result {
    let rights = lost_rights(status, &Role::new(name));
    if rights.is_empty() {
        return Ok(());
    }
    let (name, rights) = (escape_control(name), rights.join(" "));
    Err(format!("The role '{name}' has these rights: {rights}. Nothing was changed. To take them all away, add -force.").into())
}

fn check_unused(status: &Overview, name: &str) -> Result {
    let users: Vec<_> =
        status.invitations.iter().filter(|it| it.role == name).map(|it| it.names.clone()).collect();
    let text = if !status.roles.contains_key(name) {
        format!("There is no role '{name}'. `serf trust role list` shows them.")
    } else if name == Role::ADMIN {
        "The role 'admin' is built in, so you cannot delete it.".to_owned()
    } else if !users.is_empty() {
        format!(
            "These invitations still use the role '{name}': {}. Revoke them first.",
            first_of(&users, NAMED_MAX)
        )
    } else {
        return Ok(());
    };
    Err(escape_control(text).into())
}

fn current_role(status: &Overview, name: &str) -> Result<Role> {
    let Some(rights) = status.roles.get(name) else {
        return Err(format!("There is no role '{}'. To create it, omit -add.", escape_control(name)).into());
    };

    let mut role = Role::new(name);
    for right in RIGHTS {
        for pattern in rights.get(&right.to_string()).into_iter().flatten() {
            role = role.with(right, pattern);
        }
    }
    Ok(role)
}

/// The flags of the current role that the new one does not cover.
fn lost_rights(status: &Overview, role: &Role) -> Vec<String> {
    let mut lost = Vec::new();
    for (right, patterns) in status.roles.get(role.name()).into_iter().flatten() {
        for old in patterns {
            if !role.patterns().any(|(other, new)| other.to_string() == *right && covers(new, old)) {
                lost.push(format!("-{right}={}", escape_control(old)));
            }
        }
    }
    lost
}
