//! Replaces the encryption key of a cluster, through a running agent.
//!
//! The agent runs the rotation. It continues if the client disconnects, and the client never receives the key.
//!
//! ```no_run
//! # async fn example(client: serfdom_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use serfdom_agent::remote::keys::{self, Options};
//!
//! let mut progress = keys::rotate(&client, &Options::default()).await?;
//! while !progress.has_ended {
//!     progress = keys::wait(&client, &progress).await?;
//! }
//! println!("rotated: {}, errors: {:?}", progress.is_rotated, progress.errors);
//! # Ok(()) }
//! ```

use serde::{Deserialize, Serialize};
use serfdom_client::Client;

use super::{CallError, Outcome, call, decode, encode, unknown};
use crate::core::Core;
pub use crate::core::keys::document::{Options, Progress, Recipient, Step};

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct WaitRequest {
    id: u64,
    steps: usize,
}

/// Starts a rotation, and returns at once. If one with the same options is running, returns that one.
///
/// # Errors
///
/// The agent runs a rotation with other options, or the connection has failed.
pub async fn rotate(client: &Client, options: &Options) -> Result<Progress, CallError> {
    call(client, "keys-rotate", options).await
}

/// Waits until the rotation has begun a further step, or has ended.
///
/// # Errors
///
/// The agent has begun a later rotation, or the connection has failed.
pub async fn wait(client: &Client, last: &Progress) -> Result<Progress, CallError> {
    call(client, "keys-wait", &WaitRequest { id: last.id, steps: last.steps.len() }).await
}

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
