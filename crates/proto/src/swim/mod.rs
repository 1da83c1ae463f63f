//! SWIM membership with the Lifeguard extensions, as a state machine without I/O. Compatible with HashiCorp's Serf.
//!
//! A [`Gossip`] opens no socket, reads no clock, spawns no task and takes its randomness from a seed. See
//! [`machine`] for the two calls that run it. [`Membership`] is a complete machine for programs that need
//! only membership. The Serf layer ([`crate::serf`]) owns a `Gossip` and implements its [`Delegate`].
//!
//! Events, queries and tags are opaque bytes for this module. It does not resolve host names.

mod broadcast;
mod certificate;
mod command;
mod config;
mod delegate;
mod detector;
mod dissemination;
mod exchange;
mod gossip;
mod identity;
mod limits;
mod link;
mod log;
pub mod machine;
mod member;
mod members;
mod membership;
mod origin;
mod quota;
mod receive;
mod rng;
mod stats;
pub mod suspicion;
mod time;
mod timer;

pub use broadcast::{Backlog, Phase, Recipient};
pub use certificate::PeerCertificate;
pub use command::{Command, CommandId, Event, ExchangeError, Failure, KeyChange, KeyringError, Outcome};
pub use config::{Config, ConfigError, LABEL_MAX, Limits, META_MAX, PROTOCOL_MAX, PROTOCOL_MIN};
pub use delegate::{Claim, Delegate, Notification, Refusal};
pub(crate) use dissemination::fair_share::FairScheduler;
pub use dissemination::queue::{Order, TransmitQueue, retransmit_limit, urgent_transmissions};
pub use gossip::{Gossip, push_pull_scale};
pub use identity::{Address, Host, Identity, Interner, LoggedName, Name, Peer};
pub use ipnet::IpNet;
pub use link::keyring::Keyring;
pub(crate) use log::TopicLimiter;
pub use log::{Escaped, LogLimiter, Notice, Severity, Suppressed, Topic};
pub(crate) use machine::EVENTS_KEPT;
pub use machine::{Input, Machine, Output, Reason, StreamAction, StreamEvent, StreamId, Transmit};
pub use member::{Member, Slot, State};
pub use members::table::Members;
pub use membership::Membership;
pub use origin::Origin;
pub(crate) use quota::Quota;
pub use rng::Rng;
pub use stats::{Histogram, Stats};
pub use time::Instant;

// Internal names, for the other modules.
use command::ExchangeResult;
use detector::crash::{Check, StreamPort};
use detector::probe::{AckBatch, Probe, Relay};
use detector::recovery::Recovery;
use dissemination::disseminator::{PART_OVERHEAD, Parts, encode, gets_gossip};
use dissemination::pacing::Pacer;
use exchange::join::JoinTask;
use exchange::stream_limit::stream_to_close;
use exchange::streams::{Exchange, Purpose};
pub(crate) use gossip::Cx;
use limits::{
    ACCUSER_MAX, CLAIM_MAX, Departed, INCARNATION_RAISES, INCARNATION_STEP, INCARNATION_TRUSTED,
    OVERSIZED_MAX, REFUTATION_REQUESTS, UNKNOWN_HOSTS_PART, UNPROVEN_BYTES, USUAL_CLAIM_MAX,
};
use link::codecs::Encoding;
use members::verification::Unverified;
use members::view::accusation;
use origin::fnv1a;
use suspicion::{Suspicion, confirmations_wanted, shortest};
use timer::Timer;

use crate::time_map::TimeMap;
