//! The agent's RPC protocol: MessagePack over TCP or a Unix socket. A sequence number matches each response
//! to its request.
//!
//! - [`Client`] is the client side, on tokio.
//! - [`Connection`] is the server side, as a state machine without I/O. It does not execute requests.
//! - [`message`] has every message as a plain struct.
//! - `remote`, with the feature of that name, reads and writes shared values, registers services, and more.
//!
//! ```no_run
//! # async fn example() -> Result<(), serfdom_client::Error> {
//! use serfdom_client::Client;
//!
//! let client = Client::connect("127.0.0.1:7373", "").await?;
//!
//! for member in client.members().await? {
//!     println!("{} is {}", member.name, member.status);
//! }
//!
//! client.event("deploy", Some(b"v2".to_vec()), false).await?;
//! # Ok(()) }
//! ```
//!
//! [`Client::stream`] has an example that receives events, and [`Client::query`] one that sends a query.

mod address;
mod client;
mod connection;
mod dial;
mod frame;
pub mod message;
#[cfg(feature = "remote")]
pub mod remote;
mod request;
mod value;

pub use address::{Address, AddressError, PathError, UNIX_PATH_MAX, os_error, split_host_port};
pub use client::{Client, Error, QueryReply, QueryResponses, Records, TIMEOUT};
pub use connection::{CloseReason, Connection, REQUEST_BYTES_MAX, Step, VERSION, WRONG_TOKENS_MAX};
pub use dial::{DialError, resolve_host_port};
pub use frame::BadMessage;
pub use request::{Command, Request, ResponseBody, record, reply, reply_with};
pub use value::{Pairs, Text, Value};
