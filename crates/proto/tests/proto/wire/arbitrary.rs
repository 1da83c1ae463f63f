//! Properties that hold for arbitrary bytes. The property tests and the fuzz targets call these functions,
//! which panic on a violation.

use std::borrow::Cow;

use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::codecs::Codecs;
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::coordinate::Coordinate;
use serfdom_proto::wire::encrypt::{self, Key};
use serfdom_proto::wire::error::Malformed;
use serfdom_proto::wire::label::split_label;
use serfdom_proto::wire::list::List;
use serfdom_proto::wire::msgpack::{Dialect, Reader, Writer};
use serfdom_proto::wire::packet::{
    Inbound, MAX_PARTS, Outbound, Unpacker, open_packet, pack_compound, seal_packet,
};
use serfdom_proto::wire::serf::{
    ConflictResponse, Event, Filter, Join, KeyRequest, KeyResponse, Leave, Member, PushPull, Query,
    QueryResponse, RelayHeader, UdpAddr, UserEvent, UserEvents,
};
use serfdom_proto::wire::stream::{StreamMessage, StreamReader, StreamSeal, seal_stream};
use serfdom_proto::wire::swim::{
    Accusation, Ack, Alive, ErrReply, IndirectPing, Kind, Nack, NodeState, Ping, PushPullHeader, Source,
    UserHeader,
};
use serfdom_proto::wire::tags;
use serfdom_proto::wire::value::Value;

const INFLATED_MAX: usize = 1 << 20;

/// The label of the captured traffic.
const LABEL: &[u8] = b"prod-label";

const DIALECTS: [Dialect; 2] = [Dialect::Gossip, Dialect::Rpc];

/// Reads one value. If that succeeds, checks that `skip` ends at the same position, and that the value
/// survives a round trip in every dialect.
macro_rules! assert_record {
    ($record:ident, $bytes:expr) => {{
        let mut r = Reader::new($bytes);
        let read = $record::read(&mut r);
        assert!(r.position() <= $bytes.len());
        if let Ok(read) = read {
            let mut skipping = Reader::new($bytes);
            assert_eq!(skipping.skip(), Ok(()));
            assert_eq!(skipping.position(), r.position());
            assert_written!($record, read);
        }
    }};
}

/// Checks that a value survives a round trip in every dialect.
macro_rules! assert_written {
    ($record:ident, $value:expr) => {{
        let value = $value;
        for dialect in DIALECTS {
            let mut out = Vec::new();
            value.write(&mut Writer::new(&mut out, dialect));
            let mut r = Reader::new(&out);
            assert_eq!($record::read(&mut r).as_ref(), Ok(&value));
            assert!(r.rest().is_empty());
        }
    }};
}

/// Reads `bytes` as a value of every type. Checks that no reader goes beyond the end, and that every value
/// survives a round trip.
pub(crate) fn codec(bytes: &[u8]) {
    skip(bytes);
    scalars(bytes);
    assert_record!(Ping, bytes);
    assert_record!(IndirectPing, bytes);
    assert_record!(Ack, bytes);
    assert_record!(Nack, bytes);
    assert_record!(ErrReply, bytes);
    assert_record!(Accusation, bytes);
    assert_record!(Alive, bytes);
    assert_record!(PushPullHeader, bytes);
    assert_record!(NodeState, bytes);
    assert_record!(UserHeader, bytes);
    assert_record!(Leave, bytes);
    assert_record!(Join, bytes);
    assert_record!(PushPull, bytes);
    assert_record!(UserEvent, bytes);
    assert_record!(Query, bytes);
    assert_record!(QueryResponse, bytes);
    assert_record!(ConflictResponse, bytes);
    assert_record!(KeyRequest, bytes);
    assert_record!(KeyResponse, bytes);
    assert_record!(RelayHeader, bytes);
    if let Ok(filter) = Filter::read(bytes) {
        let mut again = Vec::new();
        filter.write(&mut again);
        assert_eq!(Filter::read(&again), Ok(filter));
    }
    if let Ok((Some(coordinate), _)) = Coordinate::split_payload(bytes) {
        // A number may be NaN, so compare the bytes.
        let (mut first, mut second) = (Vec::new(), Vec::new());
        coordinate.write_payload(&mut first);
        Coordinate::split_payload(&first).unwrap().0.unwrap().write_payload(&mut second);
        assert_eq!(first, second);
    }
    let (read, error) = tags::decode(bytes);
    if error.is_none() && bytes.first() == Some(&0xff) {
        assert_eq!(tags::decode(&tags::encode_pairs(5, read.iter())), (read, None));
    }
    if let Ok((label, rest)) = split_label(bytes) {
        assert!(label.len() + rest.len() <= bytes.len());
    }
    let mut out = Vec::new();
    if let Ok(length) = Compressor::default().decompress(bytes, INFLATED_MAX, &mut out) {
        assert!(length <= bytes.len() && out.len() <= INFLATED_MAX);
    }
}

