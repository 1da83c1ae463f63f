//! The calls for shared values.

pub(in crate::api::rpc) mod reader;

use futures_util::future::join_all;
use serfdom_client::remote::values::{Change, Rejected, Written};
use serfdom_client::remote::wire::{KeyRequest, PrefixRequest, WriteRequest};

use super::{Outcome, decode, encode, unknown};
use crate::core::Core;

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    match verb {
        "get" => {
            let KeyRequest { key } = decode(body)?;
            encode(&core.value(&key).await.map_err(|error| error.to_string())?)
        }
        "write" => encode(&write_all(core, decode(body)?).await),
        "delete-prefix" => {
            let PrefixRequest { prefix } = decode(body)?;
            encode(&core.delete_values(&prefix).await.map_err(|error| error.to_string())?)
        }
        _ => Err(unknown(&format!("values-{verb}"))),
    }
}

/// The writes run at the same time, so that they share a sync of the disk.
async fn write_all(core: &Core, request: WriteRequest<Change>) -> Written {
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
