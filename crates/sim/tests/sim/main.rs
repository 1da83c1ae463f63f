//! Tests of the simulator, and of clusters in it.

mod outages;
mod simulator;
mod state;
mod testbed;
mod unreachable;
