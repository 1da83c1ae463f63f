//! What `serf trust`, `serf invite` and `serf revoke` share: the admin key, the calls, and the file of an invitation.

use std::io;
use std::path::Path;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use serfdom::files::{create_private, replace};
use serfdom::proto::serf::trust::Record;
use serfdom::trust::{AdminKey, Credential, read_admin_key};
use serfdom_client::remote::trust::{
    Access, AddRecord, Added, Administer, Member as Listed, Overview, Publication, Request, TrustStatus,
};
use serfdom_client::remote::{Call, CallError, send, values};
use serfdom_client::{Client, os_error, remote};
use serfdom_discovery::shell::shell_argument;
use serfdom_support::json::to_string_pretty;
use tokio::time::{sleep, timeout};

use crate::command::{Failure, Result};
use crate::config_dir::ADMIN_KEY_FILE;
use crate::connect::connect;
use crate::flags::{Flag, Flags};
use crate::input::read_secret;
use crate::output::{Output, counted, error_line, escape_control, first_of, protect_secret_output, warn};

pub(crate) const ADMIN_KEY: Flag = Flag::text("admin-key", "PATH")
    .or("admin.key")
    .env("SERF_ADMIN_KEY_FILE")
    .help(
        "Read the admin key from this file, or from /etc/serf/admin.key if the default is missing. The key only signs \
         the change, and is never sent to an agent.",
    );

/// The role of an invitation without `-role`. `serf setup -new` defines it.
pub(crate) const DEFAULT_ROLE: &str = "default";

pub(crate) const JOIN: Flag = Flag::list("join", "ADDRESS").help(
    "Have the invited machine join this address. By default, it gets the addresses of a few live members.",
);

pub(crate) const BIND: Flag = Flag::text("bind", "ADDRESS")
    .help("Have the invited agent listen on this address, such as 0.0.0.0. The Debian package listens only on loopback.");

pub(crate) const OUT: Flag = Flag::text("out", "PATH")
    .help("Write the invitation to this new file, which only you can read, instead of printing it.");

/// The number of members that a message names.
pub(crate) const NAMED_MAX: usize = 10;
/// This many of the longest names fit into a request.
const NAMES_PER_REQUEST: usize = 500;

/// An agent that takes longer for a record is signing many values.
const QUICK: Duration = Duration::from_secs(2);

/// A connection to an agent with an identity, and the admin key of its cluster.
pub(crate) struct Admin {
    pub(crate) agent: Client,
    pub(crate) key: AdminKey,
    pub(crate) status: Overview,
}

