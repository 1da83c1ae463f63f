//! The files with which `serf setup -dns` has the machine's resolver ask the agent, and the test of whether it does.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use serfdom_discovery::names::hostname_of;
use serfdom_discovery::shell::shell_word;
use serfdom_support::shell;

use crate::Config;
use crate::setup_files::CONFIG_DIR;

pub const RESOLVED_FILE: &str = "/etc/systemd/system/serf-resolver.service";
pub const DNSMASQ_FILE: &str = "/etc/dnsmasq.d/serf-resolver.conf";

/// The C library asks the next server after 5 s, so this leaves time for one lost packet.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum size of the answer in bytes. It has three short lines for each address.
const ANSWER_MAX: usize = 64 << 10;

/// The machine's own name in the agent's domain, such as `web-1.node.serf`.
#[derive(Clone, derive_more::Display)]
pub struct OwnName(String);

impl OwnName {
    pub fn of(config: &Config) -> Self {
        Self(format!("{}.node.{}", hostname_of(config.settings.node_name.as_bytes()), domain_of(config)))
    }

    /// `getent` takes the same way as other programs, which this static one can't. The address is compared, because a
    /// wildcard in a search domain answers for any name.
    pub async fn resolves_to(&self, ip: IpAddr) -> bool {
        let command = format!("getent ahosts {}", shell_word(&self.0));
        let answer = shell::output(&command, LOOKUP_TIMEOUT, ANSWER_MAX).await.unwrap_or_default();
        String::from_utf8_lossy(&answer).split_whitespace().any(|word| word.parse() == Ok(ip))
    }
}

pub fn domain_of(config: &Config) -> &str {
    config.settings.dns_domain.trim_matches('.')
}

/// Whether this is the agent for which `serf setup -dns` would configure the resolver. A machine can have others.
pub fn is_machines_agent(config: &Config) -> bool {
    config.dns_addr.is_some() && config.file_of("dns_addr").is_some_and(|file| file.starts_with(CONFIG_DIR))
}

/// Whether `serf setup -dns` has configured a resolver.
pub fn is_forwarding() -> bool {
    [RESOLVED_FILE, DNSMASQ_FILE].iter().any(|file| Path::new(file).exists())
}
