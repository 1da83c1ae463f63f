//! The messages of the protocol, one struct each.
//!
//! A field that HashiCorp's agents may send as nil is an `Option`. `None` is encoded as nil.

use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use serfdom_proto::swim::Host;
use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::{Reader, Writer};

use crate::value::{Pairs, Text, Value, records};

records! {
    /// The header of every request.
    RequestHeader {
        /// The name of the command.
        command: Text = "Command",
        /// Sequence number, chosen by the client. Every response and record of the request carries it.
        seq: u64 = "Seq",
    }

    /// The header of every response and of every record of a stream.
    ResponseHeader {
        /// Sequence number of the request that this message belongs to.
        seq: u64 = "Seq",
        /// The error message; empty on success.
        error: Text = "Error",
    }

    /// `handshake`: the first request on a connection.
    HandshakeRequest {
        /// Protocol version. Only 1 exists.
        version: i32 = "Version",
    }

    /// `auth`: authenticates with the agent's `rpc_auth` token.
    AuthRequest {
        /// The token.
        auth_key: Text = "AuthKey",
    }

    /// `event`: fires a user event.
    EventRequest {
        /// The name of the event.
        name: Text = "Name",
        /// Its payload.
        payload: Option<Vec<u8>> = "Payload",
        /// Whether receivers may coalesce the event: only the latest of several events with the same name is delivered.
        coalesce: bool = "Coalesce",
    }

    /// `force-leave`: moves a failed member to the state `left`.
    ForceLeaveRequest {
        /// The name of the member.
        node: Text = "Node",
        /// Whether to remove the member from the member list as well.
        prune: bool = "Prune",
    }

    /// `join`: joins the agent to a cluster through other nodes.
    JoinRequest {
        /// Addresses of nodes to contact.
        existing: Option<Vec<Text>> = "Existing",
        /// Whether to deliver user events from before the join.
        replay: bool = "Replay",
    }

    /// The response to `join`. It is also sent after an error.
    JoinResponse {
        /// Number of nodes contacted successfully.
        num: i32 = "Num",
    }

    /// `members-filtered`: lists the members that match all given regular expressions.
    ///
    /// Each expression is wrapped in `^` and `$` as text, so `a|b` becomes `^a|b$`.
    MembersFilteredRequest {
        /// Regular expressions for tag values, by tag name. A missing tag has an empty value.
        tags: Option<Pairs<Text>> = "Tags",
        /// Regular expression for the status; empty matches any status.
        status: Text = "Status",
        /// Regular expression for the name; empty matches any name.
        name: Text = "Name",
    }

    /// The response to `members` and `members-filtered`.
    MembersResponse {
        /// The members, in unspecified order.
        members: Vec<Member> = "Members",
    }

    /// The body of `doctor`.
    DoctorRequest {
        /// The gossip address or the member to examine. Empty: the members.
        address: Text = "Address",
    }

    /// The response to `doctor`.
    DoctorResponse {
        /// Number of peers that were probed.
        examined: u64 = "Examined",
        /// The faults. Empty if all is well.
        findings: Vec<Finding> = "Findings",
        /// Number of peers that were not probed, because there are too many.
        skipped: u64 = "Skipped",
    }

    /// A fault that `doctor` has found.
    Finding {
        /// The address of the affected node.
        address: Text = "Address",
        /// The kind of fault, such as `udp-blocked`.
        code: Text = "Code",
        /// The name of the affected node. Empty if it is unknown.
        node: Text = "Node",
        /// What is wrong, as a sentence about that node.
        problem: Text = "Problem",
        /// What the operator can do.
        remedy: Text = "Remedy",
    }

    /// A member of the cluster, as the agent sees it.
    Member {
        /// The name of the member.
        name: Text = "Name",
        /// IP address in network byte order, 4 or 16 bytes; see [`Member::ip`].
        addr: Option<Vec<u8>> = "Addr",
        /// Gossip port.
        port: u16 = "Port",
        /// Tags of the member.
        tags: Pairs<Text> = "Tags",
        /// `none`, `alive`, `leaving`, `left` or `failed`.
        status: Text = "Status",
        /// Lowest gossip protocol version that the member supports.
        protocol_min: u8 = "ProtocolMin",
        /// Highest gossip protocol version that the member supports.
        protocol_max: u8 = "ProtocolMax",
        /// Gossip protocol version in use.
        protocol_cur: u8 = "ProtocolCur",
        /// Lowest Serf protocol version that the member supports.
        delegate_min: u8 = "DelegateMin",
        /// Highest Serf protocol version that the member supports.
        delegate_max: u8 = "DelegateMax",
        /// Serf protocol version in use.
        delegate_cur: u8 = "DelegateCur",
    }

    /// `tags`: changes the tags of the agent's node. A tag that is both set and deleted ends up set.
    TagsRequest {
        /// Tags to set.
        tags: Option<Pairs<Text>> = "Tags",
        /// Names of tags to delete.
        delete_tags: Option<Vec<Text>> = "DeleteTags",
    }

    /// `get-coordinate`: returns the network coordinate of a member.
    GetCoordinateRequest {
        /// The name of the member.
        node: Text = "Node",
    }

    /// The response to `get-coordinate`.
    GetCoordinateResponse {
        /// The coordinate; all zero if `ok` is false.
        coord: Coordinate = "Coord",
        /// Whether the agent has a coordinate for the member.
        ok: bool = "Ok",
    }

    /// A Vivaldi network coordinate.
    Coordinate {
        /// Position in seconds along each axis.
        vec: Option<Vec<f64>> = "Vec",
        /// Confidence in the position, without a unit. Lower is better.
        error: f64 = "Error",
        /// Offset in seconds that is added to estimated distances, from recent measurements.
        adjustment: f64 = "Adjustment",
        /// Distance in seconds from the node to the shared coordinate space, for example its access link.
        height: f64 = "Height",
    }

    /// The request body of `install-key`, `use-key` and `remove-key`.
    KeyRequest {
        /// The key in base64.
        key: Text = "Key",
    }

    /// The response to the four key commands. It is also sent after an error.
    KeyResponse {
        /// For `list-keys`: the number of members that have each key, by key in base64. Otherwise nil.
        keys: Option<Pairs<i64>> = "Keys",
        /// Messages from members, mostly errors, by member name.
        messages: Option<Pairs<Text>> = "Messages",
        /// Number of members that reported an error.
        num_err: i64 = "NumErr",
        /// Number of members that the request was sent to.
        num_nodes: i64 = "NumNodes",
        /// Number of members that responded.
        num_resp: i64 = "NumResp",
    }

    /// `stream`: subscribes to events.
    StreamRequest {
        /// Event filters, separated by commas; empty for all events.
        kind: Text = "Type",
    }

    /// An event stream record: members joined, left, failed, were updated or were reaped.
    MemberEventRecord {
        /// `member-join`, `member-leave`, `member-failed`, `member-update` or `member-reap`.
        event: Text = "Event",
        /// The affected members, at least one.
        members: Vec<Member> = "Members",
    }

    /// An event stream record: a user event.
    UserEventRecord {
        /// `user`.
        event: Text = "Event",
        /// Lamport time of the event.
        ltime: u64 = "LTime",
        /// Name of the event.
        name: Text = "Name",
        /// Payload of the event.
        payload: Option<Vec<u8>> = "Payload",
        /// Whether receivers may coalesce the event.
        coalesce: bool = "Coalesce",
    }

    /// An event stream record: a query that the client may respond to.
    QueryEventRecord {
        /// `query`.
        event: Text = "Event",
        /// Identifies the query in a `respond` request. Valid only on this connection.
        id: u64 = "ID",
        /// Lamport time of the query.
        ltime: u64 = "LTime",
        /// Name of the query.
        name: Text = "Name",
        /// Payload of the query.
        payload: Option<Vec<u8>> = "Payload",
    }

    /// `monitor`: subscribes to the agent's log.
    MonitorRequest {
        /// Lowest log level to send.
        log_level: Text = "LogLevel",
    }

    /// A record of a `monitor` stream.
    LogRecord {
        /// One log entry without its newline.
        log: Text = "Log",
    }

    /// `query`: sends a query to the cluster and streams the responses.
    QueryRequest {
        /// Names of the nodes that should respond; nil for all.
        filter_nodes: Option<Vec<Text>> = "FilterNodes",
        /// Regular expressions for tag values, by tag name. They are not anchored.
        filter_tags: Option<Pairs<Text>> = "FilterTags",
        /// Whether nodes should acknowledge the query.
        request_ack: bool = "RequestAck",
        /// Number of other nodes that relay each response.
        relay_factor: u8 = "RelayFactor",
        /// Timeout in nanoseconds; 0 selects the agent's default.
        timeout: i64 = "Timeout",
        /// Name of the query.
        name: Text = "Name",
        /// Payload of the query.
        payload: Option<Vec<u8>> = "Payload",
    }

    /// A record of a `query` stream.
    QueryRecord {
        /// `ack`, `response`, or `done` for the last record.
        kind: Text = "Type",
        /// Name of the responding node; empty for `done`.
        from: Text = "From",
        /// Payload of the response.
        payload: Option<Vec<u8>> = "Payload",
    }

    /// `respond`: responds to a query received as a [`QueryEventRecord`].
    RespondRequest {
        /// The `id` of the [`QueryEventRecord`].
        id: u64 = "ID",
        /// Payload of the response.
        payload: Option<Vec<u8>> = "Payload",
    }

    /// `stop`: ends a `stream` or `monitor` subscription.
    StopRequest {
        /// The `seq` of the request that opened the subscription.
        stop: u64 = "Stop",
    }
}

