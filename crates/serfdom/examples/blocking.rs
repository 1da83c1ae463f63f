//! A program that is not asynchronous. The node runs on the threads of smol, and each call blocks.
//!
//! `cargo run -p serfdom --features smol --example blocking`

use std::error::Error;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use serfdom::runtime::Smol;
use serfdom::{Config, Event, Query, Serf};
use smol::block_on;

fn main() -> Result<(), Box<dyn Error>> {
    let config = |name: &str| Config {
        bind: ([127, 0, 0, 1], 0).into(),
        runtime: Some(Arc::new(Smol)),
        ..Config::local(name)
    };
    let (first, mut events) = block_on(Serf::start(config("first")))?;
    let (second, _) = block_on(Serf::start(config("second")))?;
    block_on(second.join([first.local_addr().to_string()]))?;
    for member in second.members().iter() {
        println!("{} at {} is {}", member.name, member.addr, member.status);
    }

    // This thread answers queries until the node has shut down.
    let answering = thread::spawn(move || {
        while let Some(event) = block_on(events.recv()) {
            if let Event::Query(query) = event
                && let Err(error) = block_on(query.respond("all is well"))
            {
                eprintln!("not answered: {error}");
            }
        }
    });
    let mut answers = block_on(
        second.query(Query::new("how are you?").to_nodes(["first"]).with_timeout(Duration::from_secs(60))),
    )?;
    while let Some(answer) = block_on(answers.next()) {
        if let serfdom::QueryReply::Response { from, payload } = answer {
            println!("{from}: {}", String::from_utf8_lossy(&payload));
        }
    }

    block_on(second.leave())?;
    block_on(second.shutdown());
    block_on(first.shutdown());
    answering.join().map_err(|_| "the answering thread failed")?;
    Ok(())
}
