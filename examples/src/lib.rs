//! What the examples share: their command line, and the pace of the clients.

use std::env;
use std::num::NonZeroU16;
use std::time::Duration;

use serfdom::{Config, Serf};
use tokio::time::{Interval, MissedTickBehavior};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The time limit of one call.
pub const TIMEOUT: Duration = Duration::from_secs(5);

const USAGE: &str = "expected the arguments NAME IP:PORT [SEED]...";

/// Starts a node with the name and the gossip address from the command line, joins its seeds, and runs the program.
///
/// A node can stop by itself, for example if another member has its name. The program then ends with that reason,
/// because it would neither get calls nor find servers any more.
pub async fn with_node(program: impl AsyncFnOnce(&Serf) -> Result<()>) -> Result<()> {
    // A seed that can't be joined is tried again, so only the log tells you about it.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));

    let mut args = env::args().skip(1);
    let mut config = Config::lan(args.next().ok_or(USAGE)?);
    config.bind = args.next().and_then(|address| address.parse().ok()).ok_or(USAGE)?;
    config.join.start = args.collect();

    let (serf, _events) = Serf::start(config).await?;
    let result = tokio::select! {
        result = program(&serf) => result,
        () = serf.closed() => Ok(()),
    };
    serf.close_reason().map_or(result, |reason| Err(reason.to_string().into()))
}

/// Ticks twice a second, or as often as the variable `CALLS_PER_SECOND` says.
pub fn call_interval() -> Result<Interval> {
    let rate = env::var("CALLS_PER_SECOND").unwrap_or_else(|_| "2".into());
    let rate: NonZeroU16 = rate.parse().map_err(|_| format!("CALLS_PER_SECOND is {rate}; use 1 to 65535"))?;

    let mut interval = tokio::time::interval(Duration::from_secs(1) / u32::from(rate.get()));
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    Ok(interval)
}
