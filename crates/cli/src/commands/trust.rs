//! `serf trust`: creates the admin key, defines roles, lists invitations, and collects deletions.

mod init;
mod list;

use serfdom::proto::serf::trust::{covers_name, covers_prefix};
use serfdom::trust::{Right, Role};
use serfdom_client::remote::trust::{Added, Member as Listed, Status};
use serfdom_client::remote::values;
use serfdom_client::remote::wire::name;

use super::admin::{ADMIN_KEY, Admin, BIND, JOIN, call, print_signed, require_confirmation, require_force};
use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "trust",
    synopsis: "Manages the admin key and the roles",
    usage: "init NAME | role NAME | list | collect [options]",
    about: "Limit what each member may do. `serf invite` adds a machine with a role, and `serf revoke` removes it.\n\
        init NAME writes the admin key, and prints an invitation with the role admin for the machine NAME. With -new, \
        it begins a cluster. Otherwise it takes the encryption key from a running agent. Keep a copy of the admin \
        key: without it, no machine can be invited.\n\
        role NAME creates a role, or replaces all its rights. With -add, the role keeps them. Each other option \
        gives a right, and can be repeated. A PATTERN is a name, or a prefix followed by *. Quote it for the shell. \
        The role admin has all rights.\n\
        list prints the roles, the invitations with their members, and the members that are not verified.\n\
        collect frees the room of old deletions, and signs the values that are unsigned.",
    has_trailing_flags: true,
    handles_data: true,
    flags: &[
        Flag::switch("new").help("For init: begin a new cluster with a new encryption key. It needs no agent."),
        JOIN,
        BIND,
        Flag::switch("add").help("For role: keep the rights that the role has."),
        Flag::list("service", "PATTERN").help("Allow announcing the services with this name."),
        Flag::list("tag", "PATTERN").help("Allow the tags that match as KEY=VALUE."),
        Flag::list("value", "PATTERN").help("Allow writing and deleting the values with this key."),
        Flag::list("event", "PATTERN").help("Allow sending the events with this name."),
        Flag::list("query", "PATTERN").help("Allow sending the queries with this name."),
        Flag::list("maintain", "PATTERN").help("Allow draining and restarting the members with this name, and setting their weights."),
        Flag::switch("force").help(
            "Take rights from a role in use, collect while a member is down, or replace the admin key of a cluster.",
        ),
        ADMIN_KEY,
        FORMAT,
    ],
    document: r#"{"cluster": "9d41c07be2a65f13", "audit": false, "roles": {"admin": {}, "web": {"service": ["web"]}}, "invitations": [{"id": "3f9c2a7d5e8b1c04", "names": "web-*", "role": "web", "members": [{"name": "web-1", "status": "alive"}]}], "revoked": [], "unverified": []}"#,
    output: "The example is that of list. role and collect print the number of values that were signed anew, and their keys.",
    failure: "The admin key is missing or wrong, the change needs -force, or the agent has rejected it.",
    examples: &[
        ("serf trust init -new ops-1 > ops-1.json", "Begin a cluster. Start its first agent with that file."),
        ("serf trust role web -service=web -tag=role=web -value='status/web/*'", "Define a role for web servers."),
        ("serf trust role web -add -service=api", "Allow one more service."),
        ("serf trust list", "Show which member has which role."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

const RIGHTS: [Right; 6] =
    [Right::Service, Right::Tag, Right::Value, Right::Event, Right::Query, Right::Maintain];

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let words: Vec<String> = flags.arguments.iter().map(Text::to_string).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    check_flags(flags, words.first().copied().ok_or(Failure::Help)?)?;

    match words[..] {
        ["init", name] => init::run(flags, name, out).await,
        ["role", name] => define_role(flags, name, out).await,
        ["list"] => list::run(flags, out).await,
        ["collect"] => collect(flags, out).await,
        _ => Err(Failure::Usage("Write one of: init NAME, role NAME, list, collect.".into())),
    }
}

/// A right that is given to another verb would be lost silently.
fn check_flags(flags: &Flags, verb: &str) -> Result {
    let of_role = RIGHTS.iter().map(Right::to_string).chain(["add".to_owned()]).map(|flag| (flag, "role"));
    for (flag, owner) in of_role.chain(["new", "join", "bind"].map(|flag| (flag.to_owned(), "init"))) {
        if verb != owner && flags.given(&flag).is_some() {
            return Err(Failure::Usage(format!("-{flag} belongs to `serf trust {owner}`.")));
        }
    }
    Ok(())
}

async fn define_role(flags: &Flags, name: &str, out: &mut Output) -> Result {
    let admin = Admin::connect(flags).await?;

    let mut role = if flags.is_on("add") { current_role(&admin.status, name)? } else { Role::new(name) };
    for right in RIGHTS {
        for pattern in flags.list(&[&right.to_string()]) {
            if !role.patterns().any(|(other, old)| other == right && old == pattern) {
                role = role.with(right, pattern);
            }
        }
    }

    let record = admin.key.define_role(&role, admin.status.next_role_stamp).map_err(failed("Error"))?;
    let lost = lost_rights(&admin.status, &role);
    if !lost.is_empty() {
        let holders = admin.status.invitations.iter().filter(|invitation| invitation.role == name);
        let members =
            holders.flat_map(|invitation| &invitation.members).filter(|member| member.status != "left");
        require_force(
            flags,
            members,
            &format!("replaces the whole role, because it lacks -add, and takes {} from", lost.join(" ")),
        )?;
    }

    let added = admin.add(&record).await?;
    out.line_unless_json(format!("==> The role '{name}' is in effect."));
    print_signed(&added, "that its members may no longer write", out);
    finish(&added, out)
}

fn current_role(status: &Status, name: &str) -> Result<Role> {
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
fn lost_rights(status: &Status, role: &Role) -> Vec<String> {
    let mut lost = Vec::new();
    for (right, patterns) in status.roles.get(role.name()).into_iter().flatten() {
        for old in patterns {
            let covers = |new: &str| match old.strip_suffix('*') {
                Some(prefix) => covers_prefix(new, prefix.as_bytes()),
                None => covers_name(new, old.as_bytes()),
            };
            if !role.patterns().any(|(other, new)| other.to_string() == *right && covers(new)) {
                lost.push(format!("-{right}={}", escape_control(old)));
            }
        }
    }
    lost
}

async fn collect(flags: &Flags, out: &mut Output) -> Result {
    let admin = Admin::connect(flags).await?;
    let Status { invitations, unverified, next_floor, .. } = &admin.status;
    let members = invitations.iter().flat_map(|invitation| &invitation.members).chain(unverified);
    let mut failed: Vec<Listed> = members.filter(|member| member.status == "failed").cloned().collect();
    // An error must not look like an empty roster.
    let values = values::status(&admin.agent).await.map_err(|error| format!("Error: {error}"))?;
    for name in values.unwrap_or_default().absent {
        if failed.iter().all(|member| member.name != name) {
            failed.push(Listed { name, ..Listed::default() });
        }
    }
    require_force(flags, failed.iter(), "drops the old writes that only these failed members have")?;
    if !admin.status.audit {
        let holders: Vec<Listed> = call(&admin.agent, name::TRUST_UNSIGNED, &()).await?;
        let harm = "may drop unsigned values. Run it on a member with 'trust_audit'. These members have some, or do not answer";
        require_force(flags, holders.iter(), harm)?;
    }

    let added = admin.add(&admin.key.raise_floor(*next_floor)).await?;
    let values = counted(added.count as u64, "value");
    out.line_unless_json(format!("==> Collected the old deletions, and signed {values} anew."));
    finish(&added, out)
}

fn finish(added: &Added, out: &mut Output) -> Result {
    if out.is_json {
        out.report("", &json!({"values": added.count, "keys": added.keys}));
    }
    require_confirmation(added)
}
