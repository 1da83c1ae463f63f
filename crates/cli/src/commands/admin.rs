//! What `serf trust`, `serf invite` and `serf revoke` share: the admin key, the calls, and the file of an invitation.

use std::io;
use std::path::Path;

use base64ct::{Base64, Encoding};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::files::{create_private, replace};
use serfdom::proto::serf::trust::Record;
use serfdom::trust::{AdminKey, Credential, read_admin_key};
use serfdom_agent::command_line::to_string_pretty;
use serfdom_client::os_error;
use serfdom_client::remote::trust::{
    Access, AddRecord, Added, Administer, Member as Listed, Overview, Publication, Request, TrustStatus,
};
use serfdom_client::remote::{self, Call, CallError, send, values};

use super::*;
use crate::output::warn_if_stdout_is_readable;

pub(super) const ADMIN_KEY: Flag = Flag::text("admin-key", "PATH")
    .or("admin.key")
    .env("SERF_ADMIN_KEY_FILE")
    .help("Read the admin key from this file. The key only signs the change, and is never sent to an agent.");

pub(super) const JOIN: Flag = Flag::list("join", "ADDRESS").help(
    "Have the invited machine join this address. By default, it gets the addresses of a few live members.",
);

pub(super) const BIND: Flag = Flag::text("bind", "ADDRESS")
    .help("Have the invited agent listen on this address, such as 0.0.0.0. The Debian package listens only on loopback.");

pub(super) const OUT: Flag = Flag::text("out", "PATH")
    .help("Write the invitation to this new file, which only you can read, instead of printing it.");

/// The number of members that a message names.
pub(super) const NAMED_MAX: usize = 10;
/// This many of the longest names fit into a request.
const NAMES_PER_REQUEST: usize = 500;

/// An agent that takes longer for a record is signing many values.
const QUICK: Duration = Duration::from_secs(2);

/// A connection to an agent with an identity, and the admin key of its cluster.
pub(super) struct Admin {
    pub(super) agent: Client,
    pub(super) key: AdminKey,
    pub(super) status: Overview,
}

impl Admin {
    pub(super) async fn connect(flags: &Flags) -> Result<Self> {
        let path = flags.text("admin-key");
        let key = read_key(flags)?;
        let agent = connect(flags).await?;
        let status = required_status(&agent).await?;
        let cluster = format!("{:016x}", key.cluster());
        if cluster != status.cluster {
            let of_agent = &status.cluster;
            return Err(format!(
                "'{path}' is the admin key of the cluster {cluster}, but the agent is in {of_agent}."
            )
            .into());
        }
        Ok(Self { agent, key, status })
    }

    /// Refuses a change that no other member would get, unless `-force` is set. The agent has stopped waiting for its
    /// former peers, but they may be running without it. Those that `is_target` selects don't need the change.
    pub(super) fn require_peers(&self, flags: &Flags, is_target: impl Fn(&str) -> bool) -> Result {
        let Overview { node, expired, .. } = &self.status;
        let has_peer =
            self.status.members().any(|it| it.is_alive() && it.name != *node && !is_target(&it.name));
        let lost = Vec::from_iter(expired.iter().filter(|name| !is_target(name)).map(escape_control));
        if has_peer || lost.is_empty() || flags.is_on("force") {
            return Ok(());
        }
        Err(format!(
            "Nothing was changed, because this agent has no peers and may be cut off from these members: {}. Reconnect \
             it, or run the command on another admin. If they are gone for good, add -force.",
            first_of(&lost, NAMED_MAX)
        )
        .into())
    }

    /// Passes a record to the agent, and waits until it has spread.
    pub(super) async fn add(&self, record: &Record) -> Result<Added> {
        self.publish(record, None, false).await
    }

    /// Like [`Admin::add`], with the conditions of a [`Publication`]. An agent of version 0.2 checks none.
    pub(super) async fn publish(&self, record: &Record, base: Option<u64>, is_forced: bool) -> Result<Added> {
        let record = Base64::encode_string(&record.to_bytes());
        let mut added = std::pin::pin!(async {
            if self.status.takes_requests {
                request(&self.agent, Request::Publish(Publication::new(record, base, is_forced))).await
            } else {
                call::<AddRecord>(&self.agent, &record).await
            }
        });
        if let Ok(result) = timeout(QUICK, &mut added).await {
            return result;
        }

        error_line(
            "==> Waiting until the agent has signed the affected values, and its peers have stored them...",
        );
        added.await
    }
}

pub(super) fn read_key(flags: &Flags) -> Result<AdminKey> {
    let path = flags.text("admin-key");
    if !Path::new(&path).exists() {
        return Err(format!(
            "There is no admin key in '{path}'. Name the file of `serf trust init` with -admin-key."
        )
        .into());
    }
    let text = read_secret("admin key", &path)?.text;
    let key =
        read_admin_key(&text).map_err(|error| format!("Error reading the admin key in '{path}': {error}"))?;
    Ok(key)
}

/// The type of the response depends on the request.
pub(super) async fn request<T: DeserializeOwned>(agent: &Client, request: Request) -> Result<T> {
    remote::call(agent, Administer::NAME, &request)
        .await
        .map_err(|error| failure(&error, "is too old for this command"))
}

/// Waits until the live members have the agent's records. Returns the escaped names of those that have not confirmed it.
pub(super) async fn await_live_members(agent: &Client) -> Result<Vec<String>> {
    let live = |status: Overview| {
        Vec::from_iter(
            status
                .members()
                .filter(|it| it.status == "alive" && it.name != status.node)
                .map(|it| it.name.clone()),
        )
    };
    let lagging = await_members(agent, &live(required_status(agent).await?)).await?;

    // A member that has failed meanwhile catches up when it returns.
    let still_live = live(required_status(agent).await?);
    Ok(lagging.iter().filter(|name| still_live.contains(name)).map(escape_control).collect())
}