/// Checks that `skip` stops at the end of the value, whatever follows it, and rejects truncated values.
fn skip(bytes: &[u8]) {
    let mut r = Reader::new(bytes);
    let skipped = r.skip();
    assert!(r.position() <= bytes.len());
    if skipped.is_err() {
        return;
    }
    let value = &bytes[..r.position()];
    let mut alone = Reader::new(value);
    assert_eq!(alone.skip(), Ok(()));
    assert!(alone.rest().is_empty());
    for end in (0..value.len()).rev().take(40) {
        assert_eq!(Reader::new(&value[..end]).skip(), Err(Malformed::Truncated));
    }
}

/// Checks that reading a value consumes the same bytes as skipping it.
fn scalars(bytes: &[u8]) {
    fn one<'a, T>(bytes: &'a [u8], read: impl FnOnce(&mut Reader<'a>) -> Result<T, Malformed>) {
        let mut r = Reader::new(bytes);
        let is = read(&mut r);
        assert!(r.position() <= bytes.len());
        if is.is_ok() {
            let mut skipping = Reader::new(bytes);
            skipping.skip().unwrap();
            assert_eq!(skipping.position(), r.position());
        }
    }
    one(bytes, Reader::uint::<u8>);
    one(bytes, Reader::uint::<u16>);
    one(bytes, Reader::uint::<u32>);
    one(bytes, Reader::uint::<u64>);
    one(bytes, Reader::i64);
    one(bytes, Reader::bool);
    one(bytes, Reader::f64);
    one(bytes, Reader::str);
    one(bytes, Reader::bytes);
    one(bytes, |r| r.record(&["LTime", "Node"], |r, _| r.skip()));
}

/// Processes a datagram. The first byte selects the receiver's settings. A reused [`Unpacker`] must give the
/// same result again.
pub(crate) fn packet(bytes: &[u8]) {
    let Some((options, bytes)) = bytes.split_first() else { return };
    let keys = keys();
    let inbound = Inbound {
        label: if options & 1 == 0 { b"" } else { LABEL },
        keys: if options & 4 == 0 { &[] } else { &keys },
        verify_incoming: options & 8 != 0,
    };
    let mut opened = bytes.to_vec();
    let payload = match open_packet(&mut opened, &inbound) {
        Ok(opened) => opened.payload,
        // Arbitrary bytes are never decrypted successfully, so they are also unpacked as plaintext.
        Err(_) => bytes,
    };
    let mut unpacker = Unpacker::default();
    let first = messages(&mut unpacker, payload);
    assert_eq!(messages(&mut unpacker, payload), first);
}

/// Unpacks all messages and reads each as its announced kind.
fn messages(unpacker: &mut Unpacker, payload: &[u8]) -> Vec<Result<(Kind, Vec<u8>), Malformed>> {
    let mut messages = Vec::new();
    let dropped = unpacker.for_each_message(payload, INFLATED_MAX, &mut |message| match message {
        Ok((kind, body)) => {
            match kind {
                Kind::Ping => assert_record!(Ping, body),
                Kind::IndirectPing => assert_record!(IndirectPing, body),
                Kind::Ack => assert_record!(Ack, body),
                Kind::Nack => assert_record!(Nack, body),
                Kind::Suspect | Kind::Dead => assert_record!(Accusation, body),
                Kind::Alive => assert_record!(Alive, body),
                Kind::User => {}
                other => panic!("{other:?} has no place in a datagram"),
            }
            messages.push(Ok((kind, body.to_vec())));
        }
        Err(reason) => messages.push(Err(reason)),
    });
    assert!(dropped >= messages.iter().filter(|message| message.is_err()).count().min(1));
    messages
}