impl Admin {
    pub(crate) async fn connect(flags: &Flags) -> Result<Self> {
        let path = key_path(flags);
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
    pub(crate) fn require_peers(&self, flags: &Flags, is_target: impl Fn(&str) -> bool) -> Result {
        let Overview { node, expired, .. } = &self.status;
        let has_peer =
            self.status.members().any(|it| it.is_alive() && it.name != *node && !is_target(&it.name));
        let lost: Vec<_> = expired.iter().filter(|name| !is_target(name)).map(escape_control).collect();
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
    pub(crate) async fn add(&self, record: &Record) -> Result<Added> {
        self.publish(record, None, false).await
    }

    /// Like [`Admin::add`], with the conditions of a [`Publication`]. An agent of version 0.2 checks none.
    pub(crate) async fn publish(&self, record: &Record, base: Option<u64>, is_forced: bool) -> Result<Added> {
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

fn key_path(flags: &Flags) -> String {
    let path = flags.text("admin-key");
    let is_chosen = flags.is_set("admin-key") || Path::new(&path).exists();
    // An ordinary user can't look into that directory, and should hear that from the attempt.
    let is_missing = Path::new(ADMIN_KEY_FILE).try_exists().is_ok_and(|exists| !exists);
    if is_chosen || is_missing { path } else { ADMIN_KEY_FILE.to_owned() }
}

pub(crate) fn read_key(flags: &Flags) -> Result<AdminKey> {
    let path = key_path(flags);
    match std::fs::metadata(&path).map_err(|error| error.kind()) {
        Err(io::ErrorKind::NotFound) => Err(format!(
            "There is no admin key in '{path}'. Run this on the machine that began the cluster, or name a copy of \
             its key with -admin-key."
        )
        .into()),
        Err(io::ErrorKind::PermissionDenied) => Err(format!(
            "You may not read the admin key in '{path}'. Use sudo, or name another copy with -admin-key."
        )
        .into()),
        _ => read_key_file(&path),
    }
}

pub(crate) fn read_key_file(path: &str) -> Result<AdminKey> {
    let text = read_secret("admin key", path)?.text;
    read_admin_key(&text).map_err(|error| format!("Error reading the admin key in '{path}': {error}").into())
}

/// The type of the response depends on the request.
pub(crate) async fn request<T: DeserializeOwned>(agent: &Client, request: Request) -> Result<T> {
    remote::call(agent, Administer::NAME, &request)
        .await
        .map_err(|error| failure(&error, "is too old for this command"))
}

/// Waits until the live members have the agent's records. Returns the escaped names of those that have not confirmed it.
pub(crate) async fn await_live_members(agent: &Client) -> Result<Vec<String>> {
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
pub(crate) async fn await_members(agent: &Client, names: &[String]) -> Result<Vec<String>> {
    let mut lagging = Vec::new();
    for names in names.chunks(NAMES_PER_REQUEST) {
        lagging.extend(request::<Vec<String>>(agent, Request::Confirm(names.to_vec())).await?);
    }
    Ok(lagging)
}

/// Points out the values that still need a signature. New signatures may take a moment to reach the members that retain them.
pub(crate) async fn warn_of_retained(agent: &Client) {
    let deadline = tokio::time::Instant::now() + QUICK;
    while let Ok(Some(status)) = values::status(agent).await {
        let command = match status.retained_elsewhere.first() {
            _ if status.retained > 0 => "serf trust adopt".to_owned(),
            Some(member) => format!("serf trust adopt {}", shell_argument(member, "NODE")),
            None => return,
        };
        if tokio::time::Instant::now() >= deadline {
            return warn(&format!(
                "some values are retained without a valid signature. To list them, run `{command} -dry-run` on an admin"
            ));
        }
        sleep(QUICK / 20).await;
    }
}

pub(crate) async fn call<C>(agent: &Client, request: &C::Request) -> Result<C::Response>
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

pub(crate) async fn required_status(agent: &Client) -> Result<Overview> {
    let status = call::<TrustStatus>(agent, &()).await?;
    status.ok_or_else(|| {
        "The agent has no identity. `serf setup -new` begins a new cluster. For a running one, run \
         `serf trust init NAME > FILE`, and restart the agent with that file."
            .into()
    })
}

/// Fails if no other member has confirmed a change that is in effect on the agent.
pub(crate) fn require_confirmation(added: &Added) -> Result {
    let Some(reason) = &added.unconfirmed else { return Ok(()) };
    let remedy = "Keep the agent running, and run `serf doctor`";
    Err(format!(
        "The change is in effect on this agent, but may not have spread: {}. {remedy}.",
        escape_control(reason)
    )
    .into())
}

/// Lists the values that the agent has signed anew.
pub(crate) fn print_signed(added: &Added, heading: &str, out: &mut Output) {
    if added.count == 0 {
        return;
    }

    out.line_unless_json(format!("==> Kept {} {heading}:", counted(added.count as u64, "value")));
    print_keys(added, out);
}

pub(crate) fn print_keys(added: &Added, out: &mut Output) {
    for key in &added.keys {
        out.line_unless_json(format!("    {}", escape_control(key)));
    }
    if added.count > added.keys.len() {
        out.line_unless_json(format!("    and {} more", added.count - added.keys.len()));
    }
}

/// Refuses a change that affects these members, unless `-force` is set. `harm` continues "This".
pub(crate) fn require_force<'a>(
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

/// The configuration file for an invited machine, with the values of `-join` and `-bind`.
pub(crate) fn invitation_file(flags: &Flags, credential: &Credential, mut access: Access) -> String {
    if flags.given("join").is_some() {
        access.seeds = flags.list(&["join"]);
    }

    let mut file = invitation_settings(credential, access);
    if let Some(bind) = flags.given_text("bind") {
        file["bind"] = bind.into();
    }
    to_string_pretty(&file)
}

pub(crate) fn invitation_settings(credential: &Credential, access: Access) -> Value {
    let mut file = json!({});
    let names = &credential.invitation().names;
    if !names.ends_with('*') {
        file["node_name"] = names.as_str().into();
    }
    if !access.key.is_empty() {
        file["encrypt_key"] = access.key.into();
    }
    if !access.label.is_empty() {
        file["gossip"] = json!({"label": access.label});
    }
    if !access.seeds.is_empty() {
        file["retry_join"] = access.seeds.into();
    }
    file["identity"] = credential.to_text().as_str().into();
    file
}

/// Hands an invitation out, unless `commit` fails. The file of `-out` is written first, so that a wrong path changes nothing.
pub(crate) async fn hand_out<T>(
    flags: &Flags,
    invitation: String,
    out: &mut Output,
    commit: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Some(path) = flags.given_text("out") else {
        let result = commit.await?;
        protect_secret_output();
        out.line(invitation);
        return Ok(result);
    };

    write_secret(&path, &(invitation + "\n")).map_err(|error| {
        format!("Error writing the invitation to '{path}': {}. Nothing was changed.", os_error(&error))
    })?;
    commit.await.inspect_err(|_| drop(std::fs::remove_file(&path)))
}

/// Writes a new file that only its owner can read. It never replaces one, which may be the only admin key of a cluster.
pub(crate) fn write_secret(path: &str, text: &str) -> io::Result<()> {
    // The empty file takes the name. Its replacement also syncs the directory.
    create_private(Path::new(path))?;
    replace(Path::new(path), text.as_bytes()).inspect_err(|_| drop(std::fs::remove_file(path)))
}
