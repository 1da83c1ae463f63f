//! Messages about replicated state, encoded without the code under test. The fuzz seeds use them, too.

use serfdom_proto::wire::msgpack::{Dialect, Writer};
use serfdom_proto::wire::swim::Kind;

pub(crate) const VALUES: u64 = 0;
pub(crate) const MEMBER_STATES: u64 = 1;

/// The value of a field.
#[derive(Clone, Copy)]
pub(crate) enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    Flag(bool),
    Maps(&'a [&'a Map<'a>]),
}

pub(crate) type Map<'a> = [(&'a str, Field<'a>)];

use Field::{Bytes, Flag, Maps, Number};

/// The sender of all messages: the second node of a simulation.
const SENDER: &[u8] = b"n0001";

pub(crate) fn message(kind: u8, set: u64, body: &Map<'_>) -> Vec<u8> {
    let mut bytes = vec![kind];
    let writer = &mut Writer::new(&mut bytes, Dialect::Gossip);
    write_map(writer, &[("F", Bytes(SENDER)), ("I", Number(7)), ("S", Number(set))]);
    write_map(writer, body);
    bytes
}

fn write_map(writer: &mut Writer<'_>, map: &Map<'_>) {
    writer.map(map.len());
    for (name, field) in map {
        writer.str(name.as_bytes());
        match field {
            Number(number) => writer.uint(*number),
            Bytes(bytes) => writer.str(bytes),
            Flag(flag) => writer.bool(*flag),
            Maps(maps) => {
                writer.array(maps.len());
                for map in *maps {
                    write_map(writer, map);
                }
            }
        }
    }
}

/// The gossip of an entry. Without a value, it is a deletion.
pub(crate) fn entry(set: u64, key: &[u8], stamp: u64, value: Option<&[u8]>) -> Vec<u8> {
    let body = [
        ("K", Bytes(key)),
        ("T", Number(stamp)),
        ("V", Bytes(value.unwrap_or_default())),
        ("D", Flag(value.is_none())),
    ];
    message(0x81, set, &body)
}

/// A member state with one key.
pub(crate) fn member_state(key: &str, value: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes, Dialect::Gossip);
    writer.str(key.as_bytes());
    writer.str(value.as_bytes());
    bytes
}

/// One valid message of each kind for the first node. `key` names a shared value or a member.
pub(crate) fn all_kinds(set: u64, key: &[u8], stamp: u64) -> Vec<Vec<u8>> {
    let value = member_state("k", "forged");
    let version = [("K", Bytes(key)), ("T", Number(stamp)), ("V", Bytes(&value))];
    let all_positions = [[0; 8], [0xff; 8]].concat();
    let bodies: [&Map<'_>; 12] = [
        &[("V", Number(stamp)), ("M", Number(stamp)), ("B", Number(3))],
        &version,
        &[
            ("K", Bytes(key)),
            ("P", Number(stamp)),
            ("T", Number(stamp.wrapping_add(1))),
            ("C", Maps(&[&version])),
        ],
        &version[..2],
        &[],
        &[("S", Bytes(&[1; 2048]))],
        &[("S", Bytes(&all_positions)), ("K", Bytes(&[1; 8]))],
        &[("E", Maps(&[&version])), ("N", Number(stamp))],
        &version,
        &[],
        &[("T", Bytes(b"n0000")), ("P", Number(7946)), ("M", Number(stamp)), ("B", Bytes(key))],
        &[("B", Bytes(key)), ("R", Flag(true))],
    ];
    (0x80..).zip(bodies).map(|(kind, body)| message(kind, set, body)).collect()
}

pub(crate) fn datagram(message: &[u8]) -> Vec<u8> {
    [&[Kind::User as u8], message].concat()
}

pub(crate) fn stream(message: &[u8]) -> Vec<u8> {
    let mut bytes = vec![Kind::User as u8];
    write_map(&mut Writer::new(&mut bytes, Dialect::Gossip), &[("UserMsgLen", Number(message.len() as u64))]);
    bytes.extend_from_slice(message);
    bytes
}