/// Decompresses `bytes` with every algorithm, and reads them after every checksum header. The output must
/// stay within the limits.
pub(crate) fn compressed(bytes: &[u8]) {
    let mut compressor = Compressor::default();
    let mut out = Vec::new();
    for algorithm in Compression::ALL {
        let mut body = Vec::new();
        let mut w = Writer::new(&mut body, Dialect::Gossip);
        w.map(2);
        w.key("Algo");
        w.uint(u64::from(algorithm as u8));
        w.key("Buf");
        w.bytes(bytes);
        for limit in [100, INFLATED_MAX] {
            match compressor.decompress(&body, limit, &mut out) {
                Ok(length) => assert!(length == body.len() && out.len() <= limit),
                Err(error) => {
                    assert_eq!(error == Malformed::CompressionNotBuilt(algorithm), !algorithm.is_built());
                }
            }
        }
        if algorithm.is_built() {
            body.clear();
            compressor.compress(algorithm, bytes, &mut body);
            let read = compressor.decompress(&body[1..], bytes.len(), &mut out);
            assert_eq!((read, &out[..]), (Ok(body.len() - 1), bytes));
        }
    }
    let inbound = Inbound { label: b"", keys: &[], verify_incoming: true };
    for checksum in Checksum::ALL {
        let mut packet = [&[Kind::HasChecksum as u8, checksum as u8][..], bytes].concat();
        let length = packet.len();
        if let Ok(opened) = open_packet(&mut packet, &inbound) {
            assert_eq!(opened.payload.len() + checksum.overhead(), length);
        }
    }
}

/// Processes a stream. The first byte selects the receiver's settings, the second one how the rest is split
/// into pieces. The pieces must give the same result as the whole.
pub(crate) fn stream(bytes: &[u8]) {
    let [options, cut, bytes @ ..] = bytes else { return };
    let keys = keys();
    let rules = Inbound {
        label: if options & 1 == 0 { b"" } else { LABEL },
        keys: if options & 4 == 0 { &[] } else { &keys },
        verify_incoming: options & 8 != 0,
    };
    let mut compressor = Compressor::default();
    let is_request = options & 32 != 0;
    let mut whole = StreamReader::new(is_request);
    let expected = whole.push(bytes, &rules, &mut compressor);
    if let Ok(Some(StreamMessage::PushPull(it))) = &expected {
        it.nodes().for_each(drop);
    }

    let mut reader = StreamReader::new(is_request);
    let (mut rest, mut size) = (bytes, usize::from(*cut));
    while !rest.is_empty() {
        size = (size * 5 + 3) % 41;
        let (piece, after) = rest.split_at(size.min(rest.len()));
        rest = after;
        match reader.push(piece, &rules, &mut compressor) {
            Ok(None) => assert!(reader.buffered() <= bytes.len()),
            done => return assert_eq!(done, expected),
        }
    }
    assert_eq!(reader.push(&[], &rules, &mut compressor), expected);
}

/// Two of the keys of the captured traffic.
fn keys() -> [Key; 2] {
    [&b"0123456789abcdefghijklmnopqrstuv"[..], b"0123456789abcdef"]
        .map(|key| Key::new(key).expect("good sizes"))
}

