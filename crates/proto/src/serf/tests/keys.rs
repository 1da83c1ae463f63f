//! Keyring queries, as a single node handles them.

use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use crate::wire::encrypt::Key;
use crate::wire::msgpack::Reader;
use crate::wire::serf::{self, KeyRequest, KeyResponse, MessageKind};

use super::queries::{SECOND, encode, read_answer, wire};
use super::{Bench, config, message};
use crate::serf::{Command, Config, Event, QueryKey};
use crate::swim::{CommandId, KeyChange};

const REFUSALS: [&str; 5] = [
    "No keyring to modify (encryption not enabled)",
    "Keyring is empty (encryption not enabled)",
    "key size must be 16, 24 or 32 bytes",
    "requested key is not in the keyring",
    "removing the primary key is not allowed",
];

/// The response to a keyring query.
#[derive(Debug, PartialEq)]
struct Said {
    result: bool,
    message: String,
    keys: usize,
    primary: String,
}

fn done() -> Said {
    Said { result: true, message: String::new(), keys: 0, primary: String::new() }
}

fn refused(message: &str) -> Said {
    Said { result: false, message: message.into(), ..done() }
}

fn key(byte: u8) -> Key {
    Key::new(&[byte; 32]).unwrap()
}

fn request(key: &[u8]) -> Vec<u8> {
    message(MessageKind::KeyRequest, |w| KeyRequest { key: Some(key.into()) }.write(w))
}

impl Bench {
    /// A node with these keys that also accepts unencrypted messages.
    fn with_keys(keys: Vec<Key>, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = config();
        config.gossip.keys = keys;
        config.gossip.verify_incoming = false;
        config.gossip.verify_outgoing = false;
        change(&mut config);
        Self::of_three_with(config)
    }

    /// Delivers a keyring query. Returns the response, if there is one.
    fn key_query(&mut self, name: &str, payload: &[u8]) -> Option<Said> {
        let ltime = self.node.gauges().query_time;
        let query = serf::Query { name: name.as_bytes(), payload: Some(payload.into()), ..wire(ltime) };
        self.message(&encode(&query));
        self.key_response()
    }

    fn key_response(&mut self) -> Option<Said> {
        let posts = self.posts();
        assert!(posts.len() < 2);
        let answer = read_answer(&posts.first()?.1);
        let payload = answer.payload.unwrap();
        let (kind, body) = MessageKind::split(&payload).unwrap();
        assert_eq!(kind, MessageKind::KeyResponse);
        let said = KeyResponse::read(&mut Reader::new(body)).unwrap();
        let text = |bytes| String::from_utf8(Vec::from(bytes)).unwrap();
        Some(Said {
            result: said.result,
            message: text(said.message),
            keys: said.keys.len(),
            primary: text(said.primary_key),
        })
    }

    fn keyring(&self) -> &[Key] {
        self.node.gossip().keyring().keys()
    }

    /// Returns the keyring changes that the driver must store.
    fn keys_to_store(&mut self) -> Vec<(QueryKey, Vec<Key>)> {
        let changed = |event| match event {
            Event::KeysChanged { key, keys } => Some((key, keys)),
            _ => None,
        };
        self.events().into_iter().filter_map(changed).collect()
    }
}

#[test]
fn node_without_encryption_rejects_keys() {
    let mut bench = Bench::with_keys(vec![], |_| {});
    for name in ["_serf_install-key", "_serf_use-key", "_serf_remove-key"] {
        assert_eq!(bench.key_query(name, &request(&[1; 32])), Some(refused(REFUSALS[0])));
    }
    assert_eq!(bench.key_query("_serf_list-keys", &request(b"")), Some(refused(REFUSALS[1])));
    assert!(bench.keyring().is_empty());
}

#[test]
fn keys_are_installed_used_and_removed() {
    let mut bench = Bench::with_keys(vec![key(1)], |_| {});
    for (name, bytes, want, ring) in [
        ("_serf_install-key", &[2; 32][..], done(), vec![key(1), key(2)]),
        ("_serf_install-key", &[2; 32], done(), vec![key(1), key(2)]),
        ("_serf_use-key", &[3; 32], refused(REFUSALS[3]), vec![key(1), key(2)]),
        ("_serf_use-key", &[2; 32], done(), vec![key(2), key(1)]),
        ("_serf_remove-key", &[2; 32], refused(REFUSALS[4]), vec![key(2), key(1)]),
        ("_serf_remove-key", &[3; 32], done(), vec![key(2), key(1)]),
        ("_serf_remove-key", &[1; 32], done(), vec![key(2)]),
        // Invalid key lengths.
        ("_serf_install-key", &[2; 31], refused(REFUSALS[2]), vec![key(2)]),
        ("_serf_install-key", &[], refused(REFUSALS[2]), vec![key(2)]),
        ("_serf_use-key", &[2; 31], refused(REFUSALS[3]), vec![key(2)]),
        ("_serf_remove-key", &[2; 31], done(), vec![key(2)]),
    ] {
        assert_eq!(bench.key_query(name, &request(bytes)), Some(want), "{name} {bytes:?}");
        assert_eq!(bench.keyring(), ring, "{name} {bytes:?}");
    }
}

#[test]
fn locked_node_neither_answers_nor_forwards_key_queries() {
    let locked = refused("the keys are locked until `serf keys -rotate -exclude` has completed");
    let mut bench = Bench::with_keys(vec![key(1), key(2)], |config| config.keys_locked = true);
    for name in ["_serf_install-key", "_serf_use-key", "_serf_remove-key", "_serf_list-keys"] {
        assert_eq!(bench.key_query(name, &request(&[2; 32])).as_ref(), Some(&locked), "{name}");
    }
    assert_eq!(bench.keyring(), [key(1), key(2)]);
    assert_eq!(bench.node.gauges().query_queue, 0);

    bench.command(Command::ChangeKeys { id: CommandId(1), change: KeyChange::Remove(key(2)) });
    bench.command(Command::LockKeys { id: CommandId(2), is_locked: false });
    assert_eq!(bench.key_query("_serf_list-keys", &request(b"")).unwrap().keys, 1);
}

