//! Decentralized cluster membership, failure detection and events, as a library. It speaks the protocol of
//! HashiCorp's Serf, so nodes of both implementations can form one cluster.
//!
//! This program starts a node, joins a cluster and prints events:
//!
//! ```no_run
//! use serfdom::{Config, Serf};
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // A seed that can't be joined is tried again, so only the log tells you about it.
//!     env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));
//!
//!     let mut args = std::env::args().skip(1);
//!     let name = args.next().ok_or("a name is missing")?;
//!     let mut config = Config { bind: "127.0.0.1:0".parse()?, ..Config::local(name.as_str()) };
//!     config.join.start = args.collect();
//!     let (serf, mut events) = Serf::start(config).await?;
//!     println!("{} at {}", serf.name(), serf.local_addr());
//!     while let Some(event) = events.recv().await {
//!         println!("{event}");
//!     }
//!     Ok(())
//! }
//! ```
//!
//! Start it with `cargo run -- one`. Then start a second node with `cargo run -- two` and the address that
//! the first one printed. The program needs these dependencies:
//!
//! ```toml
//! env_logger = "0.11"
//! serfdom = { path = "../serfdom/crates/serfdom" } # your copy of the repository
//! tokio = { version = "1", features = ["rt", "macros"] }
//! ```
//!
//! # What most programs need
//!
//! | item | use it to |
//! |---|---|
//! | [`Config`] | choose the name, the address, the timings and the keys. Begin with [`Config::lan`]. |
//! | [`Serf::start`] | start a node, and get its handle |
//! | [`JoinConfig`] | find the cluster, and find it again after its seeds have restarted. [`Serf::join`] tries only once. |
//! | [`Serf::watch_members`] | **follow the members.** It gives you the current list and each later one, so you miss nothing. |
//! | [`Serf::set_tag`] | tell the others what this node is for |
//! | [`services`] | announce a service, and pick a healthy instance of another (feature `services`) |
//! | [`Serf::values`] | read, write and watch the key-value store |
//! | [`Event`] | receive user events and queries, which [`Serf::user_event`] and [`Serf::query`] send |
//! | [`Serf::leave`] | say goodbye before you exit |
//! | [`Serf::closed`] | notice that the node has stopped by itself. [`Serf::close_reason`] says why. |
//!
//! # Everything else
//!
//! | to | see |
//! |---|---|
//! | read settings from a file or the environment | [`Settings`] (feature `config`) |
//! | avoid unreachable members, and see why one has failed | [`Serf::conditions`], [`TransitionObserver`] |
//! | publish kilobytes about this node, and read those of all members | [`Serf::member_states`] |
//! | send a request to one member, and answer it | [`Serf::request`], [`Serf::incoming_requests`] |
//! | remove a failed member | [`Serf::force_leave`] |
//! | encrypt, and change keys | `gossip.keys` in [`Config`], [`Serf::keys`] |
//! | limit what each member may do, and revoke one | [`trust`] (feature `trust`) |
//! | estimate round-trip times | [`Serf::rtt`] |
//! | decide which nodes may be members, and more | [`Policies`] |
//! | use gossip without Serf | [`Membership`], with an optional [`Delegate`] |
//! | use custom types for names or addresses | [`Serf`] with parameters: [`Identity`], [`NodeAddress`] |
//! | test repeatably, with delay, loss, partitions and crashes | [`transport::Memory`] |
//! | replace tokio, the network or name resolution | [`runtime`], [`transport`], [`Resolver`] |
//!
//! # Features
//!
//! | feature | adds |
//! |---|---|
//! | `tokio` | nodes that run on the current tokio runtime; the only default feature |
//! | `smol` | nodes that run on smol (`runtime`) |
//! | `tls`, `quic` | streams over TLS; all gossip over QUIC (`transport`) |
//! | `config` | settings from a file and from the environment (`Settings`) |
//! | `services` | service discovery, and the drains and weights of operators (`services`) |
//! | `trust` | invitations and roles, and key rotations that exclude a member (`trust`); includes `services` |
//! | `serde` | `Serialize` for members and events |
//! | `lz4`, `snappy`, `zstd`, `brotli`, `xxhash`, `murmur3` | compression and checksums, used between nodes that support them |
//!
//! The [`manual`] continues with [the basics](manual::basics), and has chapters on [tests](manual::testing),
//! [replicated state](manual::state) and [the names of the Go library](manual::coming_from_go).
//!
//! The protocol is in the crate `serfdom-proto`, which does no I/O. The module [`proto`] has all of its types.
//!
//! # Logs and errors
//!
//! Log lines go to the `log` crate. Their targets are those of HashiCorp's Serf, so a filter on `serfdom` matches nothing:
//! `memberlist` is the gossip layer, `serf` is the rest of the node, and `agent` has services, drains and key rotations.
//! Lines that may name the key of a value have the target `serf::values`.
//! With `env_logger` or `tracing-subscriber`, `RUST_LOG=info,memberlist=warn,serf=warn,agent=warn` leaves only the warnings
//! and errors of all three. Lines of the protocol and of joins have the local node's name as the key-value pair `node`.
//!
//! An error's message doesn't repeat its [`source`](std::error::Error::source), so print the whole chain to see the
//! cause, for example with `{:#}` of `anyhow`.
// docs.rs then shows a badge on each item that needs a feature.
#![cfg_attr(docsrs, feature(doc_cfg))]
// This page also links to items of optional features.
#![cfg_attr(not(all(feature = "config", feature = "trust")), allow(rustdoc::broken_intra_doc_links))]
#![forbid(unsafe_code)]

