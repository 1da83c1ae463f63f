//! The seeds of all targets. Most are messages and files from the test data of the crates.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::msgpack::Reader;
use serfdom_proto::wire::packet::{Outbound, seal_packet};
use serfdom_proto::wire::swim::Kind;

/// Name and input of each seed.
pub type Seeds = Vec<(String, Vec<u8>)>;

/// Returns the seeds of a target.
///
/// # Panics
/// If there is no such target, or its test data cannot be read.
#[must_use]
pub fn of(target: &str) -> Seeds {
    match target {
        "packet" => captured("gossip_packets.json", |entry| vec![options(entry)]),
        "sealed" => {
            let mut options = 0_u8;
            captured("gossip_packets.json", |_| {
                options = options.wrapping_add(1);
                vec![options]
            })
        }
        "stream" => captured("gossip_streams.json", |entry| {
            let request = u8::from(entry["context"]["direction"] != "server->client");
            vec![options(entry) | request << 5, 7]
        }),
        "codec" => {
            let mut seeds = captured("serf_messages.json", |_| vec![]);
            // The messages start with their type byte, which the target does not expect.
            for (_, bytes) in &mut seeds {
                bytes.remove(0);
            }
            seeds.extend(captured("decode_tolerance.json", |_| vec![]));
            seeds
        }
        "queries" => {
            let mut seeds = captured("serf_messages.json", |_| vec![]);
            for (_, bytes) in &mut seeds {
                bytes.truncate(255);
                bytes.splice(..0, [0, bytes.len() as u8]);
            }
            seeds
        }
        "compressed" => compressed(),
        "rpc" => conversations(),
        "snapshot" => snapshots(),
        "state_file" => crate::state_file::seeds(),
        "announcements" => crate::announcements::seeds(),
        "bridge" => crate::bridge::seeds(),
        "deploys" => crate::deploys::seeds(),
        "indentation" => crate::templates::seeds(),
        "json" => crate::json::seeds(),
        "filter" => crate::filter::seeds(),
        "labels" => crate::containers::seeds(),
        "node" => crate::node::seeds(),
        "records" => crate::trust::record_seeds(),
        "trust" => crate::trust::trust_seeds(),
        "hcl" => crate::hcl::seeds(),
        "key_exchange" => crate::key_exchange::seeds(),
        "mdns" => crate::mdns::seeds(),
        other => panic!("no target is called {other}"),
    }
}

fn testdata(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates").join(path)
}

fn entries(path: &str) -> Vec<Value> {
    let text = fs::read_to_string(testdata(path)).expect("test data is there");
    serde_json::from_str(&text).expect("test data is JSON")
}

/// Captured messages, each with the bytes from `before` in front.
fn captured(file: &str, mut before: impl FnMut(&Value) -> Vec<u8>) -> Seeds {
    let entries = entries(&format!("proto/testdata/{file}"));
    let seed = |entry: &Value| (name(entry), [before(entry), hex(&entry["hex"])].concat());
    entries.iter().map(seed).collect()
}

/// The options for a captured message. The targets have the label and two of the keys of the captured
/// traffic, so they can open most messages.
fn options(entry: &Value) -> u8 {
    let context = &entry["context"];
    let labelled = u8::from(context.get("label").is_some());
    let encrypted = u8::from(context.get("keys_base64").is_some());
    labelled | encrypted << 2 | 0x18
}

/// Captured messages, compressed with each algorithm and wrapped with each checksum.
fn compressed() -> Seeds {
    let mut compressor = Compressor::default();
    let mut seeds = Vec::new();
    for (name, plain) in captured("serf_messages.json", |_| vec![]) {
        for algorithm in Compression::ALL {
            let mut message = Vec::new();
            compressor.compress(algorithm, &plain, &mut message);
            let mut buffer = Vec::new();
            let read = Reader::new(&message[1..]).record(&["Buf"], |r, _| {
                buffer = r.bytes()?.unwrap_or_default().into_owned();
                Ok(())
            });
            read.expect("a compressed message");
            seeds.push((format!("{name}-{algorithm:?}"), buffer));
        }
        for checksum in Checksum::ALL {
            let (label, key, compress) = (&b""[..], None, None);
            let outbound = Outbound { label, key, compress, checksum: Some(checksum) };
            let mut packet = Vec::new();
            seal_packet(&plain, &outbound, &[0; 12], &mut compressor, &mut packet);
            // The target adds the bytes before the checksum itself.
            let header = if packet[0] == Kind::HasChecksum as u8 { 2 } else { 1 };
            seeds.push((format!("{name}-{checksum:?}"), packet.split_off(header)));
        }
    }
    seeds
}

fn conversations() -> Seeds {
    let seed = |entry: &Value| {
        let token = u8::from(entry["context"]["auth_key"].is_string());
        (name(entry), [vec![token, 7], hex(&entry["hex"]["client_to_server"])].concat())
    };
    entries("client/testdata/rpc_conversations.json").iter().map(seed).collect()
}

fn snapshots() -> Seeds {
    let files = fs::read_dir(testdata("proto/testdata/snapshots")).expect("test data is there");
    let files = files.map(|file| file.expect("test data can be read").path());
    let seed = |path: PathBuf| {
        let name = path.file_stem().expect("files have names").to_string_lossy().into_owned();
        (name, [vec![0], fs::read(path).expect("test data can be read")].concat())
    };
    files.filter(|path| path.extension().is_some_and(|it| it == "snap")).map(seed).collect()
}

fn name(entry: &Value) -> String {
    entry["name"].as_str().expect("entries have names").to_owned()
}

fn hex(digits: &Value) -> Vec<u8> {
    let digits = digits.as_str().expect("entries have bytes");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hex");
    (0..digits.len()).step_by(2).map(byte).collect()
}
