//! `serf-sim`: random scenarios and experiments in simulated clusters, for developers of the protocol.
#![forbid(unsafe_code)]

mod bootstrap;
mod broadcast;
mod coordinates;
mod discovery;
mod experiments;
mod explore;
mod fleet;
mod gossip;
mod join_list;
mod lifeguard;
mod state;
mod sweep;

use std::process::ExitCode;

use clap::Parser;
// Only here for its features. Without this line, cargo warns that it is unused.
#[cfg(test)]
use serfdom_testing as _;

/// Find bugs in the protocol and measure it, in simulated clusters. The same seed repeats a run.
#[derive(Debug, Parser)]
#[command(name = "serf-sim")]
enum Command {
    Explore(explore::Explore),
    Replay(explore::Replay),
    Spread(experiments::Spread),
    Broadcast(broadcast::Broadcast),
    Bootstrap(bootstrap::Bootstrap),
    Fleet(fleet::Fleet),
    Partition(experiments::Partition),
    Steady(experiments::Steady),
    State(state::State),
    Lifeguard(lifeguard::Lifeguard),
    Coordinates(coordinates::Coordinates),
}

/// The exit code is 1 if a scenario broke a rule.
fn main() -> ExitCode {
    match Command::parse() {
        Command::Explore(explore) => return explore.run(),
        Command::Replay(replay) => return replay.run(),
        Command::Spread(spread) => spread.run(),
        Command::Broadcast(broadcast) => broadcast.run(),
        Command::Bootstrap(bootstrap) => bootstrap.run(),
        Command::Fleet(fleet) => fleet.run(),
        Command::Partition(partition) => partition.run(),
        Command::Steady(steady) => steady.run(),
        Command::State(state) => state.run(),
        Command::Lifeguard(lifeguard) => lifeguard.run(),
        Command::Coordinates(coordinates) => coordinates.run(),
    }
    ExitCode::SUCCESS
}
