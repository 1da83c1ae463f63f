//! Metrics of the process. Those that are read from `/proc` are 0 on systems without it.

use std::fs;

use tokio::runtime::Handle;

pub(super) use crate::platform::process::{cpu_time, resident_bytes};

pub(super) fn open_files() -> u64 {
    // One of them is the directory itself.
    fs::read_dir("/proc/self/fd").map_or(0, |files| files.count().saturating_sub(1) as u64)
}

pub(super) fn tasks() -> u64 {
    Handle::try_current().map_or(0, |runtime| runtime.metrics().num_alive_tasks() as u64)
}
