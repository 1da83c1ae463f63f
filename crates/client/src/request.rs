//! The commands and requests of the protocol, and the encoding of requests and responses.

use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::{Dialect, Reader, Writer};

use crate::message::{
    AuthRequest, DoctorRequest, EventRequest, ForceLeaveRequest, GetCoordinateRequest, HandshakeRequest,
    JoinRequest, KeyRequest, MembersFilteredRequest, MonitorRequest, QueryRequest, RequestHeader,
    RespondRequest, ResponseHeader, StopRequest, StreamRequest, TagsRequest,
};
use crate::{Text, Value};

/// What follows the header of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseBody {
    /// No body.
    Nothing,
    /// A body, even if the header reports an error.
    Body,
    /// Records, if the header reports no error. Each has a header with the same `seq` and a body.
    Records,
}

/// Defines [`Command`] and [`Request`]. Each row has the command, the type of the request body if there is one,
/// the name in a request header, what follows the header of the response, and the documentation.
macro_rules! commands {
    ($($command:ident $(($body:ident))? = $name:literal, $response:ident, $doc:literal;)*) => {
        /// A command of the protocol.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Command {
            $(#[doc = $doc] $command,)*
        }

        /// A request to the agent.
        #[derive(Debug, Clone, PartialEq)]
        pub enum Request {
            $(#[doc = $doc] $command $(($body))?,)*
        }

        impl Command {
            /// Returns the command with this name, which is case sensitive.
            pub fn from_name(name: &[u8]) -> Option<Self> {
                [$(Self::$command),*].into_iter().find(|command| command.name().as_bytes() == name)
            }

            /// Returns the name of the command in a request header.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$command => $name,)* }
            }

            /// Returns whether a request with this command has a body after its header.
            pub const fn has_body(self) -> bool {
                match self { $(Self::$command => !stringify!($($body)?).is_empty(),)* }
            }

            /// Returns what follows the header of the response.
            pub const fn response_body(self) -> ResponseBody {
                match self { $(Self::$command => ResponseBody::$response,)* }
            }

            /// Decodes the body of a request, if the command has one.
            pub(crate) fn decode_body(self, reader: &mut Reader<'_>) -> Result<Request, Malformed> {
                Ok(match self { $(Self::$command => Request::$command $(($body::decode(reader)?))?,)* })
            }
        }

        impl Request {
            /// Returns the command of the request.
            pub const fn command(&self) -> Command {
                match self { $(Self::$command { .. } => Command::$command,)* }
            }

            /// Appends the body to the writer, if the command has one.
            pub fn encode_body(&self, writer: &mut Writer<'_>) {
                match self { $(Self::$command $((body @ $body { .. }))? => { $($body::encode(body, writer);)? })* }
            }
        }
    };
}

commands! {
    Handshake(HandshakeRequest) = "handshake", Nothing, "Opens the connection and sends the protocol version.";
    Auth(AuthRequest) = "auth", Nothing, "Authenticates with the agent's token.";
    Event(EventRequest) = "event", Nothing, "Fires a user event.";
    ForceLeave(ForceLeaveRequest) = "force-leave", Nothing, "Moves a failed member to the state `left`.";
    Join(JoinRequest) = "join", Body, "Joins a cluster through other nodes.";
    Members = "members", Body, "Lists all members.";
    MembersFiltered(MembersFilteredRequest) = "members-filtered", Body, "Lists the members that match a filter.";
    Tags(TagsRequest) = "tags", Nothing, "Changes the tags of the agent's node.";
    Stream(StreamRequest) = "stream", Records, "Subscribes to events.";
    Monitor(MonitorRequest) = "monitor", Records, "Subscribes to log lines.";
    Stop(StopRequest) = "stop", Nothing, "Ends a subscription.";
    Leave = "leave", Nothing, "Makes the agent leave the cluster and exit.";
    Query(QueryRequest) = "query", Records, "Sends a query to the cluster.";
    Respond(RespondRequest) = "respond", Nothing, "Responds to a query received as an event.";
    InstallKey(KeyRequest) = "install-key", Body, "Adds a key to the keyring of every member.";
    UseKey(KeyRequest) = "use-key", Body, "Makes an installed key the primary key of every member.";
    RemoveKey(KeyRequest) = "remove-key", Body, "Removes a key from the keyring of every member.";
    ListKeys = "list-keys", Body, "Lists the keys that members have.";
    Stats = "stats", Body, "Returns statistics of the agent.";
    GetCoordinate(GetCoordinateRequest) = "get-coordinate", Body, "Returns the coordinate of a member.";
    Doctor(DoctorRequest) = "doctor", Body, "Probes peers for faults. HashiCorp's agent does not have it.";
}

impl Request {
    /// Encodes header and body.
    pub(crate) fn encode(&self, seq: u64) -> Vec<u8> {
        let mut out = Vec::new();
        let mut writer = Writer::new(&mut out, Dialect::Rpc);
        RequestHeader { command: self.command().name().into(), seq }.encode(&mut writer);
        self.encode_body(&mut writer);
        out
    }
}

/// Encodes a response without a body. An empty `error` means success.
pub fn reply(seq: u64, error: impl Into<Text>) -> Vec<u8> {
    reply_with(seq, error, &())
}

/// Encodes a response with a body. An empty `error` means success.
pub fn reply_with(seq: u64, error: impl Into<Text>, body: &impl Value) -> Vec<u8> {
    // Most responses fit, so that the buffer does not grow.
    let mut out = Vec::with_capacity(64);
    let mut writer = Writer::new(&mut out, Dialect::Rpc);
    ResponseHeader { seq, error: error.into() }.encode(&mut writer);
    body.encode(&mut writer);
    out
}

/// Encodes a record of the stream that request `seq` opened.
pub fn record(seq: u64, body: &impl Value) -> Vec<u8> {
    reply_with(seq, "", body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::JoinResponse;

    #[test]
    fn command_name_is_case_sensitive() {
        assert_eq!(Command::from_name(b"members"), Some(Command::Members));
        assert_eq!(Command::from_name(b"Members"), None);
        assert_eq!(Command::from_name(b""), None);
    }

    #[test]
    fn failed_join_response_has_body() {
        let bytes = reply_with(8, "no", &JoinResponse { num: 0 });
        assert_eq!(bytes, b"\x82\xa5Error\xa2no\xa3Seq\x08\x81\xa3Num\x00");
    }
}
