//! The ping of a probe with the [probe time](Env::probe_time) of its sender. Only members that detect unreachable
//! members receive it. To others it would be a ping with an unknown key.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::env::Env;
use crate::swim::message::{encode, local_source};
use crate::swim::time::Instant;
use crate::wire::codecs::Codecs;
use crate::wire::error::Malformed;
use crate::wire::msgpack::Reader;
use crate::wire::swim::{Kind, Ping, Source};
use crate::wire::value::messages;

messages! {
    /// A [`Ping`] with one more key.
    struct TimedPing<'a> {
        seq: u32 = SeqNo,
        node: &'a [u8] = Node,
        source: Source<'a> = SourceAddr(addr) if is_set | SourcePort(port) if is_set | SourceNode(node) if is_set,
        codecs: Codecs = Codecs if is_set,
        millis: u64 = Time,
    }
}

pub(super) fn encode_timed_ping(env: &Env, seq: u32, node: &[u8]) -> Vec<u8> {
    let config = env.config();
    let millis = env.probe_time().as_nanos() / 1_000_000;
    encode(
        Kind::Ping,
        &TimedPing { seq, node, source: local_source(config), codecs: config.codecs(), millis },
    )
}

/// Reads a ping, and the probe time of its sender. The time is zero if the ping has no valid one.
pub(crate) fn read_ping(body: &[u8]) -> Result<(Ping<'_>, Instant), Malformed> {
    match TimedPing::read(&mut Reader::new(body)) {
        Ok(TimedPing { seq, node, source, codecs, millis }) => {
            Ok((Ping { seq, node, source, codecs }, Instant::ZERO + Duration::from_millis(millis)))
        }
        Err(_) => Ok((Ping::read(&mut Reader::new(body))?, Instant::ZERO)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::env;
    use crate::swim::message::encode_ping;

    #[test]
    fn timed_ping_is_a_plain_one_for_a_reader_without_the_key() {
        let mut env = env();
        let time = Instant::ZERO + Duration::from_millis(1234);
        env.set_time(time);
        let timed = encode_timed_ping(&env, 7, b"n1");
        let plain = encode_ping(env.config(), 7, b"n1");

        let ping = Ping::read(&mut Reader::new(&timed[1..])).unwrap();

        assert_eq!(read_ping(&timed[1..]), Ok((ping.clone(), time)));
        assert_eq!(read_ping(&plain[1..]), Ok((ping, Instant::ZERO)));
    }
}
