//! Replaces the encryption key of a cluster, through a running agent.
//!
//! The agent runs the rotation. It continues if the client disconnects, and the client never receives the key.
//!
//! ```no_run
//! # async fn example(client: serfdom_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use serfdom_client::remote::keys::{self, Options};
//!
//! let mut progress = keys::rotate(&client, &Options::default()).await?;
//! while !progress.has_ended {
//!     progress = keys::wait(&client, &progress).await?;
//! }
//! println!("rotated: {}, errors: {:?}", progress.is_rotated, progress.errors);
//! # Ok(()) }
//! ```

mod document;

pub use self::document::{Options, Progress, Recipient, Step};
use super::call::{CallError, send};
use super::wire::WaitRequest;
use crate::{Client, operations};

operations! {
    pub RotateKey(Options) -> Progress = KEYS_ROTATE;
    pub WaitForRotation(WaitRequest) -> Progress = KEYS_WAIT;
}

/// Starts a rotation, and returns at once. If one with the same options is running, returns that one.
///
/// # Errors
///
/// The agent runs a rotation with other options, or the connection has failed.
pub async fn rotate(client: &Client, options: &Options) -> Result<Progress, CallError> {
    send::<RotateKey>(client, options).await
}

/// Waits until the rotation has begun a further step, or has ended.
///
/// # Errors
///
/// The agent has begun a later rotation, or the connection has failed.
pub async fn wait(client: &Client, last: &Progress) -> Result<Progress, CallError> {
    send::<WaitForRotation>(client, &WaitRequest { id: last.id, steps: last.steps.len() }).await
}
