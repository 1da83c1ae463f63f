//! Tests of one node, and of clusters on the network of `serfdom-sim`.

mod alive;
mod certificates;
mod cluster;
mod codecs;
mod commands;
mod crash;
mod dead;
mod dissemination;
mod exchanges;
mod hostile;
mod limits;
mod math;
mod merge;
mod net;
mod packets;
mod probe;
mod process;
mod rig;
mod streams;
mod suspect;
