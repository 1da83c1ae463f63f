//! The call that writes shared values.

use futures_util::future::join_all;
use serfdom_client::remote::values::{Change, Rejected, Written};
use serfdom_client::remote::wire::WriteRequest;

use crate::core::Core;

/// The writes run at the same time, so that they share a sync of the disk.
pub(super) async fn write_all(core: &Core, request: WriteRequest<Change>) -> Written {
    let WriteRequest { changes, copies } = request;
    let results = join_all(changes.iter().map(|change| core.values().write(change, copies))).await;

    let mut written = Written::default();
    for (change, result) in changes.iter().zip(results) {
        match result {
            Ok(warning) => {
                written.count += 1;
                written.warning = written.warning.or_else(|| warning.map(str::to_owned));
            }
            Err(error) if written.rejected.is_none() => {
                let mut rejected = Rejected::default();
                rejected.key = change.key().to_owned();
                rejected.reason = error.to_string();
                written.rejected = Some(rejected);
            }
            Err(_) => {}
        }
    }
    written
}
