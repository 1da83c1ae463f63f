//! Streams captured from Go, received at once and byte by byte.

use serde_json::Value;
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::error::Malformed;
use serfdom_proto::wire::msgpack::{Dialect, Writer};
use serfdom_proto::wire::packet::Inbound;
use serfdom_proto::wire::stream::{StreamMessage, StreamReader, StreamSeal, seal_stream};
use serfdom_proto::wire::swim::{Kind, NodeState, UserHeader};

use crate::support::text_hex;
use crate::wire::json::Entry;
use crate::wire::packets::{is_version_0, nonce};
use crate::wire::{json, serf_messages, tags};

/// One direction of a connection, split into its layers.
struct Layers {
    label_header: bool,
    encryption: Option<(Key, [u8; 12])>,
    is_version_0: bool,
    compressed: bool,
    message: &'static Value,
}

impl Layers {
    fn of(decoded: &'static Value) -> Self {
        let mut layers = Self {
            label_header: false,
            encryption: None,
            is_version_0: false,
            compressed: false,
            message: decoded,
        };
        loop {
            let layer = layers.message;
            match layer["type"].as_str().unwrap() {
                "labelled" => layers.label_header = true,
                "encrypted_stream" => {
                    let key = Key::new(&json::base64(layer["key_base64"].as_str().unwrap())).unwrap();
                    layers.encryption = Some((key, nonce(layer)));
                    layers.is_version_0 = is_version_0(layer);
                }
                "compress" => layers.compressed = true,
                _ => return layers,
            }
            layers.message = &layer["inner"];
        }
    }
}

/// Encodes the message without the outer layers.
fn message(node: &Value, dialect: Dialect) -> Vec<u8> {
    let mut out = Vec::new();
    let w = &mut Writer::new(&mut out, dialect);
    let kind = match node["type"].as_str().unwrap() {
        "ping" => {
            json::ping(&node["body"]).write(w);
            Kind::Ping
        }
        "ack" => {
            json::ack(&node["body"]).write(w);
            Kind::Ack
        }
        "err" => {
            json::err_reply(&node["body"]).write(w);
            Kind::Err
        }
        "user_stream" => {
            UserHeader { len: node["header"]["UserMsgLen"].as_i64().unwrap() }.write(w);
            out.extend_from_slice(&text_hex(&node["payload_hex"]));
            Kind::User
        }
        "push_pull" => {
            json::push_pull_header(&node["header"]).write(w);
            node["nodes"].as_array().unwrap().iter().for_each(|node| json::node_state(node).write(w));
            out.extend_from_slice(&user_state(&node["user_state"], dialect));
            Kind::PushPull
        }
        other => panic!("unknown message {other}"),
    };
    out.insert(0, kind as u8);
    out
}

fn user_state(node: &Value, dialect: Dialect) -> Vec<u8> {
    match node.get("opaque_hex") {
        _ if node.is_null() => Vec::new(),
        Some(opaque) => text_hex(opaque),
        None => json::message(node, dialect),
    }
}

fn check(name: &str, is: &StreamMessage<'_>, expected: &Value) {
    match (is, expected["type"].as_str().unwrap()) {
        (StreamMessage::Ping(ping), "ping") => assert_eq!(*ping, json::ping(&expected["body"]), "{name}"),
        (StreamMessage::Ack(ack), "ack") => assert_eq!(*ack, json::ack(&expected["body"]), "{name}"),
        (StreamMessage::Err(err), "err") => assert_eq!(*err, json::err_reply(&expected["body"]), "{name}"),
        (StreamMessage::User(message), "user_stream") => {
            assert_eq!(*message, text_hex(&expected["payload_hex"]), "{name}");
        }
        (StreamMessage::PushPull(it), "push_pull") => {
            let header = json::push_pull_header(&expected["header"]);
            assert_eq!(it.join, header.join, "{name}");
            assert_eq!(it.nodes().count() as i64, header.nodes, "{name}");
            let nodes: Vec<NodeState<'_>> = it.nodes().collect();
            let expected_nodes = expected["nodes"].as_array().unwrap();
            for (node, expected) in nodes.iter().zip(expected_nodes) {
                assert_eq!(*node, json::node_state(expected), "{name}");
                if !expected["meta_tags"].is_null() {
                    tags::check(name, node.meta.as_deref().unwrap_or_default(), &expected["meta_tags"]);
                }
            }
            assert_eq!(it.user_state.len() as i64, header.user_state_len, "{name}");
            let state = &expected["user_state"];
            if state.get("serf_type").is_some() {
                serf_messages::check(name, it.user_state, state);
            } else {
                assert_eq!(it.user_state, user_state(state, Dialect::Gossip), "{name}");
            }
        }
        (is, expected) => panic!("{name}: {is:?} instead of {expected}"),
    }
}

fn rules<'k>(entry: &Entry, keys: &'k [Key]) -> Inbound<'k> {
    Inbound { label: entry.label(), keys, verify_incoming: true }
}

#[test]
fn captured_streams_decode() {
    let mut compressor = Compressor::default();
    for entry in json::entries("gossip_streams.json", 163) {
        let keys = entry.keys();
        let rules = rules(&entry, &keys);
        let layers = Layers::of(entry.decoded);
        let expected = layers.message;

        let is_request = entry.context["direction"] != "server->client";
        let mut reader = StreamReader::new(is_request);
        let message = reader.push(entry.bytes, &rules, &mut compressor);
        if layers.is_version_0 {
            assert_eq!(message.unwrap_err().reason, Malformed::EncryptionVersion(0));
            continue;
        }
        check(entry.name, &message.unwrap().expect(entry.name), expected);

        let mut reader = StreamReader::new(is_request);
        let (last, bytes) = entry.bytes.split_last().unwrap();
        for (sent, byte) in bytes.iter().enumerate() {
            let early = reader.push(&[*byte], &rules, &mut compressor).unwrap();
            assert_eq!(early, None, "{}: complete too early", entry.name);
            assert_eq!(reader.buffered(), sent + 1);
        }
        let message = reader.push(&[*last], &rules, &mut compressor).unwrap().expect(entry.name);
        check(entry.name, &message, expected);
    }
}

#[test]
fn captured_streams_encode_to_the_same_bytes() {
    let mut compressor = Compressor::default();
    for entry in json::entries("gossip_streams.json", 163) {
        assert!(entry.exact, "{}", entry.name);
        let layers = Layers::of(entry.decoded);
        if layers.is_version_0 {
            continue;
        }
        let (key, nonce) = match &layers.encryption {
            Some((key, nonce)) => (Some(key), *nonce),
            None => (None, [0; 12]),
        };
        let seal = StreamSeal {
            label: entry.label(),
            send_label_header: layers.label_header,
            key,
            compress: layers.compressed.then_some(Compression::Lzw),
        };
        for &dialect in entry.dialects() {
            let plain = message(layers.message, dialect);
            let mut sealed = vec![0xaa; 3];
            seal_stream(&plain, &seal, &nonce, &mut compressor, &mut sealed);
            assert_eq!(sealed, entry.bytes, "{}", entry.name);
        }
    }
}
