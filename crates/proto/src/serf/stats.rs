//! Statistics of a node. Counters only grow, so take differences to compute rates.

use core::time::Duration;

use crate::swim::Histogram;

/// Counters of the Serf layer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Members that joined or returned.
    pub joins: u64,
    /// Members that returned within `flap_timeout` after they failed. Also counted in `joins`.
    pub flaps: u64,
    /// Members that left on their own. Failed members that were forced to leave are not counted.
    pub left: u64,
    /// Members that failed.
    pub failed: u64,
    /// Members that became unreachable.
    pub unreachable: u64,
    /// Members that changed their tags, address or versions.
    pub updates: u64,
    /// New user events.
    pub events: u64,
    /// New queries.
    pub queries: u64,
    /// Queries whose filters were invalid, or exceeded a limit.
    pub bad_filters: u64,
    /// Acks to queries of this node.
    pub query_acks: u64,
    /// Duplicate acks, and acks that were not requested.
    pub query_duplicate_acks: u64,
    /// Responses to queries of this node.
    pub query_responses: u64,
    /// Duplicate responses.
    pub query_duplicate_responses: u64,
    /// Acks and responses that match no running query or request of this node.
    pub late_answers: u64,
    /// Answers of other nodes that this node relayed.
    pub relayed: u64,
    /// Relay requests sent for answers of this node.
    pub relays_asked: u64,
    /// Relay requests not sent, because the answer was too long or the rate limit was reached.
    pub dropped_relays: u64,
    /// Answers not accepted, sent or relayed because of their sender or recipient.
    pub refused_answers: u64,
    /// Answers dropped because a limit was reached.
    pub dropped_answers: u64,
    /// Serf messages received.
    pub messages_received: u64,
    /// Total size of the received Serf messages, in bytes.
    pub bytes_received: u64,
    /// Serf messages sent by gossip. Each transmission counts.
    pub messages_sent: u64,
    /// Total size of the sent Serf messages, in bytes.
    pub bytes_sent: u64,
    /// Serf messages and full states rejected because they could not be read.
    pub bad_messages: u64,
    /// Members with unreadable tags. Each join and update counts.
    pub bad_tags: u64,
    /// Leave intents about this node that it refuted.
    pub refuted: u64,
    /// Names claimed from two addresses. Each detection counts.
    pub conflicts: u64,
    /// Members and member lists rejected by a policy, or because of an invalid name.
    pub refused_claims: u64,
    /// Intents about unknown members that were dropped at a limit.
    pub dropped_intents: u64,
    /// User events and queries that were dropped at a limit before this node joined.
    pub dropped_events: u64,
    /// Broadcasts not sent: the queue was full, the message did not fit in a datagram, or its time was too far ahead.
    pub dropped_broadcasts: u64,
    /// Attempts to contact failed and missing members.
    pub reconnects: u64,
    /// Distances by which round trips moved the network coordinate.
    pub coordinate_adjustment: Histogram,
    /// Round trips of zero duration among those in `coordinate_adjustment`.
    pub zero_rtts: u64,
    /// Coordinates and round trips of peers that were rejected.
    pub rejected_coordinates: u64,
    /// Acks sent without the data of the [`crate::serf::PingPolicy`], because it was too long.
    pub dropped_ping_payloads: u64,
    /// Lines recorded for the snapshot file.
    pub snapshot_lines: u64,
    /// Durations of successful appends to the snapshot file.
    pub snapshot_append_time: Histogram,
    /// Durations of successful rewrites of the snapshot file.
    pub snapshot_rewrite_time: Histogram,
    /// Failed writes to the snapshot file.
    pub snapshot_failures: u64,
    /// Joined members whose name or address the snapshot file cannot store. Each join counts.
    pub snapshot_refused: u64,
    /// Received messages that HashiCorp's Serf doesn't have: replicated state, requests and responses.
    pub state_messages: u64,
    /// Writes of replicated state by this node that have taken effect.
    pub state_writes: u64,
    /// Additions to the replicated state that the driver could not store.
    pub state_store_failures: u64,
    /// Repairs of replicated state that this node has begun.
    pub state_repairs: u64,
    /// Repairs that have ended early, because their peer failed or was too slow.
    pub state_repairs_failed: u64,
    /// Entries of peers that this node had already, and replies that it did not wait for. Gossip repeats each entry.
    pub state_outdated: u64,
    /// Entries of peers that were invalid, or exceeded a limit.
    pub state_refused: u64,
    /// Former or false states of this node that it has replaced.
    pub state_refuted: u64,
    /// Requests that this node has sent to single members.
    pub requests_sent: u64,
    /// Requests that this node has reported to its driver.
    pub requests_received: u64,
    /// Requests that were rejected, because too many were waiting for a response.
    pub requests_refused: u64,
    /// Messages that were dropped, because too many were waiting for a stream.
    pub dropped_stream_messages: u64,
    /// Shared values that this node has given up; see [`crate::serf::state::Stored::dropped`].
    pub values_dropped: u64,
    /// Deleted keys that this node has forgotten.
    pub deletions_forgotten: u64,
    /// Messages and entries that were refused because of their proof or role. The audit mode counts and accepts them.
    pub trust_refused: u64,
}

