//! The form of a client's call: a name, a body in JSON, and a result in JSON.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom_client::remote::wire::UNKNOWN_CALL;
use serfdom_support::text::{logged_name, printable};

/// Why a call cannot be decoded. The text is the message for the caller.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCall {
    #[error("{} '{}'; upgrade it", UNKNOWN_CALL, logged_name(.0.as_bytes()))]
    Unknown(String),
    #[error("invalid request: {}", printable(&.0.to_string()))]
    Body(serde_json::Error),
}

pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, InvalidCall> {
    serde_json::from_slice(body).map_err(InvalidCall::Body)
}

pub fn encode(result: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(result).expect("all keys are strings")
}
