//! Helpers for unit tests.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

pub(crate) use serfdom_testing::Directory;

/// Time limit for each condition, far longer than any of them takes.
const LIMIT: Duration = Duration::from_secs(60);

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

/// Runs a test on a single-threaded and on a multi-threaded tokio runtime.
pub(crate) fn on_both<F: Future<Output = ()> + Send + 'static>(test: impl Fn() -> F) {
    // Without the box, the compiler generates both of tokio's schedulers anew for each test.
    let boxed = || -> Pin<Box<dyn Future<Output = ()> + Send>> { Box::pin(test()) };

    let single = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    single.block_on(boxed());
    let multi = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    multi.block_on(multi.spawn(boxed())).unwrap();
}