/// Returns those of these members that have not confirmed in time that they have the agent's records.
pub(super) async fn await_members(agent: &Client, names: &[String]) -> Result<Vec<String>> {
    let mut lagging = Vec::new();
    for names in names.chunks(NAMES_PER_REQUEST) {
        lagging.extend(request::<Vec<String>>(agent, Request::Confirm(names.to_vec())).await?);
    }
    Ok(lagging)
}

/// Points out the values that still need a signature. New signatures may take a moment to reach the members that retain them.
pub(super) async fn warn_of_retained(agent: &Client) {
    let deadline = tokio::time::Instant::now() + QUICK;
    while let Ok(Some(status)) = values::status(agent).await {
        let command = match status.retained_elsewhere.first() {
            _ if status.retained > 0 => "serf trust adopt".to_owned(),
            Some(member) => format!("serf trust adopt {}", shell_argument(member, "NODE")),
            None => return,
        };
        if tokio::time::Instant::now() >= deadline {
            return info::warn(&format!(
                "some values are retained without a valid signature. To list them, run `{command} -dry-run` on an admin"
            ));
        }
        sleep(QUICK / 20).await;
    }
}

pub(super) async fn call<C>(agent: &Client, request: &C::Request) -> Result<C::Response>
where
    C: Call<Request: Serialize, Response: DeserializeOwned>,
{
    send::<C>(agent, request).await.map_err(|error| failure(&error, "has no invitations"))
}

/// `lack` is what is wrong with an agent that doesn't have the call.
fn failure(error: &CallError, lack: &str) -> Failure {
    match error.is_too_old() {
        true => format!("Error: the agent {lack}; upgrade it to this version of Serfdom").into(),
        false => format!("Error: {}", escape_control(error.to_string())).into(),
    }
}

pub(super) async fn required_status(agent: &Client) -> Result<Overview> {
    let status = call::<TrustStatus>(agent, &()).await?;
    status.ok_or_else(|| {
        "The agent has no identity. Run `serf trust init NAME > FILE`, and restart the agent with that file.".into()
    })
}

/// Fails if no other member has confirmed a change that is in effect on the agent.
pub(super) fn require_confirmation(added: &Added) -> Result {
    let Some(reason) = &added.unconfirmed else { return Ok(()) };
    let remedy = "Keep the agent running, and run `serf doctor`";
    Err(format!(
        "The change is in effect on this agent, but may not have spread: {}. {remedy}.",
        escape_control(reason)
    )
    .into())
}

/// Lists the values that the agent has signed anew.
pub(super) fn print_signed(added: &Added, heading: &str, out: &mut Output) {
    if added.count == 0 {
        return;
    }

    out.line_unless_json(format!("==> Kept {} {heading}:", counted(added.count as u64, "value")));
    print_keys(added, out);
}

pub(super) fn print_keys(added: &Added, out: &mut Output) {
    for key in &added.keys {
        out.line_unless_json(format!("    {}", escape_control(key)));
    }
    if added.count > added.keys.len() {
        out.line_unless_json(format!("    and {} more", added.count - added.keys.len()));
    }
}

/// Refuses a change that affects these members, unless `-force` is set. `harm` continues "This".
pub(super) fn require_force<'a>(
    flags: &Flags,
    members: impl Iterator<Item = &'a Listed>,
    harm: &str,
) -> Result {
    let names: Vec<String> = members.map(|member| escape_control(&member.name)).collect();
    if names.is_empty() || flags.is_on("force") {
        return Ok(());
    }
    Err(format!("This {harm}: {}. Nothing was changed. To go on, add -force.", first_of(&names, NAMED_MAX))
        .into())
}

/// The configuration file for an invited machine.
pub(super) fn invitation_file(flags: &Flags, credential: &Credential, access: Access) -> String {
    let mut file = json!({});
    let names = &credential.invitation().names;
    if !names.ends_with('*') {
        file["node_name"] = names.as_str().into();
    }
    if let Some(bind) = flags.given_text("bind") {
        file["bind"] = bind.into();
    }
    if !access.key.is_empty() {
        file["encrypt_key"] = access.key.into();
    }
    if !access.label.is_empty() {
        file["gossip"] = json!({"label": access.label});
    }

    let given = flags.list(&["join"]);
    let seeds = if given.is_empty() { access.seeds } else { given };
    if !seeds.is_empty() {
        file["retry_join"] = seeds.into();
    }
    file["identity"] = credential.to_text().as_str().into();
    to_string_pretty(&file)
}

/// Hands an invitation out, unless `commit` fails. The file of `-out` is written first, so that a wrong path changes nothing.
pub(super) async fn hand_out<T>(
    flags: &Flags,
    invitation: String,
    out: &mut Output,
    commit: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Some(path) = flags.given_text("out") else {
        let result = commit.await?;
        out.line(invitation);
        warn_if_stdout_is_readable("Run `chmod 600` on it, and use -out=FILE next time.");
        return Ok(result);
    };

    write_secret(&path, &(invitation + "\n")).map_err(|error| {
        format!("Error writing the invitation to '{path}': {}. Nothing was changed.", os_error(&error))
    })?;
    commit.await.inspect_err(|_| drop(std::fs::remove_file(&path)))
}

/// Writes a new file that only its owner can read. It never replaces one, which may be the only admin key of a cluster.
pub(super) fn write_secret(path: &str, text: &str) -> io::Result<()> {
    // The empty file takes the name. Its replacement also syncs the directory.
    create_private(Path::new(path))?;
    replace(Path::new(path), text.as_bytes()).inspect_err(|_| drop(std::fs::remove_file(path)))
}
