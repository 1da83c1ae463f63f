//! Changing keys in whole clusters.

use std::collections::BTreeMap;

use serfdom_proto::serf::{Command, Config, Query};
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::msgpack::Reader;
use serfdom_proto::wire::serf::{self, KeyRequest, KeyResponse, MessageKind};

use crate::serf::cluster::{At, Cluster, quick};

fn key(byte: u8) -> Key {
    Key::new(&[byte; 32]).unwrap()
}

/// A cluster whose nodes encrypt with key 1, and each have one more key.
fn cluster(seed: u64, n: u8, more: impl Fn(u8) -> Key, change: impl Fn(&mut Config)) -> Cluster {
    let mut c = Cluster::new(seed);
    for i in 0..n {
        let mut config = quick(&char::from(b'a' + i).to_string(), i + 1);
        config.gossip.keys = vec![key(1), more(i)];
        change(&mut config);
        c.add_with(config);
        if i > 0 {
            assert_eq!(c.join(i.into(), 0), 1);
        }
    }
    let n = usize::from(n);
    c.until("all know each other", |c| (0..n).all(|i| c.alive(i) == n));
    c
}

/// Sends a keyring query, and waits for its end. Returns the result, message, number of keys and primary key
/// of each node.
fn change(
    c: &mut Cluster,
    at: At,
    name: &str,
    key: &[u8],
) -> BTreeMap<String, (bool, String, usize, String)> {
    let mut payload = Vec::new();
    serf::put(&mut payload, MessageKind::KeyRequest, |w| KeyRequest { key: Some(key.into()) }.write(w));
    let id = c.ask(at, Query::new(name).with_payload(payload));
    c.until("it ends", |c| c.end(at, id).is_some());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let read = |(from, payload): (String, Vec<u8>)| {
        let said = KeyResponse::read(&mut Reader::new(&payload[1..])).unwrap();
        (from, (said.result, text(said.message), said.keys.len(), text(said.primary_key)))
    };
    c.answers(at, id).1.into_iter().map(read).collect()
}

fn rings(c: &Cluster, n: usize) -> Vec<Vec<Key>> {
    (0..n).map(|i| c.node(i).gossip().keyring().keys().to_vec()).collect()
}

#[test]
fn key_rotation_does_not_disturb_cluster() {
    let mut c = cluster(1, 3, |_| key(1), |_| {});
    let ok = (true, String::new(), 0, String::new());
    for (at, name, byte, ring) in [
        (0, "_serf_install-key", 2, vec![key(1), key(2)]),
        (1, "_serf_use-key", 2, vec![key(2), key(1)]),
        (2, "_serf_remove-key", 1, vec![key(2)]),
    ] {
        let said = change(&mut c, at, name, &[byte; 32]);
        assert_eq!(said.values().cloned().collect::<Vec<_>>(), vec![ok.clone(); 3], "{name}");
        assert_eq!(rings(&c, 3), vec![ring; 3], "{name}");
    }
    let said = change(&mut c, 0, "_serf_use-key", &[9; 32]);
    assert!(said.values().all(|said| !said.0 && said.1 == "requested key is not in the keyring"), "{said:?}");
    assert_eq!(c.alive(0), 3);
}

#[test]
fn list_query_returns_keys_of_all_nodes() {
    let mut c = cluster(2, 2, |i| key(2 + i), |_| {});
    let said = change(&mut c, 1, "_serf_list-keys", b"");
    let primary = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=".to_owned();
    assert_eq!(said["a"], (true, String::new(), 2, primary.clone()));
    assert_eq!(said["b"], (true, String::new(), 2, primary));
}

#[test]
fn node_responds_after_its_driver_has_stored_the_keys() {
    let mut c = cluster(3, 2, |_| key(1), |config| config.store_keys = config.gossip.name == "b");
    let mut payload = Vec::new();
    serf::put(&mut payload, MessageKind::KeyRequest, |w| {
        KeyRequest { key: Some([2; 32][..].into()) }.write(w)
    });
    let id = c.ask(0, Query::new("_serf_install-key").with_payload(payload));
    let kept = |c: &Cluster| {
        c.events(1).iter().find_map(|event| match event {
            serfdom_proto::serf::Event::KeysChanged { key, keys } => Some((*key, keys.clone())),
            _ => None,
        })
    };
    c.until("b is asked to keep them", |c| kept(c).is_some());
    c.until("a has answered itself", |c| c.answers(0, id).1.contains_key("a"));
    assert_eq!((c.end(0, id), c.answers(0, id).1.len()), (None, 1));
    let (change, keys) = kept(&c).unwrap();
    assert_eq!(keys, [key(1), key(2)]);
    c.order(1, |_| Command::KeysStored { key: change, result: Ok(()) });
    c.until("it ends", |c| c.end(0, id).is_some());
    assert_eq!(c.answers(0, id).1.len(), 2);
}
