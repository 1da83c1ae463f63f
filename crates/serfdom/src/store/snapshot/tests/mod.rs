//! Tests of the snapshot file: on a simulated file system with faults, on the real one, and with a node.

mod crash;
mod machine;
#[cfg(unix)]
mod real;
mod world;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use serfdom_proto::serf::snapshot::Write;

use self::world::World;
use super::writer::Writer;
use super::{FAILURE_WINDOW, FailureLog};

/// Path of the snapshot in the simulated file system.
const PATH: &str = "/snap";

fn open(world: &World) -> Writer<World> {
    Writer::open(world.clone(), Path::new(PATH), false).expect("it opens").0
}

fn append(lines: &str, sync: bool) -> Write {
    Write::Append { lines: lines.as_bytes().into(), sync }
}

fn replace(content: &str) -> Write {
    Write::Replace { content: content.as_bytes().into() }
}

#[test]
fn same_failure_is_logged_once_in_a_window() {
    let failed = |step, kind: io::ErrorKind| Err((step, kind.into()));
    let full = |step| failed(step, io::ErrorKind::StorageFull);
    let start = Instant::now();
    let mut log = FailureLog::default();
    for (after, result, is_logged) in [
        (0, Ok(()), false),
        (0, full("write"), true),
        (0, full("create"), false),
        (0, failed("rename", io::ErrorKind::PermissionDenied), true),
        (30, full("write"), true),
        (31, full("create"), false),
        (32, Ok(()), true),
        (33, Ok(()), false),
    ] {
        assert_eq!(
            log.admit(&result, start + Duration::from_secs(after)),
            is_logged,
            "{after} s: {result:?}"
        );
    }
    assert_eq!(log.last.map(|(_, at)| at), Some(start + Duration::from_secs(30)));
    assert!(log.admit(&full("write"), start + Duration::from_secs(30) + FAILURE_WINDOW));
}
