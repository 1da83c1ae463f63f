//! Restarts of nodes with a data directory, on tokio's paused clock.

use std::fs;
use std::path::PathBuf;

use serfdom::transport::Memory;
use serfdom::{Config, DataDirError, Serf, StartError};

use crate::cluster::addr;
use crate::virtual_time::{config, start};
use crate::{until, within};

/// A data directory, which is removed when dropped.
struct DataDir(PathBuf);

impl DataDir {
    fn new(test: &str) -> Self {
        Self(std::env::temp_dir().join(format!("serf-data-{}-{test}", std::process::id())))
    }

    fn config(&self, network: &Memory, host: u8) -> Config {
        Config { data_dir: Some(self.0.clone()), ..config(network, host) }
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// The keys of a node, or none if it has not caught up.
fn keys(node: &Serf) -> Vec<String> {
    node.values().list("").unwrap_or_default().into_iter().map(|value| value.key).collect()
}

#[tokio::test(start_paused = true)]
async fn restarted_node_has_its_values_and_its_member_state() {
    let (network, data) = (Memory::new(), DataDir::new("restart"));
    let node = start(data.config(&network, 1)).await;
    node.values().with_flags(7).put("color", "blue").await.unwrap();
    node.member_states().set("role", "db").await.unwrap();
    let before = node.values().get("color").unwrap().unwrap();

    node.shutdown().await;
    let node = start(data.config(&network, 1)).await;

    let after = node.values().get("color").unwrap().unwrap();
    assert_eq!((after.text(), after.flags, after.stamp), (Some("blue"), 7, before.stamp));
    assert_eq!(node.member_states().local().get("role"), Some(&b"db"[..]));
}

#[tokio::test(start_paused = true)]
async fn member_state_that_is_not_stored_is_empty_after_a_restart() {
    let (network, data) = (Memory::new(), DataDir::new("volatile"));
    let node = start(data.config(&network, 1)).await;
    node.member_states().set("role", "db").await.unwrap();
    node.shutdown().await;
    let size = || fs::metadata(data.0.join("state.log")).unwrap().len();

    let node = start(crate::changed(data.config(&network, 1), |it| it.serf.store_member_state = false)).await;
    assert!(node.member_states().local().is_empty());
    let before = size();
    node.member_states().set("health", "passing").await.unwrap();

    assert_eq!(node.member_states().local().text("health"), Some("passing"));
    assert_eq!(size(), before);
}

#[tokio::test(start_paused = true)]
async fn deleted_key_stays_deleted_when_an_old_disk_returns() {
    let (network, data_a, data_b) = (Memory::new(), DataDir::new("deleter"), DataDir::new("absent"));
    let a = start(data_a.config(&network, 1)).await;
    let b = start(data_b.config(&network, 2)).await;
    b.join([addr(&a)]).await.unwrap();
    within(a.caught_up()).await.unwrap();
    a.values().with_copies(2).put("old", "1").await.unwrap();
    b.shutdown().await;
    a.values().delete("old").await.unwrap();
    a.values().put("new", "2").await.unwrap();
    a.shutdown().await;

    let b = start(data_b.config(&network, 2)).await;
    assert_eq!(keys(&b), ["old"]);
    let a = start(data_a.config(&network, 1)).await;
    b.join([addr(&a)]).await.unwrap();

    until(|| keys(&b) == ["new"]).await;
    assert_eq!(keys(&a), ["new"]);
}

#[tokio::test(start_paused = true)]
async fn second_node_is_rejected_and_a_failed_start_releases_the_directory() {
    let (network, data, other) = (Memory::new(), DataDir::new("shared"), DataDir::new("other"));
    let _first = start(data.config(&network, 1)).await;

    let error = Serf::start(data.config(&network, 2)).await.unwrap_err();
    assert!(matches!(error, StartError::DataDir(DataDirError::InUse { .. })), "{error}");

    let error = Serf::start(other.config(&network, 1)).await.unwrap_err();
    assert!(matches!(error, StartError::Bind(_)), "{error}");
    start(other.config(&network, 2)).await;
}

#[tokio::test(start_paused = true)]
async fn damaged_file_stops_the_start_until_it_is_moved_away() {
    let (network, data) = (Memory::new(), DataDir::new("damaged"));
    let peer = start(config(&network, 1)).await;
    let node = start(data.config(&network, 2)).await;
    node.join([addr(&peer)]).await.unwrap();
    node.values().with_copies(2).put("color", "blue").await.unwrap();
    node.shutdown().await;

    let path = data.0.join("state.log");
    let mut bytes = fs::read(&path).unwrap();
    bytes[30] ^= 1;
    fs::write(&path, &bytes).unwrap();

    let error = Serf::start(data.config(&network, 2)).await.unwrap_err();
    let remedy =
        "restore a backup, or move the file away so that the node fetches the key-value store from its peers";
    let expected =
        format!("{} is damaged at byte 20: a record has a wrong checksum; {remedy}", path.display());
    assert_eq!((error.to_string(), fs::read(&path).unwrap()), (expected, bytes));

    fs::rename(&path, data.0.join("state.damaged")).unwrap();
    let node = start(data.config(&network, 2)).await;
    node.join([addr(&peer)]).await.unwrap();
    until(|| keys(&node) == ["color"]).await;
}

#[cfg(feature = "smol")]
#[test]
fn node_on_smol_stores_its_values() {
    let (network, data) = (Memory::new(), DataDir::new("smol"));
    let runtime = std::sync::Arc::new(serfdom::runtime::Smol);
    let config = Config { runtime: Some(runtime), ..data.config(&network, 1) };

    smol::block_on(async {
        let node = start(config.clone()).await;
        node.values().put("color", "blue").await.unwrap();
        node.shutdown().await;

        assert_eq!(keys(&start(config).await), ["color"]);
    });
}

#[tokio::test(start_paused = true)]
async fn shutdown_stores_the_latest_entries_of_peers() {
    let (network, data) = (Memory::new(), DataDir::new("last"));
    let peer = start(config(&network, 1)).await;
    peer.values().put("color", "blue").await.unwrap();
    let node = start(data.config(&network, 2)).await;
    node.join([addr(&peer)]).await.unwrap();
    within(node.caught_up()).await.unwrap();

    node.shutdown().await;
    peer.shutdown().await;

    assert_eq!(keys(&start(data.config(&network, 2)).await), ["color"]);
}

#[tokio::test(start_paused = true)]
async fn peers_show_a_stored_member_state_throughout_a_restart() {
    let (network, data) = (Memory::new(), DataDir::new("continuous"));
    let peer = start(config(&network, 1)).await;
    let joining = || crate::changed(data.config(&network, 2), |it| it.join.start = vec![addr(&peer)]);
    let node = start(joining()).await;
    node.member_states().set("role", "db").await.unwrap();
    until(|| peer.member_states().get("n2").is_ok_and(|it| it.is_some_and(|it| !it.is_empty()))).await;
    let mut watch = peer.member_states().watch();
    watch.changed().await.unwrap();

    node.shutdown().await;
    let node = start(joining()).await;

    tokio::time::timeout(crate::LIMIT, watch.changed()).await.expect_err("the state has not changed");
    assert_eq!(peer.member("n2").unwrap().run_id(), node.local_member().unwrap().run_id());
}
