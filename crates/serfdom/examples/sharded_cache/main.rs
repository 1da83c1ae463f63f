//! A cache whose keys are spread over its nodes. Start one node, then others with its address:
//!
//! ```sh
//! cargo run -p serfdom --example sharded_cache -- one                    # one at 127.0.0.1:45678
//! cargo run -p serfdom --example sharded_cache -- two 127.0.0.1:45678
//! ```
//!
//! Type `put KEY VALUE` in one terminal and `get KEY` in another. Then stop the owner of the key: its keys become
//! misses at their next owners, and all other keys stay.
//!
//! Entries do not move between nodes, so a key that returns to a former owner can have an old value. A real cache
//! lets entries expire, and limits their bytes.
//!
//! `cache.rs` has the logic. `tests/examples/sharded_cache.rs` tests it on virtual time.

mod cache;

use serfdom::{Config, Error, Serf};

use crate::cache::Cache;

/// This node's points on the ring.
const POINTS: u32 = 256;

// The node runs on worker threads, so the main thread may block while it reads a line.
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let name = args.next().ok_or("usage: sharded_cache NAME [ADDRESS]...")?;
    let config = Config { bind: "127.0.0.1:0".parse()?, ..Config::lan(name) };
    let (serf, _) = Serf::start(config).await?;
    serf.join(args).await?;

    let cache = Cache::start(serf.clone(), POINTS).await?;
    println!("{} at {}", serf.name(), serf.local_addr());

    for line in std::io::stdin().lines() {
        match execute(&cache, &line?).await {
            Ok(reply) => println!("{reply}"),
            Err(error) => println!("error: {error}"),
        }
    }
    Ok(serf.leave().await?)
}

async fn execute(cache: &Cache, line: &str) -> Result<String, Error> {
    let words: Vec<&str> = line.trim().splitn(3, ' ').collect();
    let (key, outcome) = match words[..] {
        ["put", key, value] => {
            cache.put(key, value).await?;
            (key, "stored".to_owned())
        }
        ["get", key] => match cache.get(key).await? {
            Some(value) => (key, format!("{value:?}")),
            None => (key, "missing".to_owned()),
        },
        _ => return Ok("commands: put KEY VALUE, get KEY".to_owned()),
    };

    let owner = cache.owner(key)?.to_string();
    Ok(format!("{key} is {outcome} at {}", owner.escape_debug()))
}
