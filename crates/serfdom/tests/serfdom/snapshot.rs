//! Restarts of nodes with a snapshot file. Each test has its own loopback addresses, so that no other test
//! can take a port during a restart.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serfdom::{Config, Event, Serf, StartError, Status};
use serfdom_testing::Directory;

use crate::cluster::{addr, becomes, config, start};
use crate::{on_both, within};

/// The path of a snapshot in a temporary directory, which is removed when dropped.
struct SnapshotFile {
    path: PathBuf,
    _directory: Directory,
}

impl SnapshotFile {
    fn new() -> Self {
        let directory = Directory::new();
        Self { path: directory.path().join("snap"), _directory: directory }
    }

    fn read(&self) -> String {
        std::fs::read_to_string(&self.path).unwrap()
    }

    fn lines(&self) -> Vec<String> {
        self.read().lines().map(str::to_owned).collect()
    }

    fn has(&self, line: &str) -> bool {
        self.lines().iter().any(|l| l == line)
    }
}

fn recording(name: &str, bind: &str, file: &SnapshotFile) -> Config {
    Config { snapshot_path: Some(file.path.clone()), ..config(name, bind) }
}

#[test]
fn restarted_node_rejoins_without_repeated_events() {
    on_both(async || {
        let file = SnapshotFile::new();
        let (a, _) = Serf::start(recording("a", "127.0.71.1:0", &file)).await.unwrap();
        let b = start("b", "127.0.71.2:0").await;
        within(a.join([addr(&b)])).await.unwrap();
        for node in [&a, &b] {
            becomes(node, "a", Some(Status::Alive)).await;
            becomes(node, "b", Some(Status::Alive)).await;
        }
        a.user_event("old", b"1", false).await.unwrap();
        let stats = within(async {
            // Wait until b has received the event too.
            while b.stats().gauges.event_time < 2 {
                tokio::task::yield_now().await;
            }
            a.stats()
        })
        .await;
        assert!(stats.serf.snapshot_lines >= 3);
        let bind = addr(&a);
        within(a.shutdown()).await;
        // The shutdown has written everything.
        for line in [format!("alive: a {bind}"), format!("alive: b {}", addr(&b)), "event-clock: 1".into()] {
            assert!(file.has(&line), "{line}: {}", file.read());
        }
        let (a, mut events) = Serf::start(recording("a", &bind, &file)).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        assert!(a.stats().gauges.event_time >= 2);
        b.user_event("new", b"2", false).await.unwrap();
        let first = loop {
            if let Some(Event::User(event)) = within(events.recv()).await {
                break event.name;
            }
        };
        assert_eq!(first, "new");
    });
}

#[test]
fn leave_is_recorded_and_prevents_rejoin_unless_configured() {
    on_both(async || {
        for rejoin in [false, true] {
            let file = SnapshotFile::new();
            let settings = |bind: &str| {
                crate::changed(Config { rejoin_after_leave: rejoin, ..recording("a", bind, &file) }, |c| {
                    c.leave_propagate_delay = Duration::ZERO
                })
            };
            let (a, _) = Serf::start(settings("127.0.72.1:0")).await.unwrap();
            let b = start("b", "127.0.72.2:0").await;
            within(a.join([addr(&b)])).await.unwrap();
            becomes(&a, "b", Some(Status::Alive)).await;
            becomes(&b, "a", Some(Status::Alive)).await;
            within(a.leave()).await.unwrap();
            assert!(file.has("leave"), "{}", file.read());
            becomes(&b, "a", Some(Status::Left)).await;
            let bind = addr(&a);
            within(a.shutdown()).await;
            let (a, _) = Serf::start(settings(&bind)).await.unwrap();
            if rejoin {
                becomes(&a, "b", Some(Status::Alive)).await;
                becomes(&b, "a", Some(Status::Alive)).await;
            } else {
                // Only the current state is checked here. Other tests, with simulated time, check that the
                // node does not rejoin later.
                assert_eq!(a.members().len(), 1);
            }
        }
    });
}

#[test]
fn dropped_node_completes_its_snapshot() {
    on_both(async || {
        let file = SnapshotFile::new();
        let (a, _) = Serf::start(recording("a", "127.0.73.1:0", &file)).await.unwrap();
        for _ in 0..50 {
            a.user_event("e", b"", false).await.unwrap();
        }
        drop(a);
        within(async {
            while !file.has("event-clock: 50") {
                tokio::task::yield_now().await;
            }
        })
        .await;
    });
}

#[test]
fn invalid_snapshot_path_is_reported_like_hashicorp_serf() {
    on_both(async || {
        for (path, reason) in [
            ("/nonexistent/dir/snap", "open /nonexistent/dir/snap: no such file or directory"),
            ("/", "open /: is a directory"),
        ] {
            let file = Some(Path::new(path).to_owned());
            let wrong = Config { snapshot_path: file, ..config("a", "127.0.74.1:0") };
            let error = Serf::start(wrong).await.unwrap_err();
            assert_eq!(
                serfdom::text::with_causes(&error),
                format!("Failed to setup snapshot: failed to open snapshot: {reason}")
            );
            let StartError::Snapshot(error) = error else { panic!("{error:?}") };
            assert_eq!(error.path, Path::new(path));
        }
    });
}

#[test]
fn two_nodes_restarted_together_rejoin() {
    on_both(async || {
        let files = [SnapshotFile::new(), SnapshotFile::new()];
        let (a, _) = Serf::start(recording("a", "127.0.75.1:0", &files[0])).await.unwrap();
        let (b, _) = Serf::start(recording("b", "127.0.75.2:0", &files[1])).await.unwrap();
        within(a.join([addr(&b)])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        becomes(&b, "a", Some(Status::Alive)).await;
        let binds = [addr(&a), addr(&b)];
        within(a.shutdown()).await;
        within(b.shutdown()).await;
        // When the first node starts, the other one is not running yet.
        let (a, _) = Serf::start(recording("a", &binds[0], &files[0])).await.unwrap();
        let (b, _) = Serf::start(recording("b", &binds[1], &files[1])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        becomes(&b, "a", Some(Status::Alive)).await;
    });
}
