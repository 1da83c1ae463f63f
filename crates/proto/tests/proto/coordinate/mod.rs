//! The mathematics of network coordinates: compared bit by bit with recorded results of HashiCorp's Serf, and
//! tested in simulated networks.

mod simulation;
mod unit;
mod vectors;
