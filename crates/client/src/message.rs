//! The messages of the protocol, one struct each. A field that HashiCorp's agents may send as nil is an `Option`.

use std::net::IpAddr;
use std::time::Duration;

pub use serfdom_proto::serf::Status;
use serfdom_proto::swim::Host;
use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::{Reader, Writer};

use crate::value::{Pairs, Text, Value, decode_array, encode_array, records, values};

records! {
    /// The header of every request.
    RequestHeader {
        command: Text = "Command", "The name of the command.";
        seq: u64 = "Seq", "Sequence number, chosen by the client. The response and all records carry it.";
    }

    /// The header of every response and of every record of a stream.
    ResponseHeader {
        seq: u64 = "Seq", "Sequence number of the request that this message belongs to.";
        error: Text = "Error", "The error message; empty on success.";
    }

    /// `handshake`: the first request on a connection.
    HandshakeRequest {
        version: i32 = "Version", "Protocol version. Only 1 exists.";
    }

    /// `auth`: authenticates with the agent's `rpc_auth` token.
    AuthRequest {
        auth_key: Text = "AuthKey", "The token, which must equal that of the agent byte for byte.";
    }

    /// `event`: fires a user event.
    EventRequest {
        name: Text = "Name", "The name of the event.";
        payload: Option<Vec<u8>> = "Payload", "Application data, or `None` for no payload.";
        coalesce: bool = "Coalesce", "Whether receivers may deliver only the latest event of this name.";
    }

    /// `force-leave`: moves a failed member to the state `left`.
    ForceLeaveRequest {
        node: Text = "Node", "The name of the member.";
        prune: bool = "Prune", "Whether to remove the member from the member list as well.";
    }

    /// `join`: joins the agent to a cluster through other nodes.
    JoinRequest {
        existing: Option<Vec<Text>> = "Existing", "Addresses of nodes to contact.";
        replay: bool = "Replay", "Whether to deliver user events from before the join.";
    }

    /// The response to `join`. It is also sent after an error.
    JoinResponse {
        num: i32 = "Num", "Number of nodes contacted successfully.";
    }

    /// `members-filtered`: lists the members that match all given regular expressions.
    /// Each expression is wrapped in `^` and `$` as text, so `a|b` becomes `^a|b$`.
    MembersFilteredRequest {
        tags: Option<Pairs<Text>> = "Tags", "Regular expressions by tag name. A missing tag has an empty value.";
        status: Text = "Status", "Regular expression for the status; empty matches any status.";
        name: Text = "Name", "Regular expression for the name; empty matches any name.";
    }

    /// The response to `members` and `members-filtered`.
    MembersResponse {
        members: Vec<Member> = "Members", "The members, in unspecified order.";
    }

    /// The response to `members-filtered` with [`CONDITIONS_TAG`].
    #[non_exhaustive]
    ConditionsResponse {
        members: Vec<Member> = "Members", "The members, in unspecified order.";
        conditions: Pairs<Condition> = "Conditions", "By name, for members that are unreachable or not `alive`.";
    }

    /// Since when a member is in its state, and why.
    #[non_exhaustive]
    Condition {
        is_unreachable: bool = "Unreachable", "Whether several members cannot reach it, or it is flapping.";
        since: u64 = "Since", "The last change of status or reachability, in milliseconds since 1970.";
        cause: Text = "Cause", "One word for programs, such as `silent` or `flapping`.";
        reason: Text = "Reason", "A phrase for operators, such as `silent, reported by web-2`.";
    }

    /// The body of `doctor`.
    DoctorRequest {
        address: Text = "Address", "The gossip address or the member to examine. Empty: the members.";
    }

    /// The response to `doctor`.
    DoctorResponse {
        examined: u64 = "Examined", "Number of peers that were probed.";
        findings: Vec<Finding> = "Findings", "The faults. Empty if all is well.";
        skipped: u64 = "Skipped", "Number of peers that were not probed, because there are too many or their site is lost.";
    }

    /// A fault that `doctor` has found.
    Finding {
        address: Text = "Address", "The address of the affected node.";
        code: Text = "Code", "The kind of fault, such as `udp-blocked`.";
        node: Text = "Node", "The name of the affected node. Empty if it is unknown.";
        problem: Text = "Problem", "What is wrong, as a sentence about that node.";
        remedy: Text = "Remedy", "What the operator can do.";
    }

    /// The response to `members-filtered` with [`CALL_STATUS`].
    #[non_exhaustive]
    CallEnvelope {
        result: Option<Vec<u8>> = "Result", "The result in JSON. `None` after an error, or if the agent has no calls.";
    }

    /// The response to `members-filtered` with [`HISTORY_STATUS`].
    #[non_exhaustive]
    HistoryEnvelope {
        history: Option<HistoryResponse> = "History", "`None` after an error, or if the agent keeps no history.";
    }

    /// The latest changes that an agent has seen.
    #[non_exhaustive]
    HistoryResponse {
        entries: Vec<HistoryEntry> = "Entries", "The changes, the oldest first.";
        dropped: u64 = "Dropped", "Number of entries of all members that the agent has dropped at its limits.";
        current: Option<MemberState> = "Current", "The state of the requested member, if it is in the member list.";
    }

    /// A change of a member, of one of its services, checks or drains, a change of a site, a stall of the agent, or
    /// an action such as a deploy.
    #[non_exhaustive]
    HistoryEntry {
        time: Text = "Time", "When the agent saw the change: RFC 3339, in its time zone.";
        node: Text = "Node", "The name of the member. A name of more than 256 bytes is shortened.";
        change: Text = "Change", "What has changed, such as `failed`, `check-failing` or `drained`.";
        cause: Option<Text> = "Cause", "For a change of the member's state, one word such as `refused` or `silent`.";
        reporter: Option<Text> = "Reporter", "The node that has declared the member unreachable or failed.";
        sender: Option<Text> = "Sender", "The member on which the change was requested, if it is known.";
        service: Option<Text> = "Service", "The name of the service that has changed.";
        service_id: Option<Text> = "ServiceID", "The ID of that service on its member.";
        check: Option<Text> = "Check", "The name of the check that has changed.";
        site: Option<Text> = "Site", "The site that is lost or has returned. `node` is then the agent's own.";
        members: Option<u64> = "Members", "The number of members that the loss of that site has made unreachable.";
        seconds: Option<f64> = "Seconds", "The duration of a stall.";
        variant: Option<Text> = "Variant", "`first`, `removed`, `failed` or `received`, which tell apart entries with the same change.";
        name: Option<Text> = "Name", "The name of a query or an event.";
        payload: Option<Text> = "Payload", "The start of its payload, in quotes.";
        reason: Text = "Reason", "The reason as a phrase for operators. May be empty.";
    }

    /// The current state of a member, with its time and reason.
    #[non_exhaustive]
    MemberState {
        status: Text = "Status", "`alive`, `leaving`, `left` or `failed`.";
        unreachable: bool = "Unreachable", "Whether the member is out of rotation because it is silent or flaps.";
        since: Text = "Since", "When `status` or `unreachable` last changed: RFC 3339, in the agent's time zone.";
        cause: Text = "Cause", "The cause of that change, as in a [`HistoryEntry`].";
        reporter: Option<Text> = "Reporter", "The node that has declared the member unreachable or failed.";
        reason: Text = "Reason", "The cause as a phrase for operators.";
        failing: Vec<Text> = "Failing", "The names of the member's failing checks.";
        drained: bool = "Drained", "Whether the member is drained.";
    }

    /// A member of the cluster, as the agent sees it.
    Member {
        name: Text = "Name", "The name of the member.";
        addr: Option<Vec<u8>> = "Addr", "IP address in network byte order, 4 or 16 bytes; see [`Member::ip`].";
        port: u16 = "Port", "Gossip port.";
        tags: Pairs<Text> = "Tags", "Tags of the member.";
        status: Text = "Status", "`none`, `alive`, `leaving`, `left` or `failed`.";
        protocol_min: u8 = "ProtocolMin", "Lowest gossip protocol version that the member supports.";
        protocol_max: u8 = "ProtocolMax", "Highest gossip protocol version that the member supports.";
        protocol_cur: u8 = "ProtocolCur", "Gossip protocol version in use.";
        delegate_min: u8 = "DelegateMin", "Lowest Serf protocol version that the member supports.";
        delegate_max: u8 = "DelegateMax", "Highest Serf protocol version that the member supports.";
        delegate_cur: u8 = "DelegateCur", "Serf protocol version in use.";
    }

    /// `tags`: changes the tags of the agent's node. A tag that is both set and deleted ends up set.
    TagsRequest {
        tags: Option<Pairs<Text>> = "Tags", "Tags to set.";
        delete_tags: Option<Vec<Text>> = "DeleteTags", "Names of tags to delete.";
    }

    /// `get-coordinate`: returns the network coordinate of a member.
    GetCoordinateRequest {
        node: Text = "Node", "The name of the member.";
    }

    /// The response to `get-coordinate`.
    GetCoordinateResponse {
        coord: Coordinate = "Coord", "The coordinate; all zero if `ok` is false.";
        ok: bool = "Ok", "Whether the agent has a coordinate for the member.";
    }

    /// A Vivaldi network coordinate.
    Coordinate {
        vec: Option<Vec<f64>> = "Vec", "Position in seconds along each axis.";
        error: f64 = "Error", "Confidence in the position, without a unit. Lower is better.";
        adjustment: f64 = "Adjustment", "Seconds that are added to estimated distances, from recent measurements.";
        height: f64 = "Height", "Seconds from the node to the shared coordinate space, such as its access link.";
    }

    /// The request body of `install-key`, `use-key` and `remove-key`.
    KeyRequest {
        key: Text = "Key", "The key in base64.";
    }

    /// The response to the four key commands. It is also sent after an error.
    KeyResponse {
        keys: Option<Pairs<i64>> = "Keys", "Only for `list-keys`: the number of members that have each key in base64.";
        messages: Option<Pairs<Text>> = "Messages", "Messages from members, mostly errors, by member name.";
        num_err: i64 = "NumErr", "Number of members that reported an error.";
        num_nodes: i64 = "NumNodes", "Number of members that the request was sent to.";
        num_resp: i64 = "NumResp", "Number of members that responded.";
    }

    /// `stream`: subscribes to events.
    StreamRequest {
        kind: Text = "Type", "Event filters, separated by commas; empty for all events.";
    }

    /// An event stream record: members joined, left, failed, were updated or were reaped.
    MemberEventRecord {
        event: Text = "Event", "`member-join`, `member-leave`, `member-failed`, `member-update` or `member-reap`.";
        members: Vec<Member> = "Members", "The affected members, at least one.";
    }

    /// An event stream record: a user event.
    UserEventRecord {
        event: Text = "Event", "The type of the record: always `user`.";
        ltime: u64 = "LTime", "Lamport time of the event.";
        name: Text = "Name", "Name of the event.";
        payload: Option<Vec<u8>> = "Payload", "Application data; `None` if the event has none.";
        coalesce: bool = "Coalesce", "Whether receivers may coalesce the event.";
    }

    /// An event stream record: a query that the client may respond to.
    QueryEventRecord {
        event: Text = "Event", "The type of the record: always `query`.";
        id: u64 = "ID", "Identifies the query in a `respond` request. Valid only on this connection.";
        ltime: u64 = "LTime", "Lamport time of the query.";
        name: Text = "Name", "Name of the query.";
        payload: Option<Vec<u8>> = "Payload", "Application data; `None` if the query has none.";
    }

    /// `monitor`: subscribes to the agent's log.
    MonitorRequest {
        log_level: Text = "LogLevel", "Lowest level to send: `trace`, `debug`, `info`, `warn` or `err`.";
    }

    /// A record of a `monitor` stream.
    LogRecord {
        log: Text = "Log", "One log entry without its newline.";
    }

    /// `query`: sends a query to the cluster and streams the responses.
    QueryRequest {
        filter_nodes: Option<Vec<Text>> = "FilterNodes", "Names of the nodes that should respond; nil for all.";
        filter_tags: Option<Pairs<Text>> = "FilterTags", "Regular expressions by tag name. They are not anchored.";
        request_ack: bool = "RequestAck", "Whether nodes should acknowledge the query.";
        relay_factor: u8 = "RelayFactor", "Number of other nodes that relay each response.";
        timeout: i64 = "Timeout", "Timeout in nanoseconds; 0 selects the agent's default.";
        name: Text = "Name", "Name of the query.";
        payload: Option<Vec<u8>> = "Payload", "Application data; `None` if the query has none.";
    }

    /// A record of a `query` stream.
    QueryRecord {
        kind: Text = "Type", "`ack`, `response`, or `done` for the last record.";
        from: Text = "From", "Name of the responding node; empty for `done`.";
        payload: Option<Vec<u8>> = "Payload", "Payload of the response.";
    }

    /// `respond`: responds to a query received as a [`QueryEventRecord`].
    RespondRequest {
        id: u64 = "ID", "The `id` of the [`QueryEventRecord`].";
        payload: Option<Vec<u8>> = "Payload", "Payload of the response.";
    }

    /// `stop`: ends a `stream` or `monitor` subscription.
    StopRequest {
        stop: u64 = "Stop", "The `seq` of the request that opened the subscription.";
    }
}

