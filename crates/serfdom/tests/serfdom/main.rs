//! Tests of the library with real sockets on 127.0.0.0/8, or on an in-memory network.
//! The tests wait for conditions instead of sleeping.
//! The time limit is long enough that only a failure reaches it.

mod accessors;
mod auto_join;
mod cluster;
mod combinations;
mod conditions;
mod data_dir;
mod data_dir_faults;
mod events;
mod examples;
mod faulty;
mod identity;
#[cfg(all(feature = "config", feature = "trust"))]
mod invitation_file;
#[cfg(feature = "trust")]
mod key_exchange;
mod keys;
mod member_updates;
mod membership;
mod mixed;
mod names;
mod policies;
mod queries;
mod requests;
#[cfg(any(feature = "quic", feature = "tls"))]
mod secure;
#[cfg(feature = "config")]
mod settings;
mod snapshot;
mod state;
mod threads;
#[cfg(feature = "trust")]
mod trust;
mod virtual_time;

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

/// Time limit for each condition, far longer than any of them takes.
const LIMIT: Duration = Duration::from_secs(60);

/// Returns the result of a future. Panics with the caller's location after [`LIMIT`].
#[track_caller]
fn within<F: Future>(future: F) -> impl Future<Output = F::Output> {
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
fn until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    within(async move {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
}

/// Runs a test on a single-threaded and on a multi-threaded tokio runtime.
fn on_both<F: Future<Output = ()> + Send + 'static>(test: impl Fn() -> F) {
    // Without the box, the compiler generates both of tokio's schedulers anew for each test.
    let boxed = || -> Pin<Box<dyn Future<Output = ()> + Send>> { Box::pin(test()) };

    let single = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    single.block_on(boxed());
    let multi = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    multi.block_on(multi.spawn(boxed())).unwrap();
}

/// Returns a configuration after a change.
fn changed(mut config: serfdom::Config, change: impl FnOnce(&mut serfdom::Config)) -> serfdom::Config {
    change(&mut config);
    config
}
