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
//! | `failing_tag` | when the tag `failing` follows the checks of the node |
//! | `services` | the services with their drains, and one table with the checks of the services and of the node |
//! | `schedule` | when each file and each announcement is written |
//! | `replies` | the clients that wait for those writes |
//! | `actions` | the work that `Local` returns |
//! | `handover` | the format in which the state passes to the next agent at a restart |
//! | `stored` | what must survive a restart |

pub mod actions;
pub mod error;
mod failing_tag;
pub mod handover;
pub mod replies;
mod schedule;
pub mod services;
pub mod state;
pub mod stored;
pub mod tags;
