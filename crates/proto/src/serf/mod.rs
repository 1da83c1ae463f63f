//! A Serf node as a state machine without I/O: tags, intents, member states, user events and queries.
//!
//! A [`Node`] contains the gossip layer of [`crate::swim`]. Its driver runs it through
//! [`crate::swim::Machine`].
//!
//! The gossip layer detects failures. The driver resolves names and accesses files. Behaviour and defaults
//! are those of HashiCorp's Serf; `docs/reference/hashicorp-serf.md` lists the differences.
//!
//! # Structure
//!
//! Two coordinators connect the parts of the layer. A part owns its state. It may read another part, but
//! never changes one: it returns what has happened, and a coordinator passes that on.
//!
//! A module imports only from the rows above its own, and from the modules before it in its row.
//!
//! | Modules | Content |
//! |---|---|
//! | `names`, `tags`, `sites`, `member`, `condition`, `readiness`, `stats`, `pattern`, `query`, `trust`, `request`, `state`, `user_event` | plain public types |
//! | `absence`, `snapshot`, `policy`, `config`, `command`, `event` | the file format, and the interface of a node |
//! | `lamport`, `message`, `mark`, `deadline` | helpers without state of a node |
//! | `verifier`, `output`, `context` | time, settings, randomness, counters, signatures, broadcast queues and events |
//! | `delivery`, `joins` | which user events and queries are new; the join commands |
//! | `members`, `roster` | the member table, intents, reaping and name conflicts; the absent members |
//! | `extension`, `replication`, `requests` | replicated state and requests, between members with the mark |
//! | `events`, `queries`, `keys`, `coordinate`, `flapping`, `patience`, `recovery`, `persistence`, `tasks`, `verified_events` | the other parts |
//! | `layer` | routes messages, notifications, full states and deadlines to the parts |
//! | `node` | routes inputs and commands to the two layers |

mod absence;
mod command;
mod condition;
mod config;
mod context;
pub mod coordinate;
mod deadline;
mod delivery;
mod event;
mod events;
mod extension;
mod extension_header;
mod flapping;
mod joins;
mod keeping;
mod keys;
mod lamport;
mod layer;
mod mark;
mod member;
#[doc(hidden)]
pub mod member_reader;
mod members;
mod message;
mod names;
mod node;
mod output;
mod patience;
mod pattern;
mod persistence;
mod policy;
mod queries;
mod query;
mod readiness;
mod recovery;
mod replication;
mod request;
mod requests;
mod resumption;
mod roster;
mod sites;
pub mod snapshot;
pub mod state;
mod stats;
pub(crate) mod tags;
mod tasks;
pub mod trust;
mod user_event;
mod verified_events;
mod verifier;

#[cfg(test)]
mod tests;

pub use command::{Command, Failure, Outcome};
pub use condition::{Cause, Condition, Transition, TransitionKind};
pub use config::{Calls, Config, ConfigError, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
pub use coordinate::Coordinate;
pub use event::{Event, MemberEvent, MemberEventKind, UserEvent};
pub use keys::operation::KeyOperation;
pub use keys::report::{KeyError, KeyReport};
pub use member::{Member, NodeState, Status, Versions};
pub use names::NameError;
pub use node::Node;
pub use pattern::{PATTERN_MAX, Pattern, PatternError};
pub use policy::{PING_PAYLOAD_MAX, PingPolicy, Policies};
pub use query::{INTERNAL_PREFIX, Query, QueryEvent, QueryKey, QueryOutcome, QueryReply, RespondError};
#[doc(hidden)]
pub use readiness::{Certainty, Knowledge, Readiness};
pub use request::{BODY_MAX, Request, RequestError, RequestKey};
pub use sites::is_site_name;
pub use stats::{Gauges, Stats};
pub use tags::{META_MAX, Tags, TagsTooLong};
pub use user_event::{EventTooLong, USER_EVENT_MAX};
