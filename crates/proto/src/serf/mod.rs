//! A Serf node as a state machine without I/O: tags, intents, member states, user events and queries.
//!
//! A [`Node`] contains the gossip layer of [`crate::swim`]. Its driver runs it through [`crate::swim::Machine`].
//!
//! The gossip layer detects failures. The driver resolves names and accesses files. Behaviour and defaults
//! are those of HashiCorp's Serf; `docs/coming-from-hashicorp-serf.md` lists the differences.

mod command;
mod config;
pub mod coordinate;
mod delivery;
mod event;
mod events;
mod keys;
mod lamport;
mod layer;
mod member;
mod members;
mod names;
mod node;
mod output;
mod pattern;
mod policy;
mod queries;
mod query;
mod recovery;
pub mod snapshot;
mod stats;
pub(crate) mod tags;
mod tasks;

#[cfg(test)]
mod tests;

pub use command::{Command, Failure, Outcome};
pub use config::{Config, ConfigError, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
pub use coordinate::Coordinate;
pub use event::{Event, MemberEvent, MemberEventKind, UserEvent};
pub use events::{EventTooLong, USER_EVENT_MAX};
pub use keys::KeyOperation;
pub use keys::report::{KeyError, KeyReport};
pub use member::{Member, NodeState, Status, Versions};
pub use names::NameError;
pub use node::Node;
pub use pattern::{PATTERN_MAX, Pattern, PatternError};
pub use policy::{PING_PAYLOAD_MAX, PingPolicy, Policies};
pub use queries::incoming::RespondError;
pub use queries::outgoing::{QueryOutcome, QueryReply};
pub use query::{INTERNAL_PREFIX, Query, QueryEvent, QueryKey};
pub use stats::{Gauges, Stats};
pub use tags::{META_MAX, Tags, TagsTooLong};

// Internal names, for the other modules.
use coordinate::{BadCoordinate, CachedCoordinate, DIMENSIONS, TINY, Tuning, Vivaldi};
use delivery::cutoff::{Cutoff, EarlyMessages};
use delivery::duplicates::{Delivery, DuplicateCache};
use events::{EventBuffer, StoredEvent, check_length};
use keys::KeyQuery;
use lamport::{LamportClock, TRUSTED_MAX};
use layer::{Certificate, Serf, decode, encode};
use members::intents::{IntentBuffer, IntentKind};
use members::name_conflict::{Defeat, Votes};
use members::table::{Record, Table};
use names::validate_name;
use output::broadcast::{QueueKind, Queues};
use output::outbox::Outbox;
use queries::incoming::{QueryOrigin, ReceivedQueries};
use queries::outgoing::{PendingQueries, Requester};
use recovery::cut_off::SilentMembers;
use recovery::first_state::FirstState;
use recovery::recall::Recall;
use recovery::reconnect::{MissingMembers, Rejoin};
use snapshot::{Clock, Recorder, Snapshot, Write};
use stats::NameCounts;
use tasks::{JoinRequest, Task, Tasks};
