//! Signed messages, encoded without the code under test. The tests and the fuzz targets include this file too.

use serfdom_proto::serf::state::Entry;
use serfdom_proto::serf::trust::{Proof, Signatures};
use serfdom_proto::swim::Address;
use serfdom_proto::wire::msgpack::{Dialect, Reader, Writer};
use serfdom_proto::wire::packet::{Inbound, Unpacker, open_packet};
use serfdom_proto::wire::serf::{self, MessageKind};
use serfdom_proto::wire::swim::Kind;

use self::Field::{Bytes, Flag, Number};

pub(crate) const VALUES: u8 = 0;
pub(crate) const MEMBER_STATES: u8 = 1;
pub(crate) const RECORDS: u8 = 3;

pub(crate) const DIGESTS: u8 = 0x80;
pub(crate) const ENTRY: u8 = 0x81;
pub(crate) const CALL: u8 = 0x8a;
pub(crate) const RESPONSE: u8 = 0x8b;

/// The value of a field in a message.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    Flag(bool),
}

pub(crate) type Map<'a> = [(&'a str, Field<'a>)];

/// A secret key that signs anything, with any time and under any name.
#[derive(Clone, Copy)]
pub(crate) struct Signer {
    signatures: &'static dyn Signatures,
    admin: [u8; 32],
    secret: [u8; 32],
    /// The invitation that its proofs name.
    pub(crate) id: u64,
}

impl Signer {
    /// `admin` is the public key of the admin.
    pub(crate) fn new(signatures: &'static dyn Signatures, admin: [u8; 32], secret: [u8; 32]) -> Self {
        let id = signatures.public_key(&secret).first_chunk().map_or(0, |start| u64::from_be_bytes(*start));
        Self { signatures, admin, secret, id }
    }

    /// The same key, whose proofs name another invitation. That of the admin key is 0.
    pub(crate) fn posing_as(self, id: u64) -> Self {
        Self { id, ..self }
    }

    fn proof(&self, kind: u8, time: u64, fields: &[&[u8]], attachment: &[u8]) -> Vec<u8> {
        let head = [&[1][..], &self.id.to_be_bytes(), &time.to_be_bytes()].concat();

        let mut signed = [&b"serfdom 1"[..], &[kind], &self.admin, &head].concat();
        for field in fields.iter().chain([&attachment]) {
            signed.extend((field.len() as u32).to_be_bytes());
            signed.extend(*field);
        }
        [&head[..], &self.signatures.sign(&self.secret, &signed), attachment].concat()
    }

    /// Adds a proof to the result of [`event`].
    pub(crate) fn sign_event(&self, time: u64, sender: &[u8], event: &[u8]) -> Vec<u8> {
        with_proof(event, &self.proof(2, time, &[event], sender))
    }

    /// Adds a proof to the result of [`query`].
    pub(crate) fn sign_query(&self, time: u64, query: &[u8]) -> Vec<u8> {
        with_proof(query, &self.proof(3, time, &[query], &[]))
    }

    pub(crate) fn sign_entry(&self, set: u8, mut entry: Entry, attachment: &[u8]) -> Entry {
        let kind = [set, u8::from(entry.value.is_none())];
        let numbers = [entry.stamp, entry.flags, entry.time].map(u64::to_be_bytes);
        let value = entry.value.as_deref().unwrap_or_default();
        let fields =
            [&kind[..], entry.key.as_bytes(), numbers.as_flattened(), entry.writer.as_bytes(), value];

        entry.proof = Proof::from_bytes(&self.proof(1, entry.time, &fields, attachment));
        entry
    }

    /// The gossip of a shared value. Without a value, it is a deletion.
    pub(crate) fn value(&self, writer: &[u8], key: &str, stamp: u64, value: Option<&[u8]>) -> Vec<u8> {
        let entry = Entry::new(key.into(), stamp, 0, value.map(Into::into)).with_origin(writer.into(), stamp);
        entry_message(writer, VALUES, &self.sign_entry(VALUES, entry, &[]))
    }

