//! Commands that change or list the keys of all members, and the [rotation] that combines them.

mod direct;
mod faults;
mod gossip;
mod plan;
pub(crate) mod rotation;

use serfdom::{KeyReport, Member, Name, Serf, Status};
use serfdom_config::Config;
use serfdom_config::keyring::decode_base64;
use serfdom_support::text::logged_name;
use zeroize::Zeroizing;

pub(super) use self::direct::renew_proof;
use self::faults::first_of;

/// A key in base64, as a client has sent it.
pub type EncodedKey = Zeroizing<String>;

/// What a client asks of all members.
pub enum KeyCommand {
    Install(EncodedKey),
    Use(EncodedKey),
    Remove(EncodedKey),
    List,
}

/// The responses of the members. Some of them may be errors: see [`KeyReport::check`].
pub struct KeyOutcome {
    pub report: KeyReport,
    /// Texts about the members that have missed a change, or that lose it at a restart.
    pub warnings: Vec<String>,
}

/// Why a command was not sent to the members.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("{0}")]
    NotBase64(String),
    #[error(transparent)]
    Node(#[from] serfdom::Error),
}

impl KeyCommand {
    pub fn is_change(&self) -> bool {
        !matches!(self, Self::List)
    }

    pub(super) async fn execute(self, serf: &Serf) -> Result<KeyOutcome, KeyError> {
        log::info!(target: "agent", "Initiating {}", self.description());
        let report = match &self {
            Self::Install(key) => serf.keys().install(&decode(key)?).await?,
            Self::Use(key) => serf.keys().use_primary(&decode(key)?).await?,
            Self::Remove(key) => serf.keys().remove(&decode(key)?).await?,
            Self::List => serf.keys().list().await?,
        };

        let warnings = if self.is_change() {
            let mut unlisted = [serf.absent_members(), serf.expired_members()].concat();
            unlisted.retain(|name| serf.member(name).is_none());
            warnings(&report, &serf.members(), &unlisted)
        } else {
            Vec::new()
        };
        for warning in &warnings {
            log::warn!(target: "agent", "{warning}");
        }
        Ok(KeyOutcome { report, warnings })
    }

    fn description(&self) -> &'static str {
        match self {
            Self::Install(_) => "key installation",
            Self::Use(_) => "primary key change",
            Self::Remove(_) => "key removal",
            Self::List => "key listing",
        }
    }
}

/// Whether a node with this configuration and a key exchanges only encrypted messages.
pub(super) fn enforces_encryption(config: &Config) -> bool {
    let gossip = &config.node.serf.gossip;
    gossip.verify_incoming && gossip.verify_outgoing
}

fn decode(key: &EncodedKey) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    decode_base64(key).map(Zeroizing::new).map_err(KeyError::NotBase64)
}

/// Names the members that have missed a change, and those that lose it at a restart.
fn warnings(report: &KeyReport, members: &[Member], unlisted: &[Name]) -> Vec<String> {
    // No member has applied the change.
    if report.num_err == report.num_resp {
        return Vec::new();
    }

    let mut absent: Vec<_> =
        unlisted.iter().map(|name| format!("{} (failed)", logged_name(name.as_bytes()))).collect();
    let mut silent = Vec::new();
    for member in members {
        if report.stores_keys.contains_key(&member.name) || report.messages.contains_key(&member.name) {
            continue;
        }
        let name = logged_name(member.name.as_bytes());
        match member.status {
            Status::Failed | Status::Left => absent.push(format!("{name} ({})", member.status)),
            _ => silent.push(name),
        }
    }

    let mut without_file = Vec::new();
    let mut unknown = Vec::new();
    for (name, stores_keys) in &report.stores_keys {
        match stores_keys {
            Some(true) => {}
            Some(false) => without_file.push(logged_name(name.as_bytes())),
            None => unknown.push(logged_name(name.as_bytes())),
        }
    }

    let mut warnings = Vec::new();
    let mut warn = |names: &[String], fact: &str, remedy: &str| {
        if !names.is_empty() {
            warnings.push(format!("these members {fact}: {}; {remedy}", first_of(names)));
        }
    };
    warn(&absent, "have missed the key change", "they need the new keys before they return");
    warn(&silent, "have not responded, and may have missed the key change", "repeat the command");
    warn(
        &without_file,
        "have no keyring_file, and lose the key change at a restart",
        "change their configuration too",
    );
    warn(
        &unknown,
        "do not report whether they have a keyring_file",
        "without one, they lose the key change at a restart",
    );
    warnings
}
