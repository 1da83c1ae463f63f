//! `serf trust`: manages the admin key, the roles and the signatures of values.

mod backup;
mod init;
mod list;
mod role;
mod subcommands;

use base64ct::{Base64, Encoding};
use serde_json::json;
use serfdom_client::Text;
use serfdom_client::remote::trust::{Added, MembersWithUnsignedValues, Request};
use serfdom_client::remote::values;

use crate::admin::{
    ADMIN_KEY, Admin, BIND, JOIN, OUT, call, print_keys, request, require_confirmation, require_force,
    required_status, warn_of_retained,
};
use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, counted, error_line, escape_control};
use crate::preview::DRY_RUN;

pub(crate) const COMMAND: Command = Command {
    name: "trust",
    synopsis: "Manage the admin key and the roles",
    usage: "SUBCOMMAND [options] [ARGUMENT...]",
    about: "Limit what each member may do, so that one stolen machine can't take over the cluster. Use `serf invite` to \
        add a machine with a role, and `serf revoke` to remove it.",
    subcommands: subcommands::SUBCOMMANDS,
    has_trailing_flags: true,
    handles_data: true,
    flags: &[
        Flag::switch("new").help("Start a new cluster with a new encryption key. This needs no agent."),
        JOIN,
        BIND,
        OUT,
        Flag::switch("add").help("Keep the rights that the role already has."),
        Flag::switch("delete").help("Delete a role that no invitation uses."),
        DRY_RUN,
        Flag::list("service", "PATTERN").help("Allow announcing the services with this name."),
        Flag::list("tag", "PATTERN").help("Allow the tags that match as KEY=VALUE."),
        Flag::list("value", "PATTERN").help("Allow writing and deleting the values with this key."),
        Flag::list("event", "PATTERN").help("Allow sending the events with this name."),
        Flag::list("query", "PATTERN").help("Allow sending the queries with this name."),
        Flag::list("maintain", "PATTERN").help(
            "Allow draining, reloading and restarting the members with this name, and setting their weights.",
        ),
        Flag::list("deploy", "PATTERN")
            .help("Allow deploying the services with this name, and setting their minimum."),
        Flag::switch("force").help("Go on despite a warning, for example to take rights from a role in use."),
        ADMIN_KEY,
        FORMAT,
    ],
    document: r#"{"cluster": "9d41c07be2a65f13", "audit": false, "roles": {"admin": {}, "web": {"service": ["web"]}}, "invitations": [{"id": "3f9c2a7d5e8b1c04", "names": "web-*", "role": "web", "members": [{"name": "web-1", "status": "alive"}]}], "revoked": [], "unverified": [], "auditing": []}"#,
    output: "The example shows the output of list.",
    failure: "The admin key is missing or wrong, the change needs -force, or the agent has rejected it.",
    examples: &[
        (
            "serf trust init -new ops-1 -out=ops-1.json",
            "Start a cluster. Run its first agent with that file.",
        ),
        (
            "serf trust role web -service=web -tag=role=web -value='status/web/*'",
            "Define a role for web servers.",
        ),
        ("serf trust role web -add -service=api", "Allow one more service."),
        ("serf trust list", "Show which member has which role."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// What a deletion takes in the record of a collection.
const DELETION_BYTES: usize = 16;

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let words: Vec<String> = flags.arguments.iter().map(Text::to_string).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    COMMAND.check_flags(words.first().copied().ok_or(Failure::Help)?, flags)?;

    match words[..] {
        ["init", name] => init::run(flags, name, out).await,
        ["role", name] => role::run(flags, name, out).await,
        ["list"] => list::run(flags, out).await,
        ["collect"] => collect(flags, out).await,
        ["adopt", ref members @ ..] => adopt(flags, members, out).await,
        ["export"] => backup::export(flags, out).await,
        ["import", path] => backup::import(flags, path, out).await,
        _ => Err(Failure::Usage(
            "Write one of: init NAME, role NAME, list, collect, adopt, export, import FILE.".into(),
        )),
    }
}

async fn collect(flags: &Flags, out: &mut Output) -> Result {
    let admin = Admin::connect(flags).await?;
    let store = values::status(&admin.agent).await.map_err(failed("Error"))?.unwrap_or_default();
    if store.retained > 0 && !flags.is_on("force") {
        return Err("Nothing was collected, because that would sign the values that this agent retains, and a revoked \
            machine may have written them. Check them with `serf trust adopt -dry-run`, and adopt or delete them first.".into());
    }
    if !admin.status.audit {
        let holders = call::<MembersWithUnsignedValues>(&admin.agent, &()).await?;
        let harm = "leaves values unsigned. Run it on a member with 'trust_audit'. These members have some, or do not answer";
        require_force(flags, holders.iter(), harm)?;
    }

    let decode =
        |value: &str| Base64::decode_vec(value).map_err(failed("Error reading the agent's response"));
    let (stamp, keys): (u64, String) = request(&admin.agent, Request::CurrentFloor).await?;
    // This floor covers nothing new, so it needs nobody's agreement.
    let mut added = admin.publish(&admin.key.collect(stamp, &decode(&keys)?), None, true).await?;
    out.line_unless_json(format!("==> Signed {} anew.", counted(added.count as u64, "value")));

    let mut count = 0;
    let next = Request::PlanForgetting(admin.status.next_floor);
    while let Some((number, deletions)) = request::<Option<(u64, String)>>(&admin.agent, next.clone()).await?
    {
        if count > 0 {
            error_line(&format!("==> Collected {count} deletions so far..."));
        }
        let deletions = decode(&deletions)?;
        added.unconfirmed = admin.add(&admin.key.forget(number, &deletions)).await?.unconfirmed;
        count += deletions.len() / DELETION_BYTES;
    }
    out.line_unless_json(format!("==> Collected {}.", counted(count as u64, "old deletion")));
    if out.is_json {
        out.report("", &json!({"values": added.count, "keys": added.keys, "deletions": count}));
    }
    require_confirmation(&added)
}

async fn adopt(flags: &Flags, members: &[&str], out: &mut Output) -> Result {
    let agent = connect(flags).await?;
    let own = required_status(&agent).await?.node;
    let is_dry_run = flags.is_on("dry-run");

    let mut total = Added::default();
    for member in members.iter().copied().chain(members.is_empty().then_some(own.as_str())) {
        let added: Added = request(&agent, Request::Adopt { member: member.into(), is_dry_run }).await?;
        let verb = if is_dry_run { "Would adopt" } else { "Adopted" };
        out.line_unless_json(format!(
            "==> {verb} {} from '{}'.",
            counted(added.count as u64, "value"),
            escape_control(member)
        ));
        print_keys(&added, out);

        total.count += added.count;
        total.keys.extend(added.keys);
        total.unconfirmed = added.unconfirmed.or(total.unconfirmed);
    }

    if !is_dry_run {
        warn_of_retained(&agent).await;
    }
    finish(&total, out)
}

fn finish(added: &Added, out: &mut Output) -> Result {
    if out.is_json {
        out.report("", &json!({"values": added.count, "keys": added.keys}));
    }
    require_confirmation(added)
}