/// Builds messages of every kind with fields drawn from `bytes`. Each must survive a round trip.
pub(crate) fn records(bytes: &[u8]) {
    let d = &mut Draw { bytes };
    // The messages below borrow these.
    let [node, from, name, text]: [Vec<u8>; 4] = core::array::from_fn(|_| d.octets());
    let (node, from, name, text) = (&node[..], &from[..], &name[..], &text[..]);
    let source = Source { addr: d.octets().into(), port: d.u16(), node: from };

    assert_written!(Ping, Ping { seq: d.u32(), node, source: source.clone(), codecs: d.codecs() });
    let (seq, target, port) = (d.u32(), d.octets().into(), d.u16());
    assert_written!(IndirectPing, IndirectPing { seq, target, port, node, nack: d.bool(), source });
    assert_written!(Ack, Ack { seq: d.u32(), payload: d.payload(), codecs: d.codecs() });
    assert_written!(Nack, Nack { seq: d.u32() });
    assert_written!(ErrReply, ErrReply { error: text });
    assert_written!(Accusation, Accusation { incarnation: d.u32(), node, from });
    let (incarnation, addr, port) = (d.u32(), d.octets().into(), d.u16());
    assert_written!(Alive, Alive { incarnation, node, addr, port, meta: d.payload(), vsn: d.payload() });
    let header =
        PushPullHeader { nodes: d.i64(), user_state_len: d.i64(), join: d.bool(), codecs: d.codecs() };
    assert_written!(PushPullHeader, header);
    let (addr, port, meta, incarnation) = (d.octets().into(), d.u16(), d.payload(), d.u32());
    let (state, vsn) = (d.i64(), d.payload());
    assert_written!(NodeState, NodeState { name, addr, port, meta, incarnation, state, vsn });
    assert_written!(UserHeader, UserHeader { len: d.i64() });

    assert_written!(Leave, Leave { ltime: d.u64(), node, prune: d.bool() });
    assert_written!(Join, Join { ltime: d.u64(), node });
    let events: Vec<Event<'_>> = d.some(|d| Event { name, payload: d.payload() });
    let events = List::of(&events);
    let ring = d.some(|d| d.bool().then(|| UserEvents { ltime: d.u64(), events }));
    let status_ltimes = d.some(|d| (node, d.u64()));
    let left_members = d.some(|_| from);
    let push_pull = PushPull {
        ltime: d.u64(),
        status_ltimes: d.list(&status_ltimes),
        left_members: d.list(&left_members),
        event_ltime: d.u64(),
        events: d.list(&ring),
        query_ltime: d.u64(),
    };
    assert_written!(PushPull, push_pull);
    let (ltime, payload, coalesce) = (d.u64(), d.payload(), d.bool());
    assert_written!(UserEvent, UserEvent { ltime, name, payload, coalesce });
    let filters: Vec<Cow<'_, [u8]>> = d.some(|d| d.octets().into());
    let query = Query {
        ltime: d.u64(),
        id: d.u32(),
        addr: d.octets().into(),
        port: d.u16(),
        source_node: node,
        filters: d.list(&filters),
        flags: d.u32(),
        relay_factor: d.u8(),
        timeout: d.i64(),
        name,
        payload: d.payload(),
    };
    assert_written!(Query, query);
    let (ltime, id, flags, payload) = (d.u64(), d.u32(), d.u32(), d.payload());
    assert_written!(QueryResponse, QueryResponse { ltime, id, from, flags, payload });
    let pairs = d.some(|_| (name, text));
    let member = Member {
        name,
        addr: d.octets().into(),
        port: d.u16(),
        tags: d.list(&pairs),
        status: d.i64(),
        protocol_min: d.u8(),
        protocol_max: d.u8(),
        protocol_cur: d.u8(),
        delegate_min: d.u8(),
        delegate_max: d.u8(),
        delegate_cur: d.u8(),
    };
    assert_written!(ConflictResponse, d.bool().then_some(member));
    assert_written!(KeyRequest, KeyRequest { key: d.payload() });
    let keys = d.list(&left_members);
    assert_written!(KeyResponse, KeyResponse { result: d.bool(), message: text, keys, primary_key: name });
    let relay =
        RelayHeader { addr: UdpAddr { ip: d.octets().into(), port: d.i64(), zone: text }, dest_name: name };
    assert_written!(RelayHeader, relay);
    let numbers = d.some(|d| d.i64() as f64);
    let (error, adjustment, height) = (d.i64() as f64, d.i64() as f64, d.i64() as f64);
    assert_written!(Coordinate, Coordinate { vec: d.list(&numbers), error, adjustment, height });
}

