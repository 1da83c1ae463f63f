//! A cache whose keys are spread over its nodes. Start one node, then others with its address:
//!
//! ```sh
//! cargo run -p serfdom --features services --example sharded_cache -- one                    # one at 127.0.0.1:45678
//! cargo run -p serfdom --features services --example sharded_cache -- two 127.0.0.1:45678
//! ```
//!
//! Type `KEY=VALUE` in one terminal and `KEY` in another. Then stop a node: only its keys become misses.
//! Ownership is eventually consistent, so a real cache also lets its entries expire.

mod cache;

use serfdom::{Config, Serf};

// The node runs on worker threads, so the main thread may block while it reads a line.
#[tokio::main]
async fn main() -> cache::Result<()> {
    // A seed that can't be joined is tried again, so only the log tells you about it.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));

    let mut args = std::env::args().skip(1);
    let name = args.next().ok_or("usage: sharded_cache NAME [ADDRESS]...")?;
    let mut config = Config { bind: "127.0.0.1:0".parse()?, ..Config::lan(name) };
    config.join.start = args.collect();
    let (serf, _) = Serf::start(config).await?;

    let cache = cache::Cache::start(serf.clone()).await?;
    println!("{} at {}", serf.name(), serf.local_addr());

    for line in std::io::stdin().lines() {
        match cache.execute(&line?).await {
            Ok(value) => println!("{value:?}"),
            Err(error) => println!("error: {error}"),
        }
    }
    Ok(serf.leave().await?)
}
