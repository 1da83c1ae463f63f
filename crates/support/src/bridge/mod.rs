//! The deploy bridge: runs one of root's scripts for an agent that is confined to a sandbox.
//!
//! systemd starts [`serve`] as root for each connection to a socket that only the agent's user can open. The bridge trusts
//! nothing that arrives there, because the agent may be stolen. The agent can't signal root's processes, so it stops a
//! script by closing its side of the connection.
//!
//! | module | job |
//! |---|---|
//! | `wire` | the messages |
//! | `client` | the agent's side |
//! | `server` | root's side |
//! | `script` | decides whether a file may run as root |
//! | `processes` | follows and ends all that a script starts |

#[cfg(target_os = "linux")]
mod client;
#[cfg(target_os = "linux")]
mod processes;
#[cfg(target_os = "linux")]
mod script;
#[cfg(target_os = "linux")]
mod server;
#[cfg(not(target_os = "linux"))]
mod unsupported;
#[cfg(target_os = "linux")]
mod wire;

use serde::{Deserialize, Serialize};
use serfdom_discovery::service::Service;

#[cfg(not(target_os = "linux"))]
pub use self::unsupported::{check, run, serve};
#[cfg(target_os = "linux")]
pub use self::{
    client::{check, run},
    server::serve,
};
use crate::text::logged_name;

/// Where `serf-deploy@.service` looks for scripts.
pub const SCRIPT_DIRECTORY: &str = "/etc/serf/deploy.d";
/// Maximum length of a script's name, in bytes.
const NAME_MAX: usize = 64;

/// What a deploy script is told, whether the bridge runs it or the agent does.
#[derive(Debug, Deserialize, Serialize)]
pub struct Installation {
    version: String,
    service: String,
    id: String,
    port: u16,
}

impl Installation {
    pub fn new(service: &Service, version: &str) -> Self {
        let (id, port) = (service.id.to_string(), service.port);
        Self { version: version.to_owned(), service: service.name.to_string(), id, port }
    }

    pub fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("SERF_DEPLOY_VERSION", self.version.clone()),
            ("SERF_SERVICE_NAME", self.service.clone()),
            ("SERF_SERVICE_ID", self.id.clone()),
            ("SERF_SERVICE_PORT", self.port.to_string()),
        ]
    }
}

/// Accepts only the name of a file directly in the directory of scripts. It also rules out hidden files, and an
/// editor's `web~`.
pub fn check_script_name(name: &str) -> Result<(), String> {
    let shown = logged_name(name.as_bytes());
    if name.contains('/') {
        return Err(format!("'{shown}' has a path; write only the name of a file in {SCRIPT_DIRECTORY}"));
    }

    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    let has_good_start = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if name.len() > NAME_MAX || !has_good_start || !name.chars().all(is_allowed) {
        return Err(format!(
            "'{shown}' is not the name of a script in {SCRIPT_DIRECTORY}; use up to {NAME_MAX} letters, digits, '.', '_' \
             and '-', and begin with a letter or a digit"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_leave_the_directory_or_pick_a_backup() {
        for name in ["web", "web.sh", "2-my_app"] {
            assert_eq!(check_script_name(name), Ok(()));
        }
        for name in ["", ".", "..", "../web", "/bin/sh", "a/b", ".web.swp", "web~", "-web", "web v1", "web\0"]
        {
            assert!(check_script_name(name).is_err(), "{name:?}");
        }
    }
}