/// Gauges of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gauges {
    /// Known members, whatever their status.
    pub members: usize,
    /// Members that are about to leave.
    pub leaving: usize,
    /// Members that failed.
    pub failed: usize,
    /// Members that left.
    pub left: usize,
    /// Members that the gossip layer suspects.
    pub suspected: usize,
    /// Members that are unreachable; see [`crate::serf::Condition::is_unreachable`].
    pub unreachable: usize,
    /// Whether the node still tries to rejoin the members of its snapshot.
    pub rejoining: bool,
    /// Whether the member list is incomplete: the node has or expects a cluster, but has merged no full state yet.
    pub awaits_state: bool,
    /// Whether the first full state listed this node. Otherwise the node is new, or its peer has just restarted, too.
    pub rejoined: bool,
    /// Whether members have failed while no peer answered this node; see [`crate::serf::Node::silent_members`].
    pub cut_off: bool,
    /// The number of [absent members](crate::serf::Node::absent_members).
    pub absent: usize,
    /// Whether the node has stopped waiting for most of its cluster; see [`crate::serf::Config::stale_after`].
    pub possibly_stale: bool,
    /// Names that a second node has claimed recently, unless their member has since moved there or is gone.
    #[doc(hidden)]
    pub disputed_names: usize,
    /// How many of the latest probes in a row were answered only on a stream.
    #[doc(hidden)]
    pub stream_only_probes: u32,
    /// Local health score of the gossip layer. 0 is healthy.
    pub health_score: u32,
    /// Lamport clock of join and leave intents.
    pub member_time: u64,
    /// Lamport clock of user events.
    pub event_time: u64,
    /// Lamport clock of queries.
    pub query_time: u64,
    /// Queued join and leave intents.
    pub intent_queue: usize,
    /// Queued user events.
    pub event_queue: usize,
    /// Queued queries.
    pub query_queue: usize,
    /// Queued broadcasts of the gossip layer.
    pub gossip_queue: usize,
    /// Keys of shared values, including deleted ones.
    pub shared_keys: usize,
    /// Bytes of the shared keys and values.
    pub shared_bytes: usize,
    /// Live members that have set a state.
    pub member_states: usize,
    /// Whether gossip is encrypted.
    pub encrypted: bool,
    /// How often the network coordinate became invalid and was reset to the origin. None if coordinates are disabled.
    pub coordinate_resets: Option<u64>,
    /// The deleted keys among `shared_keys`.
    pub deleted_keys: usize,
    /// The bytes of these keys.
    pub deleted_bytes: usize,
    /// Live members with the values of another cluster.
    pub foreign_members: usize,
    /// Members whose clocks are known to be wrong. This node may be among them.
    pub wrong_clocks: usize,
    /// Whether the shared values are [those of the cluster](crate::serf::state::Status::is_confirmed).
    pub values_confirmed: bool,
    /// The [lag](crate::serf::state::Status::lag) of the replicated state, or zero.
    pub values_lag: Duration,
}
