//! Follows the instances of a service through an agent.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use serfdom::internal::WatchWriter;
use serfdom::services::{ServiceInstance, ServiceWatch};
use tokio::time::sleep;

use crate::remote::call::{CallError, send};
use crate::{Client, Error, operations};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A hash of the instances in rotation, and the instances themselves. They are `None` while the agent knows
/// too little of its cluster to list them.
type Answer = (u64, Option<Vec<ServiceInstance>>);

operations! {
    /// A long poll for the instances of a service. Takes the name of the service and the hash from the last
    /// answer, and returns when the instances differ. `None` if the wait ends without a change.
    pub AwaitInstances((String, Option<u64>)) -> Option<Answer> = SERVICES_IN_ROTATION;
    /// The same before the outage guard, which the client applies to each of its own selections.
    pub AwaitCandidates((String, Option<u64>)) -> Option<Answer> = SERVICES_CANDIDATES;
}

/// Follows the instances of a service that are in rotation, as an embedded node would. The agent's site
/// decides which ones are local. Keep the watch and clone it: a connection has room for 256 watches, and a
/// dropped watch still counts for up to 20 s.
///
/// The watch ends with the connection, for example when the agent restarts. [`ServiceWatch::latest`] then keeps the last
/// instances, so you can go on with them while you connect again.
///
/// ```no_run
/// # async fn run(client: serfdom_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let api = serfdom_client::remote::services::watch(&client, "api").await?;
/// if let Some(instance) = api.instances().await?.pick() {
///     println!("calling http://{instance}/");
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// The agent is older than 0.3.0, or the connection has failed.
pub async fn watch(client: &Client, name: &str) -> Result<ServiceWatch, CallError> {
    let (client, name) = (client.clone(), name.to_owned());
    let first = next(&client, &(name.clone(), None)).await?;

    let writer = WatchWriter::default();
    let watch = writer.watch();
    let mut known = first.map(|answer| publish(&writer, answer));
    tokio::spawn(async move {
        while writer.is_watched() {
            match next(&client, &(name.clone(), known)).await {
                Ok(None) => {}
                Ok(Some(answer)) => known = Some(publish(&writer, answer)),
                // The agent is at a limit or slow, but the connection lives.
                Err(CallError::Client(Error::Agent(_) | Error::TimedOut(_))) => sleep(RETRY_PAUSE).await,
                Err(_) => return,
            }
        }
    });
    Ok(watch)
}

async fn next(client: &Client, request: &(String, Option<u64>)) -> Result<Option<Answer>, CallError> {
    match send::<AwaitCandidates>(client, request).await {
        Err(error) if error.is_too_old() => send::<AwaitInstances>(client, request).await,
        result => result,
    }
}

fn publish(writer: &WatchWriter, (digest, instances): Answer) -> u64 {
    writer.publish(instances, RandomState::new().hash_one(digest));
    digest
}