// The crate is layered. A module imports only from the layers with a lower number, and from the modules of
// its own layer without a cycle. It names the module that defines an item, not the re-exports at the end.

// 1. Plain support: text, addresses, and the traits for the program's types.
#[doc(hidden)]
pub mod address;
#[doc(hidden)]
pub mod duration;
mod error_text;
mod identity;
mod mutex;
mod signal;
#[cfg(test)]
mod testing;
#[doc(hidden)]
pub mod text;

// 2. The network: `net` has its interface, `runtime` the sockets and timers, and the others use both.
mod clock;
pub mod net;
mod resolve;
pub mod runtime;
pub mod transport;

// 3. The driver, which runs any state machine on the network.
mod driver;

// 4. The files of a node.
mod store;

// 5. The configuration, which selects parts of the lower layers.
mod condition;
mod config;
#[cfg(feature = "config")]
mod settings;
mod stats;

// 6. The handles, which put a node together.
mod compat;
mod node;
#[cfg(feature = "trust")]
pub mod trust;

pub use condition::{Condition, Transition, TransitionObserver};
pub use config::{Config, DEFAULT_PORT, JoinConfig, MembershipConfig};
pub use driver::diagnostics::DriverStats;
pub use driver::requests::{CloseReason, Closed};
pub use identity::{ConversionError, Identity, NodeAddress};
#[doc(hidden)]
pub use node::auto_join::{progress::JoinProgress, retry::RetryJoin, sources::SeedSource};
pub use node::error::{Error, MembershipError, StartError};
pub use node::event::Event;
pub use node::join::{JoinFailure, JoinFailures, Joined};
pub use node::membership::Membership;
pub use node::query_event::QueryEvent;
pub use node::serf::Serf;
#[doc(hidden)]
pub use node::serf::files::{check_stored_trust, is_copied_data_dir};
pub use node::serf::key_manager::KeyManager;
pub use node::serf::member_list::MemberWatch;
pub use node::serf::member_updates::{MemberUpdate, MemberUpdates};
pub use node::serf::query_responses::QueryResponses;
pub use node::serf::request::Request;
pub use node::serf::state::member_states::{MemberStateChange, MemberStateWatch, MemberStates};
pub use node::serf::state::values::{
    SharedValue, SharedValues, ValueChange, ValueVersion, ValueWatch, read_data_dir,
};
pub use node::subscription::Events;
pub use resolve::{AddressError, JoinAddress, ResolveError, Resolver, SocketResolver, SystemResolver};
#[doc = include_str!("manual/services.md")]
#[cfg(feature = "services")]
pub mod services {
    #[doc(inline)]
    pub use serfdom_discovery::balance::{Instances, ServiceInstance};

    pub use crate::node::serf::services::Services;
    pub use crate::node::serf::services::announcement::Announcement;
    pub use crate::node::serf::services::service::{Service, ServiceError};
    pub use crate::node::serf::services::watch::ServiceWatch;
}

