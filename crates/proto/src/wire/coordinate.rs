//! Encodes and decodes network coordinates, which are sent in ack payloads and RPC replies.

use alloc::vec::Vec;

use crate::wire::error::Malformed;
use crate::wire::list::List;
use crate::wire::msgpack::{Dialect, Reader, Writer};
use crate::wire::value::messages;

/// First byte of the payload that Serf adds to acks.
const PING_PAYLOAD_VERSION: u8 = 1;

messages! {
    /// A network coordinate. Received values are not validated: the caller must reject NaN and infinity.
    #[derive(Copy)]
    pub struct Coordinate<'a> {
        /// Position in seconds, usually with eight dimensions.
        pub vec: List<'a, f64> = Vec,
        /// Estimated error of the position, without unit.
        pub error: f64 = Error,
        /// Adjustment in seconds. Can be negative.
        pub adjustment: f64 = Adjustment,
        /// Height above the Euclidean space, in seconds: the part of the delay that the node adds to every path.
        pub height: f64 = Height,
    }
}

impl<'a> Coordinate<'a> {
    /// Reads the payload of an ack. Returns the coordinate, unless the payload is empty, and any bytes after
    /// it. HashiCorp's Serf sends no such bytes, and ignores them on receipt.
    ///
    /// # Errors
    /// [`Malformed::PingVersion`] if the first byte is not 1, and those of the [`Reader`] if the coordinate
    /// is invalid. The ack itself remains valid.
    pub fn split_payload(payload: &'a [u8]) -> Result<(Option<Self>, &'a [u8]), Malformed> {
        match payload.split_first() {
            None => Ok((None, &[])),
            Some((&PING_PAYLOAD_VERSION, body)) => {
                let r = &mut Reader::new(body);
                Ok((Some(Self::read(r)?), r.rest()))
            }
            Some((&version, _)) => Err(Malformed::PingVersion(version)),
        }
    }

    /// Appends the payload of an ack.
    pub fn write_payload(&self, out: &mut Vec<u8>) {
        out.push(PING_PAYLOAD_VERSION);
        self.write(&mut Writer::new(out, Dialect::Gossip));
    }
}
