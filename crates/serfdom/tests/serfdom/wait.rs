//! Waiting with a deadline.

use std::time::Duration;

/// Time limit for each condition, far longer than any of them takes.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// Returns the result of a future. Panics with the caller's location after [`LIMIT`].
#[track_caller]
pub(crate) fn within<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let caller = std::panic::Location::caller();
    async move {
        match tokio::time::timeout(LIMIT, future).await {
            Ok(result) => result,
            Err(_) => panic!("took too long: {caller}"),
        }
    }
}

/// Polls a condition for which there is no event.
#[track_caller]
pub(crate) fn until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    within(async move {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
}