/// The response to `stats`: sections of name and value pairs. All values are strings.
pub type StatsResponse = Pairs<Pairs<Text>>;

impl Member {
    /// Returns the IP address. An IPv4-mapped IPv6 address is returned as IPv4.
    ///
    /// `None` if `addr` has neither 4 nor 16 bytes.
    pub fn ip(&self) -> Option<IpAddr> {
        Host::from_bytes(self.addr.as_deref()?).ip()
    }
}

impl Coordinate {
    /// Returns the estimated round trip time between two nodes, truncated to whole nanoseconds.
    ///
    /// `None` if the coordinates differ in their number of dimensions, or the result is not a valid duration.
    pub fn distance_to(&self, other: &Self) -> Option<Duration> {
        let (ours, theirs) = (self.vec.as_deref().unwrap_or(&[]), other.vec.as_deref().unwrap_or(&[]));
        if ours.len() != theirs.len() {
            return None;
        }
        let squares = ours.iter().zip(theirs).map(|(a, b)| (a - b) * (a - b));
        // Sum up from zero, in this order, as all implementations do: the result is then identical to the
        // last bit.
        let plain = squares.fold(0.0, |sum, square| sum + square).sqrt() + self.height + other.height;
        let adjusted = plain + self.adjustment + other.adjustment;
        let seconds = if adjusted > 0.0 { adjusted } else { plain };
        let nanos = seconds * 1e9;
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
        let mut event = Text::default();
        let mut peek = *reader;
        peek.record(&["Event"], |reader, _| {
            event = Value::decode(reader)?;
            Ok(())
        })?;
        Ok(match event.as_bytes() {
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
