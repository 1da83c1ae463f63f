//! `serf invite`: prints the configuration file with which a machine joins.

use std::fs;
use std::path::Path;

use serfdom::proto::serf::trust::{covers_name, covers_prefix};
use serfdom::trust::{Role, create_credential};
use serfdom_client::remote::trust::{Access, ClusterAccess, Status};
use serfdom_config::setup_files::INVITATION;
use serfdom_config::{HostNames, Sources, load};
use serfdom_discovery::shell::shell_argument;
use serfdom_support::files::directory_of;

use crate::admin::{
    ADMIN_KEY, Admin, BIND, DEFAULT_ROLE, JOIN, OUT, call, hand_out, invitation_file, read_key,
    require_confirmation,
};
use crate::command::{Command, Failure, Result, failed};
use crate::commands::keygen;
use crate::config_dir::{CONFIG_DIR, SETTINGS_FILE, warn_of_unreadable_files};
use crate::connect::block_on;
use crate::flags::{Flag, Flags};
use crate::output::{Output, error_line, escape_control, note};

pub(crate) const COMMAND: Command = Command {
    name: "invite",
    synopsis: "Create the file that lets a machine join",
    usage: "NAME [options]",
    about: "Create an invitation, which is a configuration file with everything a machine needs to join. On the new \
        machine, pass it to `serf setup`, or add it to the agent's configuration yourself. Keep the file secret: it works until you revoke \
        it, even after a key rotation, so a reinstalled machine can use it again.\n\
        A NAME that ends with * invites a group, meaning any number of machines whose names start that way. You can \
        only revoke a group as a whole.\n\
        You can run this on any member, as long as you have the admin key. `serf setup -new` and `serf trust init` create that key.",
    has_trailing_flags: true,
    handles_data: true,
    flags: &[
        Flag::text("role", "ROLE").help(
            "Give the machine this role: admin, or one from `serf trust role`. Without this flag, it gets the role named \
             default, which `serf setup -new` allows to announce services and nothing more.",
        ),
        JOIN,
        BIND,
        OUT,
        Flag::switch("new")
            .help("Invite the first admin of a cluster that you are rebuilding. This needs no agent."),
        ADMIN_KEY,
    ],
    failure: "The role does not exist, the name belongs to another role, or the agent has rejected the invitation.",
    examples: &[
        ("serf invite web-2 | ssh web-2 serf setup", "Add a machine to the cluster."),
        ("serf invite db-1 -role=db -out=db-1.json", "Save an invitation with a role of your own."),
        ("serf invite 'web-*' -role=web -join=serf.example.com -out=web.json", "Invite a group that scales."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let role = flags.given_text("role").unwrap_or_else(|| DEFAULT_ROLE.to_owned());
    let ([names], false) = (flags.arguments.as_slice(), role.is_empty()) else {
        return Err(Failure::Usage(
            "Write one name, as in `serf invite web-3` or `serf invite web-3 -role=web`.".into(),
        ));
    };

    match flags.given_text("out") {
        Some(path) => check_place(Path::new(&path), &names.to_string())?,
        None => check_redirection(&names.to_string())?,
    }
    if flags.is_on("new") {
        return invite_first_member(flags, &names.to_string(), &role, out).await;
    }

    let admin = Admin::connect(flags).await?;
    if flags.given("role").is_none() && !admin.status.roles.contains_key(DEFAULT_ROLE) {
        return Err(no_default_role(&admin.status));
    }
    let credential = create_credential(&admin.key, &names.to_string(), &role).map_err(failed("Error"))?;
    check(&admin.status, &credential.invitation().names, &role)?;
    let access = call::<ClusterAccess>(&admin.agent, &()).await?;

    let added =
        hand_out(flags, invitation_file(flags, &credential, access), out, admin.add(credential.record()))
            .await?;
    for earlier in admin.status.invitations.iter().filter(|it| it.names == credential.invitation().names) {
        error_line(&escape_control(format!(
            "Note: the earlier invitation for '{}' still works. If you are replacing the machine that has it, run \
             `serf revoke {}`.",
            earlier.names, earlier.id
        )));
    }
    warn_of_unreadable_files();
    if admin.status.audit {
        note(
            "this agent has 'trust_audit'. Set it on the invited machine too, until all members have invitations.",
        );
    }
    if let Some(path) = flags.given_text("out") {
        let file = shell_argument(&path, "FILE");
        note(&format!("copy {file} to the new machine, and run `serf setup {file}` there."));
    }
    require_confirmation(&added)
}

/// The machine's agent reads each `.json` file in its directory at its next start, and fails at one that only root can read.
fn check_place(path: &Path, names: &str) -> Result {
    let is_inside = fs::canonicalize(directory_of(path))
        .is_ok_and(|it| fs::canonicalize(CONFIG_DIR).is_ok_and(|own| it == own));
    if !is_inside || !path.to_string_lossy().ends_with(".json") {
        return Ok(());
    }

    let sources = Sources { files: vec![CONFIG_DIR.into()], ..Sources::default() };
    let config = load(&sources, HostNames::Skip).config;
    let has_other_identity =
        config.node.credential.as_ref().is_some_and(|own| own.invitation().names != names);
    let is_beside_own = Path::new(SETTINGS_FILE).exists() && !path.ends_with(INVITATION);
    if !has_other_identity && !is_beside_own {
        return Ok(());
    }

    let path = path.display();
    Err(format!(
        "This machine's agent would read '{path}' as its own configuration. Save the invitation outside {CONFIG_DIR}. \
         Nothing was changed."
    )
    .into())
}

/// Like [`check_place`], for `> FILE`.
fn check_redirection(names: &str) -> Result {
    // On Linux, this link leads to the file.
    let Ok(path) = fs::canonicalize("/dev/stdout") else { return Ok(()) };

    let result = check_place(&path, names);
    // The shell has created the file, and an empty one would keep the agent from starting too.
    if result.is_err() && fs::metadata(&path).is_ok_and(|file| file.len() == 0) {
        let _ = fs::remove_file(&path);
    }
    result
}

fn no_default_role(status: &Status) -> Failure {
    let roles = status.roles.keys().cloned().collect::<Vec<_>>().join(", ");
    format!(
        "This cluster has no role '{DEFAULT_ROLE}', so choose one with -role: {roles}. To invite machines that may only \
         announce services, first run `serf trust role {DEFAULT_ROLE} -service='*'`."
    )
    .into()
}

/// The gossip key is new, because a revoked machine may know the old ones.
async fn invite_first_member(flags: &Flags, names: &str, role: &str, out: &mut Output) -> Result {
    if role != Role::ADMIN {
        return Err(Failure::Usage(
            "-new needs -role=admin, because a rebuilt cluster has no other role yet.".into(),
        ));
    }

    let credential = create_credential(&read_key(flags)?, names, role).map_err(failed("Error"))?;
    let access = Access { key: keygen::new_key()?, ..Access::default() };
    hand_out(flags, invitation_file(flags, &credential, access), out, async { Ok(()) }).await
}

/// One name has one role. Otherwise a stolen member could take the name, and the DNS records, of a member with more rights.
fn check(status: &Status, names: &str, role: &str) -> Result {
    if !status.roles.contains_key(role) {
        let roles = status.roles.keys().cloned().collect::<Vec<_>>().join(", ");
        return Err(format!(
            "There is no role '{role}'. Define it with `serf trust role {}`, or use one of: {roles}.",
            shell_argument(role, "ROLE")
        )
        .into());
    }

    match status.invitations.iter().find(|other| other.role != role && overlap(names, &other.names)) {
        Some(other) => Err(format!(
            "'{names}' overlaps the invitation '{}', which has the role '{}'. Choose another name, or run `serf revoke {}`.",
            other.names, other.role, other.id
        )
        .into()),
        None => Ok(()),
    }
}

/// Whether two patterns match a common name, in any case of letters.
fn overlap(a: &str, b: &str) -> bool {
    let [a, b] = [a, b].map(str::to_lowercase);
    covers(&a, &b) || covers(&b, &a)
}

/// Whether the pattern `outer` matches every name that `inner` matches.
pub(super) fn covers(outer: &str, inner: &str) -> bool {
    match inner.strip_suffix('*') {
        Some(prefix) => covers_prefix(outer, prefix.as_bytes()),
        None => covers_name(outer, inner.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_overlap_in_any_case_and_order() {
        for (a, b) in [("web-1", "WEB-1"), ("web-*", "Web-1"), ("web-*", "w*"), ("*", "db")] {
            assert!(overlap(a, b) && overlap(b, a), "{a} {b}");
        }
        for (a, b) in [("web-1", "web-10"), ("web-*", "web"), ("web-*", "db-*")] {
            assert!(!overlap(a, b) && !overlap(b, a), "{a} {b}");
        }
    }
}
