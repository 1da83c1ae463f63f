//! SWIM membership with the Lifeguard extensions, as a state machine without I/O. Compatible with HashiCorp's Serf.
//!
//! A [`Gossip`] opens no socket, reads no clock, spawns no task and takes its randomness from a seed. See
//! [`machine`] for the two calls that run it. [`Membership`] is a complete machine for programs that need
//! only membership. The Serf layer ([`crate::serf`]) owns a `Gossip` and implements its [`Delegate`].
//!
//! Events, queries and tags are opaque bytes for this module. It does not resolve host names.

mod codecs;
mod command;
mod config;
mod crash;
mod delegate;
mod dissemination;
mod fair_share;
mod gossip;
mod identity;
mod join;
mod keyring;
mod limits;
mod log;
pub mod machine;
mod members;
mod membership;
mod origin;
mod pacing;
mod peer_certificate;
mod probe;
mod push_pull;
mod queue;
mod receive;
mod recovery;
mod rng;
mod state;
mod stats;
mod stream;
mod stream_limit;
pub mod suspicion;
mod time;
mod timer;

pub use command::{Command, CommandId, Event, ExchangeError, Failure, KeyChange, Outcome, Peer};
pub use config::{Config, ConfigError, LABEL_MAX, Limits, META_MAX, PROTOCOL_MAX, PROTOCOL_MIN};
pub use delegate::{Claim, Delegate, Notification, Refusal};
pub use fair_share::Backlog;
pub(crate) use fair_share::FairScheduler;
pub use gossip::{Gossip, push_pull_scale};
pub use identity::{Address, Host, Identity, Interner, LoggedName, Name};
pub use ipnet::IpNet;
pub use keyring::{Keyring, KeyringError};
pub(crate) use limits::Quota;
pub(crate) use log::TopicLimiter;
pub use log::{Escaped, LogLimiter, Notice, Severity, Suppressed, Topic};
pub(crate) use machine::EVENTS_KEPT;
pub use machine::{Input, Machine, Output, Reason, StreamAction, StreamEvent, StreamId, Transmit};
pub use members::{Member, Members, Slot, State};
pub use membership::Membership;
pub use origin::{Origin, Recipient};
pub use peer_certificate::PeerCertificate;
pub use queue::{Order, Phase, TransmitQueue, retransmit_limit, urgent_transmissions};
pub use rng::Rng;
pub use stats::{Histogram, Stats};
pub use time::Instant;

// Internal names, for the other modules.
use codecs::Encoding;
use command::ExchangeResult;
use crash::{Check, StreamPort};
use dissemination::{PART_OVERHEAD, Parts, encode, gets_gossip};
pub(crate) use gossip::Cx;
use join::JoinTask;
use limits::{
    ACCUSER_MAX, CLAIM_MAX, Departed, INCARNATION_RAISES, INCARNATION_STEP, INCARNATION_TRUSTED,
    OVERSIZED_MAX, REFUTATION_REQUESTS, UNKNOWN_HOSTS_PART, UNPROVEN_BYTES, USUAL_CLAIM_MAX,
};
use origin::fnv1a;
use pacing::Pacer;
use peer_certificate::Unverified;
use probe::{AckBatch, Probe, Relay};
use recovery::Recovery;
use state::accusation;
use stream::{Exchange, Purpose};
use stream_limit::stream_to_close;
use suspicion::{Suspicion, confirmations_wanted, shortest};
use timer::Timer;

use crate::time_map::TimeMap;