values! { |reader, writer, value|
    Vec<Member>: decode_array(reader), encode_array(value, writer);
    Vec<Finding>: decode_array(reader), encode_array(value, writer);
    Vec<HistoryEntry>: decode_array(reader), encode_array(value, writer);
}

/// The status that turns `members-filtered` into a request for the history. An agent without this feature
/// takes it for a regular expression that matches no member, and keeps the connection open.
///
/// To select one member, send its name as the first key of the request's `tags`. Leave the field `name`
/// empty, because such an agent would compile it as a regular expression.
pub const HISTORY_STATUS: &str = "serfdom:history";

/// Like [`HISTORY_STATUS`], for the history of the service whose name or ID is the first key of the request's `tags`.
pub const SERVICE_HISTORY_STATUS: &str = "serfdom:history-of-service";

/// The status that makes `members-filtered` select the members that service discovery publishes. The agent
/// responds with an error until it has the members of its cluster. An agent without this feature takes the
/// status for a regular expression that matches no member.
pub const CATALOG_STATUS: &str = "serfdom:catalog";

/// The prefix of a status that turns `members-filtered` into a call, which is a request that HashiCorp's Serf
/// lacks. The rest of the status is the name of the call. An agent without calls takes it for a regular
/// expression that matches no member, and keeps the connection open.
///
/// The body of the call is the first key of the request's `tags`. It can't be a value, because such an agent
/// would compile that as a regular expression.
pub const CALL_STATUS: &str = "serfdom:call:";

