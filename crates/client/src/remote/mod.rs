//! What Serfdom's agent has beyond HashiCorp's: shared values, services, checks, key rotation, maintenance and the results
//! of queries.
//!
//! Each function sends a call through a [`Client`](crate::Client). HashiCorp's agent has no calls: the error is then
//! [`CallError::Unsupported`], and the connection stays open.
//!
//! Without `rpc_auth`, a program can only write values if it runs as root or as the agent's user. Other local users can read
//! them, and register services. `docs/reference/security.md` in the repository has the rules.
//!
//! This program reads its port from a shared value, and registers a service with a check:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use serfdom_client::Client;
//! use serfdom_client::remote::services::{self, CheckSettings, ServiceSettings};
//! use serfdom_client::remote::values;
//!
//! let client = Client::connect("127.0.0.1:7373", "").await?;
//!
//! let port = match values::get(&client, "web/port").await? {
//!     Some(value) => str::from_utf8(&value.bytes)?.parse()?,
//!     None => 8080,
//! };
//!
//! let mut check = CheckSettings::default();
//! check.http = format!("http://127.0.0.1:{port}/health");
//!
//! let mut service = ServiceSettings::new("web", port);
//! service.checks.push(check);
//! services::register(&client, &service).await?;
//! # Ok(()) }
//! ```
//!
//! # Cancel safety
//!
//! Dropping a future [doesn't cancel its call](crate::Client#cancel-safety), so a write may still take effect. A function
//! that needs several calls sends no further ones. If it has opened a list or a watch of values, the agent keeps that
//! until the connection closes.

mod call;
pub mod health;
pub mod keys;
pub mod maintenance;
pub mod members;
pub mod queries;
pub mod services;
pub mod values;

// The hidden items are public only for Serfdom's own crates.
#[doc(hidden)]
pub mod deploys;
mod durability;
#[doc(hidden)]
pub mod duration_text;
#[doc(hidden)]
pub mod problems;
#[doc(hidden)]
pub mod reload;
#[doc(hidden)]
pub mod trust;
#[doc(hidden)]
pub mod wire;

pub use self::call::CallError;
#[doc(hidden)]
pub use self::call::{Call, Operation, Refusal, call, if_supported, send};