    /// The gossip of an empty member state, with an address and one tag.
    pub(crate) fn member_state(&self, owner: &[u8], stamp: u64, addr: &Address, tag: [&str; 2]) -> Vec<u8> {
        let host = addr.host.as_bytes();
        let mut announcement = [&[host.len() as u8][..], host, &addr.port.to_be_bytes(), &[0xff]].concat();
        write_map(&mut announcement, &[(tag[0], Bytes(tag[1].as_bytes()))]);

        let entry = Entry::new(owner.into(), stamp, 0, Some(Vec::new().into()));
        entry_message(owner, MEMBER_STATES, &self.sign_entry(MEMBER_STATES, entry, &announcement))
    }

    /// The gossip of a record that claims to be from the admin key.
    pub(crate) fn record(&self, from: &[u8], key: &str, stamp: u64, value: Option<&[u8]>) -> Vec<u8> {
        let entry = Entry::new(key.into(), stamp, 0, value.map(Into::into));
        entry_message(from, RECORDS, &self.sign_entry(RECORDS, entry, &[]))
    }

    /// A call whose ID is its time.
    pub(crate) fn call(&self, time: u64, from: &[u8], to: &[u8], body: &[u8]) -> Vec<u8> {
        let proof = self.proof(4, time, &[from, to, &time.to_be_bytes(), body], &[]);
        let call = [
            ("T", Bytes(to)),
            ("P", Number(7946)),
            ("M", Number(1000)),
            ("B", Bytes(body)),
            ("S", Bytes(&proof)),
        ];
        extension(CALL, &[("F", Bytes(from)), ("I", Number(time))], &call)
    }

    /// A response under the name of the recipient of a call. `None` if the message is no signed call.
    pub(crate) fn response(&self, time: u64, call: &[u8], body: &[u8]) -> Option<Vec<u8>> {
        let header = call.strip_prefix(&[CALL])?;
        let mut reader = Reader::new(header);
        reader.skip().ok()?;
        let request = reader.rest();

        let (caller, id) = (field(header, "F")?.str().ok()?, field(header, "I")?.uint().ok()?);
        let (recipient, call_proof) = (field(request, "T")?.str().ok()?, field(request, "S")?.str().ok()?);
        let proof = self.proof(5, time, &[caller, call_proof, &[0], body], &[]);

        let header = [("F", Bytes(recipient)), ("I", Number(id))];
        Some(extension(RESPONSE, &header, &[("B", Bytes(body)), ("S", Bytes(&proof))]))
    }
}

/// A user event without a proof.
pub(crate) fn event(ltime: u64, name: &str, payload: &[u8]) -> Vec<u8> {
    let event =
        serf::UserEvent { ltime, name: name.as_bytes(), payload: Some(payload.into()), coalesce: false };

    let mut message = Vec::new();
    serf::put(&mut message, MessageKind::UserEvent, |writer| event.write(writer));
    message
}

/// A query without a proof. Its ID depends only on its Lamport time.
pub(crate) fn query(ltime: u64, source: &[u8], addr: &Address, name: &[u8], payload: &[u8]) -> Vec<u8> {
    let query = serf::Query {
        ltime,
        id: ltime as u32,
        addr: addr.host.as_bytes().into(),
        port: addr.port,
        source_node: source,
        timeout: 1_000_000_000,
        name,
        payload: Some(payload.into()),
        ..Default::default()
    };

    let mut message = Vec::new();
    serf::put(&mut message, MessageKind::Query, |writer| query.write(writer));
    message
}

/// The gossip of an entry, as the node `from` passes it on.
pub(crate) fn entry_message(from: &[u8], set: u8, entry: &Entry) -> Vec<u8> {
    let body = [
        ("K", Bytes(entry.key.as_bytes())),
        ("T", Number(entry.stamp)),
        ("F", Number(entry.flags)),
        ("V", Bytes(entry.value.as_deref().unwrap_or_default())),
        ("D", Flag(entry.value.is_none())),
        ("W", Bytes(entry.writer.as_bytes())),
        ("A", Number(entry.time)),
        ("P", Bytes(entry.proof.as_ref().map_or(&[], Proof::as_bytes))),
    ];
    extension(ENTRY, &[("F", Bytes(from)), ("S", Number(set.into()))], &body)
}