/// The tag that makes `members-filtered` return a [`ConditionsResponse`]. HashiCorp's agent and early builds
/// of Serfdom 0.1.0 take it for an ordinary tag, so its regular expression must match every value.
pub const CONDITIONS_TAG: &str = "serfdom:conditions";

/// The response to `stats`: sections of name and value pairs. All values are strings.
pub type StatsResponse = Pairs<Pairs<Text>>;

impl Member {
    /// Returns the IP address, or IPv4 for an IPv4-mapped one. `None` if `addr` has neither 4 nor 16 bytes.
    pub fn ip(&self) -> Option<IpAddr> {
        Host::from_bytes(self.addr.as_deref()?).ip()
    }

    /// Returns the field `status` as a type. A text that names no status is [`Status::None`].
    pub fn status(&self) -> Status {
        parse_status(self.status.as_bytes())
    }
}

/// Parses the name of a status, as [`Member::status`] does. The agent uses it too.
#[doc(hidden)]
pub fn parse_status(word: &[u8]) -> Status {
    let statuses = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];
    statuses.into_iter().find(|status| status.as_str().as_bytes() == word).unwrap_or_default()
}

impl Coordinate {
    /// Returns the estimated round trip time between two nodes, truncated to whole nanoseconds.
    /// `None` if the coordinates differ in their number of dimensions, or the result is not a valid duration.
    pub fn distance_to(&self, other: &Self) -> Option<Duration> {
        let (ours, theirs) = (self.vec.as_deref().unwrap_or(&[]), other.vec.as_deref().unwrap_or(&[]));
        if ours.len() != theirs.len() {
            return None;
        }
        let squares = ours.iter().zip(theirs).map(|(a, b)| (a - b) * (a - b));
        // All implementations sum up from zero in this order, so their results are identical to the last bit.
        let plain = squares.fold(0.0, |sum, square| sum + square).sqrt() + self.height + other.height;
        let adjusted = plain + self.adjustment + other.adjustment;
        let nanos = if adjusted > 0.0 { adjusted } else { plain } * 1e9;
        (0.0..u64::MAX as f64).contains(&nanos).then(|| Duration::from_nanos(nanos as u64))
    }
}