/// Wraps payloads drawn from `bytes` in all layers of a datagram and of a stream, and unwraps them again.
pub(crate) fn sealed(bytes: &[u8]) {
    let d = &mut Draw { bytes };
    let keys = keys();
    let options = d.u8();
    let label: &[u8] = if options & 1 == 0 { b"" } else { LABEL };
    let key = (options & 2 != 0).then_some(&keys[usize::from(options >> 7)]);
    // Algorithms that are not compiled into this build fall back to LZW and CRC-32.
    let compress = (options & 8 != 0).then(|| Compression::ALL[usize::from(d.u8()) % Compression::ALL.len()]);
    let checksum = (options & 16 != 0).then(|| Checksum::ALL[usize::from(d.u8()) % Checksum::ALL.len()]);
    let known: &[Key] = if key.is_some() { &keys } else { &[] };
    let nonce = core::array::from_fn(|_| d.u8());
    let parts: Vec<Vec<u8>> = d.some(|d| {
        let mut part = [&[Kind::User as u8][..], &d.octets()].concat();
        part.truncate(usize::from(u16::MAX));
        part
    });
    let mut compressor = Compressor::default();
    let mut out = Vec::new();

    let slices: Vec<&[u8]> = parts.iter().map(Vec::as_slice).take(MAX_PARTS).collect();
    let mut compound = Vec::new();
    pack_compound(&slices, &mut compound);
    let outbound = Outbound { label, key, compress, checksum };
    seal_packet(&compound, &outbound, &nonce, &mut compressor, &mut out);
    if key.is_some() {
        let checksum = checksum.map_or(0, Checksum::overhead);
        assert!(out.len() <= compound.len() + label.len() + 2 + checksum + encrypt::OVERHEAD);
    }
    let inbound = Inbound { label, keys: known, verify_incoming: true };
    let opened = open_packet(&mut out, &inbound).expect("what was sealed opens");
    // The parts arrive last to first.
    let mut expected = parts.iter().rev();
    Unpacker::default().for_each_message(opened.payload, INFLATED_MAX, &mut |message| {
        assert_eq!(message, Ok((Kind::User, &expected.next().expect("no more than went in")[1..])));
    });
    assert_eq!(expected.count(), 0);

    let text = d.octets();
    let mut plain = vec![Kind::User as u8];
    UserHeader { len: text.len() as i64 }.write(&mut Writer::new(&mut plain, Dialect::Gossip));
    plain.extend_from_slice(&text);
    let send_label_header = options & 32 != 0;
    let seal = StreamSeal { label, send_label_header, key, compress };
    seal_stream(&plain, &seal, &nonce, &mut compressor, &mut out);
    let rules = Inbound { label, keys: known, verify_incoming: true };
    let mut reader = StreamReader::new(send_label_header);
    assert_eq!(reader.push(&out, &rules, &mut compressor), Ok(Some(StreamMessage::User(&text))));
}

/// Draws values from bytes. When no bytes are left, all values are small.
struct Draw<'d> {
    bytes: &'d [u8],
}

impl Draw<'_> {
    fn u8(&mut self) -> u8 {
        let Some((first, rest)) = self.bytes.split_first() else { return 0 };
        self.bytes = rest;
        *first
    }

    fn bool(&mut self) -> bool {
        self.u8() & 1 == 1
    }

    fn codecs(&mut self) -> Codecs {
        Codecs::from_wire(self.u8().into())
    }

    /// Up to 64 bits. Every length from 0 to 8 bytes is about equally likely.
    fn u64(&mut self) -> u64 {
        let bytes = self.u8() % 9;
        (0..bytes).fold(0, |sum, _| sum << 8 | u64::from(self.u8()))
    }

    fn i64(&mut self) -> i64 {
        let magnitude = self.u64() as i64;
        if self.bool() { magnitude } else { magnitude.wrapping_neg() }
    }

    fn u32(&mut self) -> u32 {
        (self.u64() >> (self.u8() % 64)) as u32
    }

    fn u16(&mut self) -> u16 {
        self.u32() as u16
    }

    /// Mostly short. Some lengths are those at which the encoding changes.
    fn octets(&mut self) -> Vec<u8> {
        let length = match self.u8() {
            250 => 31,
            251 => 32,
            252 => 255,
            253 => 256,
            254 => 65535,
            255 => 65536,
            length => usize::from(length % 24),
        };
        // After the end of the input the bytes are zeros, which compress well.
        (0..length).map(|_| self.u8()).collect()
    }

    fn payload(&mut self) -> Option<Cow<'static, [u8]>> {
        self.bool().then(|| self.octets().into())
    }

    fn some<T>(&mut self, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let count = self.u8() % 20;
        (0..count).map(|_| one(self)).collect()
    }

    fn list<'v, T: Value<'v>>(&mut self, values: &'v [T]) -> List<'v, T> {
        if self.bool() { List::of(values) } else { List::absent() }
    }
}
