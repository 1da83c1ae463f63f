//! The calls for the rotation of keys.

use serfdom_client::remote::wire::WaitRequest;

use super::{Outcome, decode, encode, unknown};
use crate::core::Core;

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    let progress = match verb {
        "rotate" => core.rotations().start(decode(body)?),
        "wait" => {
            let WaitRequest { id, steps } = decode(body)?;
            core.rotations().wait(id, steps).await
        }
        _ => return Err(unknown(&format!("keys-{verb}"))),
    };
    encode(&progress.map_err(|error| error.to_string())?)
}
