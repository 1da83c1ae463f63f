//! `serf trust list`: prints the roles, the invitations with their members, and the members that are not verified.

use serde_json::json;
use serfdom::trust::Role;
use serfdom_client::remote::trust::{Member, Overview, Status};

use crate::admin::required_status;
use crate::command::Result;
use crate::connect::connect_to_read;
use crate::flags::Flags;
use crate::output::{Output, counted, escape_control, first_of};
use crate::table::{Cell, for_people};

/// The number of members of a group that the text names.
const NAMED_MAX: usize = 8;

pub(super) async fn run(flags: &Flags, out: &mut Output) -> Result {
    let mut status = required_status(&connect_to_read(flags).await?).await?;
    status.invitations.sort_by(|a, b| a.names.cmp(&b.names));

    let Status { cluster, audit, roles, invitations, revoked, unverified, .. } = &*status;
    let document = json!({
        "cluster": cluster, "audit": audit, "roles": roles, "invitations": invitations, "revoked": revoked,
        "unverified": unverified, "auditing": status.auditing,
    });
    out.report(text(&status), &document);
    Ok(())
}

pub(super) async fn roles(flags: &Flags, out: &mut Output) -> Result {
    let status = required_status(&connect_to_read(flags).await?).await?;
    out.report(roles_section(&status), &json!({"roles": status.roles}));
    Ok(())
}

fn text(status: &Overview) -> String {
    let mode = if status.audit { "only counts refusals" } else { "enforces roles" };
    let revoked = counted(status.revoked.len() as u64, "revoked invitation");
    let mut parts = vec![format!("The cluster {} has {revoked}. This agent {mode}.", status.cluster)];

    parts.push(roles_section(status));

    let invitations = status.invitations.iter().map(|invitation| {
        let members: Vec<_> = invitation.members.iter().map(label).collect();
        let members = if members.is_empty() { "none".to_owned() } else { first_of(&members, NAMED_MAX) };
        vec![invitation.names.clone(), invitation.id.clone(), invitation.role.clone(), members]
    });
    parts.push(section(&["INVITATION", "ID", "ROLE", "MEMBERS"], invitations));

    if !status.unverified.is_empty() {
        let rows = status
            .unverified
            .iter()
            .map(|member| vec![label(member), member.reason.clone().unwrap_or_default()]);
        parts.push(section(&["NOT VERIFIED", "REASON"], rows));
    }
    if !status.auditing.is_empty() {
        let names = escape_control(first_of(&status.auditing, NAMED_MAX));
        parts.push(format!("These members have 'trust_audit', so they enforce no roles: {names}."));
    }
    for intent in status.intents.iter().filter(|intent| !intent.is_finished) {
        parts.push(escape_control(format!(
            "The revocation of '{}' is not finished. Run `serf revoke {}`.",
            intent.names, intent.id
        )));
    }
    parts.join("\n\n")
}

fn roles_section(status: &Overview) -> String {
    let roles = status.roles.iter().map(|(name, rights)| {
        let flags = rights
            .iter()
            .flat_map(|(right, patterns)| patterns.iter().map(move |it| format!("-{right}={it}")));
        let rights = match Vec::from_iter(flags).join(" ") {
            _ if name == Role::ADMIN => "all".to_owned(),
            flags if flags.is_empty() => "none".to_owned(),
            flags => flags,
        };
        vec![name.clone(), rights]
    });
    section(&["ROLE", "RIGHTS"], roles)
}

fn label(member: &Member) -> String {
    if member.status == "alive" {
        member.name.clone()
    } else {
        format!("{} ({})", member.name, member.status)
    }
}

fn section(heading: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: Vec<Vec<Cell>> =
        rows.map(|row| row.iter().map(|text| escape_control(text).into()).collect()).collect();
    String::from_utf8_lossy(&for_people(heading, &rows, false)).trim_end().to_owned()
}
