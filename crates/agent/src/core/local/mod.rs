//! The state of the local node: its tags, drains, services and the results of its checks.
//!
//! `Local` has all of it, and does no I/O. It takes a change and the time, and returns the work that is due. One task
//! does that work, and passes the results back. A client only hands over its change and waits for the reply. So a
//! client that disconnects leaves no change half done.
//!
//! | module | job |
//! |---|---|
//! | `handle` | `LocalNode`: the calls of clients and of the agent |
//! | `task` | makes the attempts of checks, writes, and waits for deadlines |
//! | `shared` | `Local` behind a mutex, so that clients read it without a wait |
//! | `files` | reads and writes the files |
//! | `service_files` | `services.json` and its log |
//! | `unused` | renames a damaged or copied file |
//! | `state` | `Local`: coordinates the parts below |
//! | `tags` | the tags, and their limits |
//! | `node_checks` | the checks of the node, and the tag `failing` |
//! | `services` | the services, with their drains and checks |
//! | `schedule` | when each file and each announcement is written |
//! | `replies` | the clients that wait for those writes |
//! | `actions` | the work that `Local` returns |
//! | `handover` | the format in which the state passes to the next agent at a restart |
//! | `stored` | the formats of `services.json` and its log |

mod actions;
pub(crate) mod error;
mod files;
pub(crate) mod handle;
mod handover;
mod node_checks;
pub(crate) mod replies;
mod schedule;
pub(crate) mod service_files;
pub(crate) mod services;
mod shared;
mod state;
mod stored;
mod tags;
pub(crate) mod task;
#[cfg(test)]
mod testing;
mod unused;

pub(crate) use self::handover::Handover;
