//! A node in ten lines. Start one, then others with its address, and stop some: each prints the events that
//! it sees.
//!
//! ```sh
//! cargo run -p serfdom --example quickstart -- one                    # one at 127.0.0.1:45678
//! cargo run -p serfdom --example quickstart -- two 127.0.0.1:45678
//! ```

use serfdom::{Config, Serf};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // A seed that can't be joined is tried again, so only the log tells you about it.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));

    let mut args = std::env::args().skip(1);
    let name = args.next().ok_or("a name is missing")?;
    // Any free port. A real node uses the default 0.0.0.0:7946, encryption keys, and a slower profile: see
    // `Config`.
    let mut config = Config { bind: "127.0.0.1:0".parse()?, ..Config::local(name.as_str()) };
    config.join.start = args.collect();
    let (serf, mut events) = Serf::start(config).await?;
    println!("{} at {}", serf.name(), serf.local_addr());
    while let Some(event) = events.recv().await {
        println!("{event}");
    }
    Ok(())
}