/// Digests that announce a cluster ID and a floor. They order a node with the ID `former` to discard its values.
pub(crate) fn false_lineage(from: &[u8], cluster: u64, floor: u64, former: u64) -> Vec<u8> {
    let header = [
        ("F", Bytes(from)),
        ("C", Number(cluster)),
        ("E", Flag(true)),
        ("H", Flag(true)),
        ("L", Number(floor)),
    ];
    extension(DIGESTS, &header, &[("V", Number(1)), ("O", Number(former)), ("L", Number(u64::MAX))])
}

/// A message with a header, as only members with the mark for state read it.
pub(crate) fn extension(kind: u8, header: &Map<'_>, body: &Map<'_>) -> Vec<u8> {
    let mut message = vec![kind];
    write_map(&mut message, header);
    write_map(&mut message, body);
    message
}

fn write_map(out: &mut Vec<u8>, map: &Map<'_>) {
    let mut writer = Writer::new(out, Dialect::Gossip);
    writer.map(map.len());
    for (name, field) in map {
        writer.str(name.as_bytes());
        match field {
            Number(number) => writer.uint(*number),
            Bytes(bytes) => writer.str(bytes),
            Flag(flag) => writer.bool(*flag),
        }
    }
}

/// A reader at the value of a key in an encoded map.
fn field<'a>(map: &'a [u8], key: &str) -> Option<Reader<'a>> {
    let mut reader = Reader::new(map);
    for _ in 0..reader.map().ok()?? {
        if reader.str().ok()? == key.as_bytes() {
            return Some(reader);
        }
        reader.skip().ok()?;
    }
    None
}

fn with_proof(unsigned: &[u8], proof: &[u8]) -> Vec<u8> {
    let mut message = unsigned.to_vec();
    message[1] += 1;

    let mut writer = Writer::new(&mut message, Dialect::Gossip);
    writer.str(b"P");
    writer.str(proof);
    message
}

/// The position of the key of the first proof: `P` or `S`, followed by a long string that begins with the version.
pub(crate) fn find_proof(message: &[u8]) -> Option<usize> {
    let is_proof = |bytes: &[u8]| {
        matches!(bytes, [0xa1, b'P' | b'S', 0xda, _, _, 1] | [0xa1, b'P' | b'S', 0xd9, _, 1, _])
    };
    message.windows(6).position(is_proof).map(|start| start + 1)
}

/// Gives the first proof a key that receivers ignore.
pub(crate) fn strip_proof(message: &[u8]) -> Vec<u8> {
    let mut stripped = message.to_vec();
    if let Some(key) = find_proof(message) {
        stripped[key] = b'Z';
    }
    stripped
}

pub(crate) fn datagram(message: &[u8]) -> Vec<u8> {
    [&[Kind::User as u8], message].concat()
}

/// The Serf messages in a datagram or on a stream, without encryption.
pub(crate) fn unpack(bytes: &[u8], is_stream: bool) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    if !is_stream {
        let mut bytes = bytes.to_vec();
        let inbound = Inbound { label: b"", keys: &[], verify_incoming: false };
        let Ok(opened) = open_packet(&mut bytes, &inbound) else { return messages };

        Unpacker::default().for_each_message(opened.payload, 1 << 16, &mut |message| {
            if let Ok((Kind::User, message)) = message {
                messages.push(message.to_vec());
            }
        });
    } else if let Some(framed) = bytes.strip_prefix(&[Kind::User as u8]) {
        let mut reader = Reader::new(framed);
        if reader.skip().is_ok() {
            messages.push(reader.rest().to_vec());
        }
    }
    messages
}
