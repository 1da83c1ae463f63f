//! The `serf` program: the agent, and the commands that control one.
#![forbid(unsafe_code)]

mod commands;
mod completion;
mod dispatch;
mod flags;
mod help;
mod output;
mod table;

use std::process::ExitCode;

fn main() -> ExitCode {
    serfdom_agent::templates::enable_workers();
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    dispatch::run(&args)
}
