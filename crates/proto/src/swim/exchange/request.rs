//! The requests that this node sends over streams, and the meaning of their replies.

use alloc::string::String;

use crate::swim::command::CommandId;
use crate::swim::config::Config;
use crate::swim::env::Env;
use crate::swim::exchange_error::{ExchangeError, ExchangeResult};
use crate::swim::identity::Peer;
use crate::swim::machine::StreamId;
use crate::swim::time::Instant;
use crate::wire::stream::StreamMessage;

/// Sequence number of a ping that only verifies a peer's name. Not random, as the ack arrives on the same
/// stream.
pub(crate) const IDENTIFY_SEQ: u32 = 1;
/// Longest error text accepted from a peer, in bytes.
const ERROR_TEXT_MAX: usize = 512;

/// Why this node dials a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A periodic push/pull with a random member.
    Sync,
    /// The ping before the push/pull of a join: another node than the named peer may use the address now.
    Identify(CommandId),
    /// The push/pull of a join.
    Join(CommandId),
    /// A ping of a probe or of an observer's check, with its sequence number.
    Ping(u32),
    /// A ping that verifies a claim (`members/verification.rs`).
    Verify,
    /// A user message.
    User(CommandId),
    /// A user message that is never compressed. LZW would pause the node for 40 ms with each MiB.
    Bulk(CommandId),
}

impl Purpose {
    /// Whether the request is a full state.
    pub(crate) fn is_push_pull(self) -> bool {
        matches!(self, Self::Sync | Self::Join(_))
    }
}

/// The description of a stream that this node has dialled.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) stream: StreamId,
    pub(crate) purpose: Purpose,
    pub(crate) peer: Peer,
    /// When this node dialled. The streams of a join to one peer count as one exchange.
    pub(crate) began: Instant,
    /// Whether the dial has succeeded.
    pub(crate) has_connected: bool,
}

/// A request that has ended. Its stream is closed.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) request: Request,
    pub(crate) result: ExchangeResult,
}

#[derive(Debug)]
pub(crate) enum Reply {
    /// The peer of this join has the expected name. The push/pull follows.
    Identified(CommandId),
    /// The peer's state, to be merged.
    State,
    /// The request has ended with this result.
    Final(ExchangeResult),
}

impl Request {
    pub(crate) fn interpret(&self, reply: StreamMessage<'_>) -> Reply {
        match (self.purpose, reply) {
            (Purpose::Identify(join), StreamMessage::Ack(_)) => Reply::Identified(join),
            (Purpose::Ping(seq), StreamMessage::Ack(ack)) if ack.seq == seq => Reply::Final(Ok(())),
            (Purpose::Verify, StreamMessage::Ack(_)) => Reply::Final(Ok(())),
            (Purpose::Sync | Purpose::Join(_), StreamMessage::PushPull(_)) => Reply::State,
            (_, StreamMessage::Err(reply)) => {
                let text = &reply.error[..reply.error.len().min(ERROR_TEXT_MAX)];
                Reply::Final(Err(ExchangeError::Remote(String::from_utf8_lossy(text).into())))
            }
            _ => Reply::Final(Err(ExchangeError::UnexpectedReply)),
        }
    }

    /// Ends the request, and records the duration of a push/pull.
    pub(crate) fn end(self, env: &mut Env, result: ExchangeResult) -> Ended {
        if matches!(self.purpose, Purpose::Sync | Purpose::Identify(_) | Purpose::Join(_)) {
            let duration = env.now().since(self.began);
            env.stats.push_pull_time.record(duration);
        }
        Ended { request: self, result }
    }
}

impl Ended {
    /// Whether the host of another member has answered. A refusal is an answer, too. The local host does not
    /// count: it also refuses connections while it is cut off.
    pub(crate) fn is_answer_of_remote_host(&self, config: &Config) -> bool {
        let peer = &self.request.peer;
        let is_remote = peer.name.is_some() && !peer.addr.same_host(&config.advertise);
        is_remote && matches!(self.result, Ok(()) | Err(ExchangeError::ConnectionRefused(_)))
    }
}
