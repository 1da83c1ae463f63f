//! Datagrams captured from Go, decoded and encoded through all layers.

use std::collections::BTreeMap;

use serde_json::Value;
use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::coordinate::Coordinate;
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::error::Malformed;
use serfdom_proto::wire::msgpack::{Dialect, Reader};
use serfdom_proto::wire::packet::{
    Inbound, MAX_PARTS, Outbound, Unpacker, open_packet, pack_compound, seal_packet,
};
use serfdom_proto::wire::swim::{Accusation, Ack, Alive, IndirectPing, Kind, Nack, Ping};

use crate::support::text_hex;
use crate::wire::{json, serf_messages, tags};

const INFLATED_MAX: usize = 40 << 20;

/// A datagram of the test data, split into its layers.
struct Layers {
    label: &'static [u8],
    encryption: Option<(Key, [u8; 12])>,
    is_version_0: bool,
    checksum: bool,
    compressed: bool,
    payload: &'static Value,
}

impl Layers {
    fn of(decoded: &'static Value) -> Self {
        let mut layers = Self {
            label: &[],
            encryption: None,
            is_version_0: false,
            checksum: false,
            compressed: false,
            payload: decoded,
        };
        loop {
            let layer = layers.payload;
            match layer["type"].as_str().unwrap() {
                "labelled" => layers.label = json::text(&layer["label"]),
                "encrypted" => {
                    let key = Key::new(&json::base64(layer["key_base64"].as_str().unwrap())).unwrap();
                    layers.encryption = Some((key, nonce(layer)));
                    layers.is_version_0 = is_version_0(layer);
                }
                "has_crc" => layers.checksum = true,
                "compress" => layers.compressed = true,
                _ => return layers,
            }
            layers.payload = &layer["inner"];
        }
    }
}

/// Whether the datagram has the old encryption envelope, which this crate rejects.
pub(crate) fn is_version_0(layer: &Value) -> bool {
    layer["version"] == 0
}

pub(crate) fn nonce(layer: &Value) -> [u8; 12] {
    text_hex(&layer["nonce"]).try_into().unwrap()
}

/// Encodes a message or compound message without the outer layers.
fn payload(node: &Value, dialect: Dialect) -> Vec<u8> {
    if node["type"] != "compound" {
        let (kind, mut body) = json::leaf(node, dialect);
        body.insert(0, kind as u8);
        return body;
    }
    let parts: Vec<Vec<u8>> =
        node["parts"].as_array().unwrap().iter().map(|part| payload(part, dialect)).collect();
    let parts: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
    let mut out = Vec::new();
    if parts.len() <= MAX_PARTS {
        pack_compound(&parts, &mut out);
    } else {
        // Go sends more parts than `pack_compound` allows. The format is the same.
        out.extend_from_slice(&[Kind::Compound as u8, parts.len() as u8]);
        parts.iter().for_each(|part| out.extend_from_slice(&(part.len() as u16).to_be_bytes()));
        parts.iter().for_each(|part| out.extend_from_slice(part));
    }
    if let Some(trailing) = node.get("trailing_hex") {
        out.extend_from_slice(&text_hex(trailing));
    }
    out
}

/// Collects the messages of a possibly nested compound message in order. Returns the number of truncated
/// ones.
fn flatten<'v>(node: &'v Value, messages: &mut Vec<&'v Value>) -> usize {
    if node["type"] != "compound" {
        messages.push(node);
        return 0;
    }
    let truncated = node["truncated"].as_u64().unwrap_or(0) as usize;
    node["parts"].as_array().unwrap().iter().map(|part| flatten(part, messages)).sum::<usize>() + truncated
}

fn check_leaf(name: &str, kind: Kind, body: &[u8], expected: &Value) {
    let r = &mut Reader::new(body);
    let fields = &expected["body"];
    match (kind, expected["type"].as_str().unwrap()) {
        (Kind::Ping, "ping") => assert_eq!(Ping::read(r).unwrap(), json::ping(fields), "{name}"),
        (Kind::IndirectPing, "indirect_ping") => {
            assert_eq!(IndirectPing::read(r).unwrap(), json::indirect_ping(fields), "{name}");
        }
        (Kind::Ack, "ack") => {
            let ack = Ack::read(r).unwrap();
            assert_eq!(ack, json::ack(fields), "{name}");
            if let Some(coordinate) = expected.get("coordinate") {
                let payload = ack.payload.as_deref().unwrap();
                let is = Coordinate::split_payload(payload).unwrap().0.unwrap();
                json::assert_coordinate(&is, coordinate, name);
                let mut again = Vec::new();
                is.write_payload(&mut again);
                assert_eq!(again, payload, "{name}");
            }
        }
        (Kind::Nack, "nack") => assert_eq!(Nack::read(r).unwrap(), json::nack(fields), "{name}"),
        (Kind::Suspect, "suspect") | (Kind::Dead, "dead") => {
            assert_eq!(Accusation::read(r).unwrap(), json::accusation(fields), "{name}");
        }
        (Kind::Alive, "alive") => {
            let alive = Alive::read(r).unwrap();
            assert_eq!(alive, json::alive(fields), "{name}");
            let meta = alive.meta.as_deref().unwrap_or_default();
            if !expected["meta_tags"].is_null() {
                tags::check(name, meta, &expected["meta_tags"]);
            }
        }
        (Kind::User, "user") => match expected.get("opaque_hex") {
            Some(opaque) => return assert_eq!(body, text_hex(opaque), "{name}"),
            None => return serf_messages::check(name, body, &expected["serf"]),
        },
        (kind, expected) => panic!("{name}: {kind:?} instead of {expected}"),
    }
    assert_eq!(r.rest(), expected.get("trailing_hex").map(text_hex).unwrap_or_default(), "{name}");
}

