//! A little disk space for the values that a rollback has to store. A bad release may fill the disks of all servers.

use std::fs;
use std::io::Write;
use std::path::Path;

use serfdom::files::create_private;

const NAME: &str = "deploys.reserve";
const BYTES: usize = 64 << 10;

/// Takes the space if the disk has it. Nothing else depends on that, so it reports no error.
pub(crate) fn keep(data_dir: &Path) {
    let path = data_dir.join(NAME);
    if fs::metadata(&path).is_ok_and(|file| file.len() == BYTES as u64) {
        return;
    }
    if create_private(&path).and_then(|mut file| file.write_all(&vec![0; BYTES])).is_err() {
        release(data_dir);
    }
}

/// Returns whether that has freed any space.
pub(crate) fn release(data_dir: &Path) -> bool {
    fs::remove_file(data_dir.join(NAME)).is_ok()
}
