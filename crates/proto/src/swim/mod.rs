//! SWIM membership with the Lifeguard extensions, as a state machine without I/O. Compatible with HashiCorp's
//! Serf.
//!
//! A [`Gossip`] opens no socket, reads no clock, spawns no task and takes its randomness from a seed. See
//! [`machine`] for the two calls that run it. [`Membership`] is a complete machine for programs that need
//! only membership. The Serf layer ([`crate::serf`]) owns a `Gossip` and implements its [`Delegate`].
//!
//! Events, queries and tags are opaque bytes for this module. It does not resolve host names.
//!
//! # Structure
//!
//! `Gossip` coordinates parts that own their state. A part may read another one, but never changes it: it
//! returns what has happened, and `Gossip` passes that on. A module imports only from those before it:
//!
//! | Modules | Content |
//! |---|---|
//! | `time`, `time_map`, `rng`, `backoff`, `limits`, `quota`, `stats`, `log`, `identity`, `certificate` | basic types |
//! | `origin`, `broadcast`, `member`, `finding`, `suspicion`, `config`, `machine`, `delegate`, `exchange_error`, `seeds`, `command` | interface |
//! | `timer`, `slack`, `message`, `env`, `cx` | what each part gets and returns |
//! | `link` | keys, nonces, codecs and buffers: seals and opens datagrams and streams |
//! | `members` | the table, the rules for claims, suspicions, departed members, verification |
//! | `dissemination` | the broadcast queue, gossip rounds, piggybacking |
//! | `detector` | probes and health, stream ports, acks and relays, recovery |
//! | `reachability` | inquiries, observations and verdicts on unreachable members |
//! | `exchange` | streams and their limits, joins, push/pull, the repair of the member list |
//! | `own_address` | where the cluster lists this node, whether peers reach it there, and its last move |
//! | `pauses` | members whose process is restarting |
//! | `pending` | commands that wait for a broadcast or an ack |
//! | `contacts` | lost members and join addresses, and when to call them |
//! | `gossip` | the coordinator |
//! | `membership` | the complete machine |

mod backoff;
mod broadcast;
mod certificate;
mod command;
mod config;
mod contacts;
mod cx;
mod delegate;
mod detector;
mod dissemination;
mod env;
mod exchange;
mod exchange_error;
mod finding;
#[cfg(test)]
mod fixtures;
mod gossip;
mod identity;
mod limits;
mod link;
mod log;
pub mod machine;
mod member;
mod members;
mod membership;
mod message;
mod origin;
mod own_address;
mod pauses;
mod pending;
mod quota;
mod reachability;
mod rng;
mod seeds;
mod slack;
mod stats;
pub mod suspicion;
mod time;
mod time_map;
mod timer;

#[doc(hidden)]
pub use backoff::Backoff;
pub use broadcast::{Backlog, Phase, Recipient};
pub use certificate::PeerCertificate;
pub use command::{Command, CommandId, Event, Failure, KeyChange, KeyringError, Outcome};
#[doc(hidden)]
pub use config::{ALIAS_PREFIX, seed_alias};
pub use config::{Config, ConfigError, LABEL_MAX, Limits, META_MAX, PROTOCOL_MAX, PROTOCOL_MIN};
pub use delegate::{Claim, Delegate, Notification, Refusal};
pub use dissemination::queue::{Order, TransmitQueue, retransmit_limit, urgent_transmissions};
pub use exchange::schedule::push_pull_scale;
pub use exchange_error::ExchangeError;
pub use finding::{Evidence, Finding};
pub use gossip::Gossip;
pub use identity::{Address, Host, Identity, Interner, LoggedName, Name, Peer};
pub use ipnet::IpNet;
pub use link::keyring::Keyring;
pub use log::{Escaped, LogLimiter, Notice, Severity, Suppressed, Topic, is_interpreted};
pub use machine::{Input, Machine, Output, Reason, StreamAction, StreamEvent, StreamId, Transmit};
pub use member::{Member, Slot, State};
pub use members::table::Members;
pub use membership::Membership;
pub use origin::Origin;
pub use rng::Rng;
#[doc(hidden)]
pub use seeds::{SeedCommand, SeedEvent, SeedOrigin, SeedPurpose, SeedSettings, SeedState};
pub use stats::{Histogram, Stats};
pub use time::Instant;
pub(crate) use time_map::TimeMap;

// The additional interface for the Serf layer.
pub(crate) use broadcast::Readers;
pub(crate) use contacts::{
    Callee, ContactReason, Contacts, MemberList, Occupant, Others, Step, Surroundings,
};
pub(crate) use cx::Cx;
pub(crate) use dissemination::fair_share::FairScheduler;
pub(crate) use gossip::Workload;
pub(crate) use limits::RECOUNT_MAX;
pub(crate) use link::sealer::usual_room;
pub(crate) use log::{LOG_BURST, TopicLimiter};
pub(crate) use machine::EVENTS_KEPT;
pub(crate) use members::sites::Place;
pub(crate) use quota::Quota;
pub(crate) use seeds::ListId;
