//! Nodes whose data directory is damaged, unusable or a copy, on tokio's paused clock.

use std::fs;
use std::path::Path;

use serfdom::transport::Memory;
use serfdom::{Config, DataDirError, Serf, StartError, read_data_dir};
use serfdom_testing::Directory;

use crate::cluster::addr;
use crate::virtual_time::{config, start};
use crate::{until, within};

/// A node with its snapshot in its data directory.
fn tolerant(network: &Memory, host: u8, path: &Path) -> Config {
    Config {
        data_dir: Some(path.to_owned()),
        snapshot_path: Some(path.join("snapshot")),
        survives_bad_disk: true,
        ..config(network, host)
    }
}

fn keys(node: &Serf) -> Vec<String> {
    node.values().list("").unwrap_or_default().into_iter().map(|value| value.key).collect()
}

/// Leaves the directory of `n2` with the keys `a` and `b`. Returns its peer `n1`.
async fn fill(network: &Memory, path: &Path) -> Serf {
    let peer = start(config(network, 1)).await;
    let node = start(tolerant(network, 2, path)).await;
    node.join([addr(&peer)]).await.unwrap();
    within(node.caught_up()).await.unwrap();

    node.values().with_copies(2).put("a", "first").await.unwrap();
    node.values().with_copies(2).put("b", "second").await.unwrap();
    node.shutdown().await;
    peer
}

#[tokio::test(start_paused = true)]
async fn damaged_file_is_kept_aside_and_the_node_catches_up() {
    let (network, data) = (Memory::new(), Directory::new());
    let _peer = fill(&network, data.path()).await;
    let mut bytes = fs::read(data.path().join("state.log")).unwrap();
    let at = bytes.windows(6).position(|window| window == b"second").unwrap();
    bytes[at] ^= 1;
    data.write("state.log", &bytes);

    let (values, damage) = read_data_dir(data.path()).unwrap();
    assert_eq!(values.iter().map(|value| value.key.as_str()).collect::<Vec<_>>(), ["a"]);
    assert!(matches!(damage, Some(DataDirError::Damaged { .. })), "{damage:?}");

    let node = start(tolerant(&network, 2, data.path())).await;
    until(|| keys(&node) == ["a", "b"]).await;

    let aside = data.path().join("state.log.damaged-1");
    let problems = node.data_dir_problems();
    assert!(problems.len() == 1 && problems[0].contains("state.log.damaged-1"), "{problems:?}");
    assert_eq!(fs::read(&aside).unwrap(), bytes);

    fs::remove_file(aside).unwrap();
    assert!(node.data_dir_problems().is_empty());
}

#[tokio::test(start_paused = true)]
async fn node_without_a_usable_directory_rejects_writes_until_it_has_one() {
    let (network, parent) = (Memory::new(), Directory::new());
    let path = parent.write("data", "");
    let config = Config { snapshot_path: None, ..tolerant(&network, 1, &path) };
    assert!(Serf::start(Config { survives_bad_disk: false, ..config.clone() }).await.is_err());

    let node = start(config).await;
    assert_eq!(node.data_dir_problems().len(), 1);
    assert!(!node.has_locked_data_dir());
    node.values().put("a", "1").await.unwrap_err();

    fs::remove_file(&path).unwrap();
    node.values().put("a", "2").await.unwrap();

    assert!(node.data_dir_problems().is_empty());
    assert_eq!(read_data_dir(&path).unwrap().0[0].text(), Some("2"));
}

#[tokio::test(start_paused = true)]
async fn newer_format_and_locked_directory_fail_every_start() {
    let (network, data) = (Memory::new(), Directory::new());
    let node = start(tolerant(&network, 1, data.path())).await;
    assert!(node.has_locked_data_dir());
    let error = Serf::start(tolerant(&network, 2, data.path())).await.unwrap_err();
    assert!(matches!(error, StartError::DataDir(DataDirError::InUse { .. })), "{error}");
    node.shutdown().await;

    let header = b"serfdom state\n\xff\0";
    data.write("state.log", &[&header[..], &crc32fast::hash(header).to_le_bytes()].concat());

    let error = Serf::start(tolerant(&network, 1, data.path())).await.unwrap_err();
    assert!(matches!(error, StartError::DataDir(DataDirError::NewerFormat { .. })), "{error}");
    assert!(matches!(read_data_dir(data.path()), Err(DataDirError::NewerFormat { .. })));
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn copy_under_another_name_stays_apart_and_shows_its_values() {
    let (network, data, copy) = (Memory::new(), Directory::new(), Directory::new());
    let peer = fill(&network, data.path()).await;
    for entry in fs::read_dir(data.path()).unwrap().flatten() {
        fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
    }
    peer.values().delete("a").await.unwrap();
    let rescue = tolerant(&network, 3, copy.path());
    assert!(serfdom::is_copied_data_dir(&rescue));

    for _ in 0..2 {
        let node = start(rescue.clone()).await;
        // A node that rejoins would return from this only with its peer.
        node.caught_up().await.unwrap();
        assert!(!node.stats().gauges.rejoining);

        assert_eq!(node.members().len(), 1);
        assert_eq!(keys(&node), ["a", "b"]);
        node.shutdown().await;
    }
    assert!(
        copy.path().join("snapshot.copied-1").exists() && !copy.path().join("snapshot.copied-2").exists()
    );
}