#[test]
fn captured_datagrams_decode() {
    let mut unpacker = Unpacker::default();
    let mut refused = 0;
    for entry in json::entries("gossip_packets.json", 725) {
        let layers = Layers::of(entry.decoded);
        let mut expected = Vec::new();
        let lost = flatten(layers.payload, &mut expected);

        let keys = entry.keys();
        let inbound = Inbound { label: entry.label(), keys: &keys, verify_incoming: true };
        let mut bytes = entry.bytes.to_vec();
        let opened = open_packet(&mut bytes, &inbound);
        if layers.is_version_0 {
            assert_eq!(opened, Err(Malformed::EncryptionVersion(0)));
            continue;
        }
        if entry.context["rejected"] == true {
            assert!(matches!(opened, Err(Malformed::Checksum { .. })), "{}", entry.name);
            refused += 1;
            continue;
        }
        let opened = opened.unwrap_or_else(|error| panic!("{}: {error}", entry.name));
        assert_eq!(opened.encrypted, layers.encryption.is_some(), "{}", entry.name);

        // The parts arrive last to first.
        let mut expected = expected.into_iter().rev();
        let dropped = unpacker.for_each_message(opened.payload, INFLATED_MAX, &mut |message| match message {
            Ok((kind, body)) => {
                check_leaf(entry.name, kind, body, expected.next().expect(entry.name));
            }
            Err(reason) => {
                assert_eq!(reason, Malformed::CompoundTruncated(lost), "{}", entry.name)
            }
        });
        assert_eq!(dropped, lost, "{}", entry.name);
        assert_eq!(expected.count(), 0, "{}: leaves missing", entry.name);
    }
    assert_eq!(refused, 1);
}

#[test]
fn captured_datagrams_encode_to_the_same_bytes() {
    let mut compressor = Compressor::default();
    let mut seen = BTreeMap::new();
    for entry in json::entries("gossip_packets.json", 725) {
        let layers = Layers::of(entry.decoded);
        if layers.is_version_0 {
            *seen.entry("encryption version 0").or_insert(0) += 1;
            continue;
        }
        for &dialect in entry.dialects() {
            let plain = payload(layers.payload, dialect);
            if !entry.exact {
                // The only truncated datagram. Its bytes are a prefix of the complete one.
                assert_eq!(entry.name, "lib/compound/truncated-last");
                *seen.entry("cut off").or_insert(0) += 1;
                continue;
            }
            // `seal_packet` compresses only if that saves bytes. Some datagrams of the test data were
            // compressed without gain.
            let pays = {
                let mut out = Vec::new();
                compressor.compress(Compression::Lzw, &plain, &mut out);
                out.len() < plain.len()
            };
            if layers.compressed && !pays {
                let mut out = Vec::new();
                compressor.compress(Compression::Lzw, &plain, &mut out);
                assert!(entry.bytes.ends_with(&out), "{}", entry.name);
                *seen.entry("compressed without gain").or_insert(0) += 1;
                continue;
            }
            let (key, nonce) = match &layers.encryption {
                Some((key, nonce)) => (Some(key), *nonce),
                None => (None, [0; 12]),
            };
            let outbound = Outbound {
                label: layers.label,
                key,
                compress: layers.compressed.then_some(Compression::Lzw),
                checksum: layers.checksum.then_some(Checksum::Crc32),
            };
            let mut sealed = vec![0xaa; 3];
            seal_packet(&plain, &outbound, &nonce, &mut compressor, &mut sealed);
            if entry.context["rejected"] == true {
                // The only datagram with a wrong checksum.
                assert_ne!(sealed, entry.bytes, "{}", entry.name);
                sealed[1..5].copy_from_slice(&text_hex(&entry.decoded["crc32"]));
                *seen.entry("wrong checksum").or_insert(0) += 1;
            }
            assert_eq!(sealed, entry.bytes, "{}", entry.name);
            *seen.entry("the same").or_insert(0) += 1;
        }
    }
    // Datagrams with the signed integers of old Go releases are only decoded.
    let expected = [
        ("compressed without gain", 2),
        ("cut off", 1),
        ("encryption version 0", 37),
        ("the same", 392),
        ("wrong checksum", 1),
    ];
    assert_eq!(seen, BTreeMap::from(expected));
}
