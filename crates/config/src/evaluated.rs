//! The configuration of an agent: the result of the evaluation.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use serfdom_discovery::check::Check;
use serfdom_discovery::definition::Definition;
use serfdom_discovery::locality::Locality;
use serfdom_templates::Template;

use crate::address::host_of;
use crate::certificate::Certificate;
use crate::followed::Following;
use crate::handlers::EventHandlers;
use crate::profile::Profile;
use crate::settings::Settings;
use crate::tokens::Token;
use crate::values::Values;

/// The configuration of an agent. [`load`](crate::load) creates it.
///
/// [`Config::settings`] has the values as written. The other fields have the results of their evaluation, so
/// a change of a setting does not change them.
///
/// ```
/// # use serfdom_config::{HostNames, Profile, Sources, load};
/// let flags = vec![("profile", "profile", "wan".into()), ("http-addr", "http_addr", ":8080".into())];
/// let sources = Sources { flags, ..Sources::default() };
/// let config = load(&sources, HostNames::Skip).into_config()?;
///
/// assert_eq!(config.profile, Profile::Wan);
/// assert_eq!(config.settings.http_addr, ":8080");
/// assert_eq!(config.http_addr, Some("127.0.0.1:8080".parse()?));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, derive_more::Debug)]
pub struct Config {
    /// The settings as written, with defaults.
    pub settings: Settings,
    /// The configuration of the node, with its addresses, tags and keys.
    pub node: serfdom::Config,
    #[doc(hidden)]
    pub following: Following,
    /// The profile, which sets the timings of gossip.
    pub profile: Profile,
    /// The minimum level of log messages.
    pub log_level: log::Level,
    /// Whether the log and all other output is one JSON object per line.
    pub is_log_json: bool,
    /// The event handlers, with their time limits.
    pub event_handlers: EventHandlers,
    /// The address of the RPC listener.
    pub rpc_addr: RpcAddress,
    /// Whether every local user can connect to the Unix socket of `rpc_addr`.
    #[doc(hidden)]
    pub rpc_socket_public: bool,
    /// The address of the HTTP listener. `None`: the API is disabled.
    pub http_addr: Option<SocketAddr>,
    /// The address of the DNS server. `None`: the server is disabled.
    pub dns_addr: Option<SocketAddr>,
    #[doc(hidden)]
    pub dns_answers: DnsAnswers,
    /// The address of Consul's API. `None`: the API is disabled.
    #[doc(hidden)]
    pub consul_addr: Option<SocketAddr>,
    #[doc(hidden)]
    pub consul_datacenter: String,
    /// The certificate of both HTTP listeners. `None`: they serve plain HTTP.
    #[debug(skip)]
    #[doc(hidden)]
    pub tls: Option<Certificate>,
    #[doc(hidden)]
    pub locality: Locality,
    /// Whether the agent rejects the drains and restarts that other members request.
    #[doc(hidden)]
    pub disable_remote_maintenance: bool,
    /// Whether other hosts need no token for values and deploys.
    #[doc(hidden)]
    pub open_network: bool,
    /// The disks that a client's write must reach, unless it asks for copies.
    #[doc(hidden)]
    pub write_disks: usize,
    /// Whether a leave that a signal has caused ends at the next start.
    #[doc(hidden)]
    pub rejoins_after_signal: bool,
    #[doc(hidden)]
    pub checks: Vec<Check>,
    #[doc(hidden)]
    pub services: Vec<Definition>,
    #[doc(hidden)]
    pub templates: Vec<Template>,
    #[debug(skip)]
    #[doc(hidden)]
    pub tokens: Vec<Token>,
    /// The warnings about these settings, for the list of problems.
    #[debug(skip)]
    #[doc(hidden)]
    pub warnings: Vec<String>,
    /// The values of all keys with their sources, for `-check-config` and for the comparison of a reload.
    #[debug(skip)]
    pub(crate) values: Values,
}

impl Config {
    /// The file that sets a key last, or an item of a list such as `tokens[1]`. `None` if no file does.
    #[doc(hidden)]
    pub fn file_of(&self, key: &str) -> Option<&Path> {
        self.values.file_of(key)
    }

    /// Whether the bound address was taken from `interface`, so that it should change with that interface's address.
    #[doc(hidden)]
    pub fn follows_interface(&self) -> bool {
        self.settings.follows_interface()
    }
}

impl Settings {
    pub(crate) fn follows_interface(&self) -> bool {
        let host = host_of(&self.bind).trim_matches(['[', ']']);
        let is_wildcard = host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        is_wildcard && !self.interface.is_empty()
    }
}

/// The settings of the DNS server that a reload can change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DnsAnswers {
    /// Whether an instance is left out while one of its checks warns.
    pub only_passing: bool,
    /// The most addresses in an answer.
    pub address_limit: Option<NonZeroUsize>,
}

/// The address of the RPC listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RpcAddress {
    /// A TCP address.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}
