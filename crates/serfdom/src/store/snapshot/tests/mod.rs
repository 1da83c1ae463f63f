//! Tests of the snapshot file: on a simulated file system with faults, on the real one, and with a node.

mod crash;
mod machine;
#[cfg(unix)]
mod real;

use std::path::Path;

use serfdom_proto::serf::snapshot::{Replay, Write};

use super::file::SnapshotFile;
use crate::store::testing::World;

/// Path of the snapshot in the simulated file system.
const PATH: &str = "/snap";

fn open(world: &World) -> SnapshotFile<World> {
    SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)).expect("it opens").0
}

fn append(lines: &str, sync: bool) -> Write {
    Write::Append { lines: lines.as_bytes().into(), sync }
}

fn replace(content: &str) -> Write {
    Write::Replace { content: content.as_bytes().into() }
}
