//! The agent's configuration: reads files, environment variables and flags, and evaluates them.
//!
//! [`load`] does all of it, for a start, a reload and `serf agent -check-config`. It takes the [`Sources`],
//! and returns the [`Config`] with all errors and warnings as [`Diagnostic`]s. An agent starts only without
//! errors. `docs/reference/configuration.md` in the repository describes the keys.

pub use serfdom::duration;
#[doc(hidden)]
#[expect(deprecated)]
pub use serfdom_config::flag_default;
pub use serfdom_config::{
    CheckSettings, Config, Diagnostic, HandlerObject, HandlerSettings, HostNames, Kind, Loaded, Location,
    Profile, RpcAddress, ServiceSettings, Settings, Sources, cluster_config, cluster_config_with_warnings,
    load,
};

pub mod address {
    //! Addresses in a configuration: `HOST`, `HOST:PORT`, `[IPV6]:PORT`, and a bare IPv6 address.

    pub use serfdom_config::address::{HostNames, resolve};
}

pub mod keyring {
    //! Encryption keys: their base64 form, and the keyring file.

    pub use serfdom_config::keyring::{decode_base64, load_keyring};
}

pub mod tags {
    //! Tags as `KEY=VALUE` on the command line.

    pub use serfdom_config::tags::parse_all;
}