/// What the agent and the client share with this crate. Any release may change it.
#[doc(hidden)]
#[cfg(feature = "services")]
pub mod internal {
    #[cfg(feature = "trust")]
    pub use crate::node::serf::calls::authorize_call;
    pub use crate::node::serf::calls::{self, split};
    pub use crate::node::serf::files::{former_name, last_owner};
    #[cfg(feature = "trust")]
    pub use crate::node::serf::rotation;
    pub use crate::node::serf::services::follower::{CatalogFollower, apply_update};
    pub use crate::node::serf::services::watch::WatchWriter;
    pub use crate::store::state::{LastOwner, is_relocated, was_encrypted};
    pub use crate::transport::host_addresses::is_own_address;
}

/// The protocol without I/O: settings of the gossip layer, limits, network coordinates, message formats.
pub use serfdom_proto as proto;
// The types of the protocol that most programs need.
#[doc(inline)]
pub use serfdom_proto::serf::state::{MemberState, StateError};
#[doc(inline)]
pub use serfdom_proto::serf::{
    Cause, ConfigError, Coordinate, Failure, KeyError, KeyReport, Member, MemberEvent, MemberEventKind,
    NodeState, PingPolicy, Policies, Query, QueryOutcome, QueryReply, RequestError, Status, Tags,
    TransitionKind, UserEvent,
};
#[doc(inline)]
pub use serfdom_proto::swim::{
    Address, Claim, Delegate, Event as MembershipEvent, ExchangeError, Name, Peer, Refusal,
};
#[doc(inline)]
pub use serfdom_proto::wire::encrypt::Key;
#[cfg(feature = "config")]
pub use settings::{InvalidValue, Setting, Settings, SettingsError};
#[cfg(feature = "config")]
#[doc(hidden)]
pub use settings::{reader as settings_reader, table as settings_table};
pub use stats::{MetricsObserver, MetricsSnapshot, Stats};
#[doc(hidden)]
pub use store::files;
#[doc(hidden)]
pub use store::keyring::write_keyring;
pub use store::snapshot::SnapshotError;
pub use store::state::DataDirError;

/// The chapters of the library's manual.
///
/// They explain what spans several items. Paths that begin with `docs/` or `benches/` are pages of the repository.
/// `docs/how-it-works.md` has the ideas that the library shares with the agent.
#[cfg(doc)]
// The chapters also link to items of optional features.
#[cfg_attr(
    not(all(feature = "config", feature = "quic", feature = "tls")),
    allow(rustdoc::broken_intra_doc_links)
)]
pub mod manual {
    // The names that the chapters link to.
    #[cfg(feature = "config")]
    use crate::Settings;
    #[cfg(any(feature = "quic", feature = "tls"))]
    use crate::transport::Credentials;
    #[cfg(feature = "quic")]
    use crate::transport::Quic;
    #[cfg(feature = "tls")]
    use crate::transport::Tls;
    use crate::transport::{Memory, UdpTcp};
    use crate::{
        Config, Delegate, Event, Events, ExchangeError, Identity, JoinConfig, KeyManager, KeyReport, Member,
        MemberState, MemberStates, MemberWatch, Membership, MembershipEvent, MetricsObserver, Name,
        NodeAddress, Policies, Query, QueryResponses, Request, Resolver, Serf, SharedValues, SocketResolver,
        StartError, StateError, Stats, SystemResolver, TransitionObserver, proto, runtime, transport,
    };

    #[doc = include_str!("manual/basics.md")]
    pub mod basics {}
    #[doc = include_str!("manual/codecs.md")]
    pub mod codecs {}
    #[doc = include_str!("manual/coming_from_go.md")]
    pub mod coming_from_go {}
    #[doc = include_str!("manual/extending.md")]
    pub mod extending {}
    #[doc = include_str!("manual/state.md")]
    pub mod state {}
    #[doc = include_str!("manual/testing.md")]
    pub mod testing {}
    #[doc = include_str!("manual/transports.md")]
    pub mod transports {}
}

/// Compiles and runs the examples of the repository's pages.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../../README.md")]
    mod readme {}
    #[doc = include_str!("../../../docs/embedding.md")]
    mod embedding {}
}