/// A record of an event stream.
#[derive(Debug, Clone, PartialEq)]
pub enum EventRecord {
    /// Members joined, left, failed, were updated or were reaped.
    Members(MemberEventRecord),
    /// A user event.
    User(UserEventRecord),
    /// A query that the client may respond to.
    Query(QueryEventRecord),
}

/// The field `Event` selects the variant. It may come last, so it is read ahead.
impl Value for EventRecord {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (mut peek, mut event) = (*reader, &[][..]);
        peek.record(&["Event"], |reader, _| reader.str().map(|name| event = name))?;
        Ok(match event {
            b"user" => Self::User(Value::decode(reader)?),
            b"query" => Self::Query(Value::decode(reader)?),
            _ => Self::Members(Value::decode(reader)?),
        })
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Members(record) => record.encode(writer),
            Self::User(record) => record.encode(writer),
            Self::Query(record) => record.encode(writer),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn address_has_4_or_16_bytes() {
        let with = |addr: &[u8]| Member { addr: Some(addr.to_vec()), ..Member::default() }.ip();
        let v4 = IpAddr::from(Ipv4Addr::new(10, 0, 0, 1));
        assert_eq!(with(&[10, 0, 0, 1]), Some(v4));
        assert_eq!(with(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1]), Some(v4));
        assert_eq!(with(&Ipv6Addr::LOCALHOST.octets()), Some(IpAddr::from(Ipv6Addr::LOCALHOST)));
        assert_eq!(with(&[10, 0]), None);
        assert_eq!(Member::default().ip(), None);
    }

    #[test]
    fn record_may_be_encoded_as_array() {
        let bytes = b"\x93\xa6deploy\xc4\x02v1\xc3";
        assert_eq!(
            EventRequest::decode(&mut Reader::new(bytes)),
            Ok(EventRequest { name: "deploy".into(), payload: Some(b"v1".to_vec()), coalesce: true })
        );
    }

    #[test]
    fn event_type_may_be_last_field() {
        let bytes = b"\x82\xa5LTime\x05\xa5Event\xa4user";
        let record = EventRecord::decode(&mut Reader::new(bytes)).unwrap();
        assert_eq!(
            record,
            EventRecord::User(UserEventRecord {
                event: "user".into(),
                ltime: 5,
                ..UserEventRecord::default()
            })
        );
    }
}
