//! The state of the local node: its tags, drains, services and the results of its checks.
//!
//! [`state::Local`] takes a change and the time, and returns the work that is due. The caller does that work, and passes
//! the results back. A client only hands over its change and waits for the reply, so a client that disconnects leaves no
//! change half done.
//!
//! | module | job |
//! |---|---|
//! | `state` | `Local`: coordinates the parts below |
//! | `tags` | the tags, and their limits |
//! | `node_checks` | the checks of the node, and the tag `failing` |
//! | `services` | the services, with their drains and checks |
//! | `schedule` | when each file and each announcement is written |
//! | `replies` | the clients that wait for those writes |
//! | `actions` | the work that `Local` returns |
//! | `handover` | the format in which the state passes to the next agent at a restart |
//! | `stored` | what must survive a restart |

pub mod actions;
pub mod error;
pub mod handover;
mod node_checks;
pub mod replies;
mod schedule;
pub mod services;
pub mod state;
pub mod stored;
pub mod tags;