// Many list requests exhaust their log limit. Failures must still be logged.
#[test]
fn failed_key_request_is_logged_with_reason_and_sender() {
    let mut bench = Bench::with_keys(vec![key(1)], |_| {});
    for _ in 0..20 {
        bench.key_query("_serf_list-keys", &request(b""));
    }
    bench.notices();
    bench.key_query("_serf_use-key", &request(&[2; 32]));
    bench.key_query("_serf_install-key", &request(&[2; 31]));
    bench.key_query("_serf_remove-key", &request(&[1; 32]));
    bench.key_query("_serf_remove-key", b"");
    let expected = [
        ("change primary key", REFUSALS[3]),
        ("install key", REFUSALS[2]),
        ("remove key", REFUSALS[4]),
        ("remove key", "invalid request"),
    ]
    .map(|(what, reason)| alloc::format!("Failed to {what}: {reason} (requested by 'foo')"));
    assert_eq!(bench.notices(), expected);
}

// These requests crash HashiCorp's Serf.
#[test]
fn malformed_key_request_is_refused_with_empty_message() {
    let mut bench = Bench::with_keys(vec![key(1)], |_| {});
    for name in ["_serf_install-key", "_serf_use-key", "_serf_remove-key"] {
        for payload in [&b""[..], b"\x07", b"\x07\xc1", b"\x07\x81\xa3Key"] {
            assert_eq!(bench.key_query(name, payload), Some(refused("")), "{payload:02x?}");
        }
        // The type byte is ignored.
        let odd = [&[0xff], &request(&[7; 5])[1..]].concat();
        assert_ne!(bench.key_query(name, &odd), Some(refused("")));
    }
    // A list request needs no payload.
    for payload in [&b""[..], b"\x07", b"\x07\xc1"] {
        assert!(bench.key_query("_serf_list-keys", payload).unwrap().result);
    }
    assert_eq!(bench.keyring(), [key(1)]);
}

// The default limit of 1024 bytes has room for 19 keys, or for 17 and the message that the list is truncated.
#[test]
fn key_list_is_truncated_to_response_size_limit() {
    for (n, listed) in [(1, 1), (19, 19), (20, 17), (38, 17), (40, 17), (50, 17)] {
        let mut bench = Bench::with_keys((0..n).map(key).collect(), |_| {});
        let said = bench.key_query("_serf_list-keys", &request(b"")).unwrap();
        let message = if listed == n {
            String::new()
        } else {
            alloc::format!("truncated key list response, showing first {listed} of {n} keys")
        };
        let primary = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=".to_string();
        assert_eq!(said, Said { result: true, message, keys: usize::from(listed), primary });
    }
    // A larger limit has room for more keys.
    let mut bench = Bench::with_keys((0..255).chain(0..=255).map(key).collect(), |config| {
        config.query_response_size_limit = 10_240;
    });
    let said = bench.key_query("_serf_list-keys", &request(b"")).unwrap();
    assert!((200..256).contains(&said.keys), "{}", said.keys);
    // The node does not respond if no key fits.
    let mut bench = Bench::with_keys(vec![key(1)], |config| config.query_response_size_limit = 80);
    assert_eq!(bench.key_query("_serf_list-keys", &request(b"")), None);
}

#[test]
fn key_change_is_confirmed_after_driver_has_stored_it() {
    let mut bench = Bench::with_keys(vec![key(1)], |config| config.store_keys = true);
    assert_eq!(bench.key_query("_serf_install-key", &request(&[2; 32])), None);
    assert_eq!(bench.key_query("_serf_use-key", &request(&[2; 32])), None);
    let changes = bench.keys_to_store();
    let keys: Vec<Vec<Key>> = changes.iter().map(|(_, keys)| keys.clone()).collect();
    assert_eq!(keys, [[key(1), key(2)], [key(2), key(1)]]);
    bench.command(Command::KeysStored { key: changes[0].0, result: Ok(()) });
    assert_eq!(bench.key_response(), Some(done()));
    let reason = "Failed to write keyring file: open /x: permission denied";
    bench.command(Command::KeysStored { key: changes[1].0, result: Err(reason.into()) });
    assert_eq!(bench.key_response(), Some(refused(reason)));
    assert_eq!(bench.keyring(), [key(2), key(1)], "the change stays");
    // Requests that fail or change nothing are answered immediately.
    assert_eq!(bench.key_query("_serf_use-key", &request(&[3; 32])), Some(refused(REFUSALS[3])));
    assert_eq!(bench.keys_to_store(), []);
}

#[test]
fn late_duplicate_or_long_store_results_are_harmless() {
    let mut bench = Bench::with_keys(vec![key(1)], |config| config.store_keys = true);
    bench.key_query("_serf_install-key", &request(&[2; 32]));
    let change = bench.keys_to_store().remove(0).0;
    for _ in 0..2 {
        bench.command(Command::KeysStored { key: change, result: Err("é".repeat(9999)) });
    }
    assert_eq!(bench.key_response().unwrap().message, "é".repeat(128));
    bench.key_query("_serf_install-key", &request(&[3; 32]));
    let change = bench.keys_to_store().remove(0).0;
    bench.wait(SECOND * 2);
    bench.command(Command::KeysStored { key: change, result: Ok(()) });
    assert_eq!(bench.key_response(), None);
}
