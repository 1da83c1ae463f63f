//! What `serf trust`, `serf invite` and `serf revoke` share: the admin key, the calls, and the file of an invitation.

use std::path::Path;

use base64ct::{Base64, Encoding};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::proto::serf::trust::Record;
use serfdom::trust::{AdminKey, Credential, read_admin_key};
use serfdom_agent::command_line::to_string_pretty;
use serfdom_client::remote::trust::{Access, Added, Member as Listed, Status};
use serfdom_client::remote::wire::{UNKNOWN_CALL, name};
use serfdom_client::remote::{self, CallError};

use super::*;

pub(super) const ADMIN_KEY: Flag = Flag::text("admin-key", "PATH")
    .or("admin.key")
    .env("SERF_ADMIN_KEY_FILE")
    .help("The file with the admin key. It signs the change, and no agent receives it.");

pub(super) const JOIN: Flag = Flag::list("join", "ADDRESS")
    .help("Let the invited machine join this address. Default: those of some live members.");

pub(super) const BIND: Flag = Flag::text("bind", "ADDRESS")
    .help("Let the invited agent listen on this address, such as 0.0.0.0. The Debian package listens only on loopback.");

/// The number of members that a message names.
const NAMED_MAX: usize = 10;

/// An agent that takes longer for a record is signing many values.
const QUICK: Duration = Duration::from_secs(2);

/// A connection to an agent with an identity, and the admin key of its cluster.
pub(super) struct Admin {
    pub(super) agent: Client,
    pub(super) key: AdminKey,
    pub(super) status: Status,
}

impl Admin {
    pub(super) async fn connect(flags: &Flags) -> Result<Self> {
        let path = flags.text("admin-key");
        if !Path::new(&path).exists() {
            return Err(format!(
                "There is no admin key in '{path}'. Name the file of `serf trust init` with -admin-key."
            )
            .into());
        }
        let text = read_secret("admin key", &path)?.text;
        let key = read_admin_key(&text)
            .map_err(|error| format!("Error reading the admin key in '{path}': {error}"))?;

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

    /// Passes a record to the agent, and waits until it has spread.
    pub(super) async fn add(&self, record: &Record) -> Result<Added> {
        let body = Base64::encode_string(&record.to_bytes());
        let mut added = std::pin::pin!(call(&self.agent, name::TRUST_ADD, &body));
        if let Ok(result) = timeout(QUICK, &mut added).await {
            return result;
        }

        error_line(
            "==> Waiting until the agent has signed the affected values, and another member has them...",
        );
        added.await
    }
}

pub(super) async fn call<T: DeserializeOwned>(
    agent: &Client,
    name: &str,
    body: &impl Serialize,
) -> Result<T> {
    remote::call(agent, name, body).await.map_err(|error| {
        let text = error.to_string();
        if matches!(error, CallError::Unsupported) || text.contains(UNKNOWN_CALL) {
            return "Error: the agent has no invitations; upgrade it to this version of Serfdom".into();
        }
        format!("Error: {}", escape_control(text)).into()
    })
}

pub(super) async fn required_status(agent: &Client) -> Result<Status> {
    let status: Option<Status> = call(agent, name::TRUST_STATUS, &()).await?;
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
