//! Tests of the library with real sockets on 127.0.0.0/8, or on an in-memory network.
//! The tests wait for conditions instead of sleeping.
//! The time limit is long enough that only a failure reaches it.
//!
//! No test here may start a process; `programs/main.rs` explains why.

mod accessors;
mod auto_join;
mod cancellation;
mod cluster;
mod combinations;
mod conditions;
mod data_dir;
mod data_dir_faults;
mod events;
mod faulty;
mod identity;
#[cfg(all(feature = "config", feature = "trust"))]
mod invitation_file;
#[cfg(feature = "trust")]
mod key_exchange;
mod keys;
mod member_updates;
mod membership;
mod names;
mod policies;
mod queries;
mod requests;
#[cfg(any(feature = "quic", feature = "tls"))]
mod secure;
mod seeded;
#[cfg(feature = "services")]
mod services;
#[cfg(feature = "config")]
mod settings;
mod snapshot;
mod state;
mod threads;
#[cfg(feature = "trust")]
mod trust;
mod virtual_time;
mod wait;
mod watches;

use std::future::Future;
use std::pin::Pin;

use wait::{LIMIT, until, within};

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
