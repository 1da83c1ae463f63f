//! A Serf node as a state machine without I/O: tags, intents, member states, user events and queries.
//!
//! A [`Node`] contains the gossip layer of [`crate::swim`]. Its driver runs it through [`crate::swim::Machine`].
//!
//! The gossip layer detects failures. The driver resolves names and accesses files. Behaviour and defaults
//! are those of HashiCorp's Serf; `docs/coming-from-hashicorp-serf.md` lists the differences.

mod command;
mod config;
mod event;
mod layer;
mod node;
mod policy;
mod stats;
mod tasks;

// Members
mod cut_off;
mod first_state;
mod intents;
mod member;
mod membership;
mod name_conflict;
mod names;
mod push_pull;
mod recall;
mod reconnect;
mod table;
pub(crate) mod tags;

// Events and queries
mod broadcast;
mod duplicates;
mod filter;
mod incoming_query;
mod key_report;
mod keys;
mod lamport;
mod outbox;
mod outgoing_query;
mod pattern;
mod query;
mod user_event;

pub mod coordinate;
mod vivaldi;

pub mod snapshot;

#[cfg(test)]
mod tests;

pub use command::{Command, Failure, Outcome};
pub use config::{Config, ConfigError, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
pub use coordinate::Coordinate;
pub use event::{Event, MemberEvent, MemberEventKind, UserEvent};
pub use incoming_query::RespondError;
pub use key_report::{KeyError, KeyReport};
pub use keys::KeyOperation;
pub use member::{Member, NodeState, Status, Versions};
pub use names::NameError;
pub use node::Node;
pub use outgoing_query::{QueryOutcome, QueryReply};
pub use pattern::{PATTERN_MAX, Pattern, PatternError};
pub use policy::{PING_PAYLOAD_MAX, PingPolicy, Policies};
pub use query::{INTERNAL_PREFIX, Query, QueryEvent, QueryKey};
pub use stats::{Gauges, Stats};
pub use tags::{META_MAX, Tags, TagsTooLong};
pub use user_event::{EventTooLong, USER_EVENT_MAX};

// Internal names, for the other modules.
use broadcast::{QueueKind, Queues};
use coordinate::{BadCoordinate, CachedCoordinate, DIMENSIONS, TINY, Tuning, Vivaldi};
use cut_off::SilentMembers;
use duplicates::{Delivery, DuplicateCache};
use first_state::FirstState;
use incoming_query::{QueryOrigin, ReceivedQueries};
use intents::{IntentBuffer, IntentKind};
use keys::KeyQuery;
use lamport::{LamportClock, TRUSTED_MAX};
use layer::{Certificate, Serf, decode, encode};
use name_conflict::{Defeat, Votes};
use names::validate_name;
use outbox::Outbox;
use outgoing_query::{PendingQueries, Requester};
use push_pull::{Cutoff, EarlyMessages};
use recall::Recall;
use reconnect::{MissingMembers, Rejoin};
use snapshot::{Clock, Recorder, Snapshot, Write};
use stats::NameCounts;
use table::{Record, Table};
use tasks::{JoinRequest, Task, Tasks};
use user_event::{EventBuffer, StoredEvent, check_length};
