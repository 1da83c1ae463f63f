//! Asks the Linux kernel for a list, or for one item. That needs no privileges, and doesn't block, because the kernel answers within the call.

use std::io::{self, Read};

use netlink_packet_core::{
    NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use nix::libc::AF_NETLINK;
use socket2::{Socket, Type};

/// The kernel makes no part of an answer larger than the buffer, if that has at least 8 KiB.
const BUFFER_BYTES: usize = 32 << 10;

/// After an error, the socket may still hold the rest of an answer, so drop it.
pub(super) struct Connection {
    socket: Socket,
    buffer: Vec<u8>,
}

impl Connection {
    pub(super) fn open(protocol: i32) -> io::Result<Self> {
        let socket = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(protocol.into()))?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, buffer: vec![0; BUFFER_BYTES] })
    }

    /// Passes each item of the answer to `add`.
    pub(super) fn dump<Item: NetlinkDeserializable>(
        &mut self,
        request: impl NetlinkSerializable,
        mut add: impl FnMut(Item),
    ) -> io::Result<()> {
        self.send(request, NLM_F_DUMP)?;
        while !self.receive(&mut add)? {}
        Ok(())
    }

    /// Asks for one item. The answer has one part, so the connection stays usable after an error.
    pub(super) fn get<Item: NetlinkDeserializable>(
        &mut self,
        request: impl NetlinkSerializable,
    ) -> io::Result<Item> {
        self.send(request, 0)?;
        let mut found = None;
        self.receive(&mut |item| found = Some(item))?;
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn send(&mut self, request: impl NetlinkSerializable, flags: u16) -> io::Result<()> {
        let mut header = NetlinkHeader::default();
        header.flags = NLM_F_REQUEST | flags;
        let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(request));
        message.finalize();

        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        self.socket.send(&bytes).map(drop)
    }

    /// Reads one part of the answer. Returns whether it was the last.
    fn receive<Item: NetlinkDeserializable>(&mut self, add: &mut impl FnMut(Item)) -> io::Result<bool> {
        let length = self.socket.read(&mut self.buffer)?;
        let mut rest = &self.buffer[..length];

        while !rest.is_empty() {
            let message = NetlinkMessage::<Item>::deserialize(rest).map_err(io::Error::other)?;
            rest = rest.get((message.header.length as usize).next_multiple_of(4)..).unwrap_or_default();
            match message.payload {
                NetlinkPayload::InnerMessage(item) => add(item),
                NetlinkPayload::Done(done) if done.code == 0 => return Ok(true),
                NetlinkPayload::Done(done) => return Err(io::Error::from_raw_os_error(-done.code)),
                NetlinkPayload::Error(error) => return Err(error.to_io()),
                _ => {}
            }
        }
        Ok(false)
    }
}
