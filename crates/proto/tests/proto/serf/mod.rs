//! Tests of whole clusters on the network of `serfdom-sim`. Time jumps from one deadline to the next. Equal
//! seeds give equal runs.

mod any_file;
mod arbitrary;
mod clocks;
mod cluster;

mod coordinates;
mod dissemination;
mod failure;
mod force_leave;
mod hostile;
mod join;
mod keys;
mod leave;
mod load;
mod name_conflict;
mod queries;
mod random;
mod snapshot;
mod snapshot_files;
mod tags;
