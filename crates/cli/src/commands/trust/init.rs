//! `serf trust init`: creates the admin key, and the first invitation.

use std::io::ErrorKind;

use serfdom::trust::{AdminKey, Role, create_credential, generate_admin_key};
use serfdom_client::os_error;
use serfdom_client::remote::trust::{Access, ClusterAccess, TrustStatus};

use crate::admin::{call, hand_out, invitation_file, write_secret};
use crate::command::{Failure, Result, failed};
use crate::commands::keygen::new_key;
use crate::connect::connect;
use crate::flags::Flags;
use crate::output::{Output, error_line};

pub(super) async fn run(flags: &Flags, names: &str, out: &mut Output) -> Result {
    let key = generate_admin_key().map_err(failed("Error"))?;
    let credential = create_credential(&key, names, Role::ADMIN).map_err(failed("Error"))?;
    let is_new = flags.is_on("new");
    let access =
        if is_new { Access { key: new_key()?, ..Access::default() } } else { access_of_agent(flags).await? };

    let path = flags.text("admin-key");
    hand_out(flags, invitation_file(flags, &credential, access), out, async { write_key(&path, &key) })
        .await?;

    error_line(&format!(
        "==> Wrote the admin key to '{path}'. Keep a copy off this machine, and give it to no agent."
    ));
    if !is_new {
        error_line(
            "==> Add the invitation and \"trust_audit\": true to the agent's configuration, and run `serf restart`.",
        );
    }
    Ok(())
}

async fn access_of_agent(flags: &Flags) -> Result<Access> {
    let agent = connect(flags).await.map_err(|failure| match failure {
        Failure::Message(text) => format!("{text}\nTo begin a new cluster, add -new.").into(),
        other => other,
    })?;

    let status = call::<TrustStatus>(&agent, &()).await?;
    if let Some(status) = status.filter(|_| !flags.is_on("force")) {
        return Err(format!(
            "The cluster {} has an admin key already, and `serf invite` adds a machine. With another key, all members \
             need new invitations. To go on, add -force.",
            status.cluster
        )
        .into());
    }
    call::<ClusterAccess>(&agent, &()).await
}

fn write_key(path: &str, key: &AdminKey) -> Result {
    let mut line = key.to_text();
    line.push('\n');

    write_secret(path, &line).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => {
            format!("'{path}' exists already. `serf invite` adds a machine to its cluster; -admin-key names another file.").into()
        }
        _ => format!("Error writing the admin key to '{path}': {}", os_error(&error)).into(),
    })
}
