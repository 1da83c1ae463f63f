//! Tests of the simulator, and of clusters in it.

mod broadcasts;
mod mass_starts;
mod outages;
mod overload;
mod readiness;
mod restarts;
mod seeds;
mod simulator;
mod sites;
mod state;
mod testbed;
mod trust;
mod unreachable;
