//! Wire formats of Serf: encodes and decodes everything that is sent over sockets. This module has no node
//! state.
//!
//! | Module | Content |
//! |---|---|
//! | [`packet`] | datagrams: label, encryption, checksum, compression, compound messages |
//! | [`stream`] | stream connections: one message per direction, parsed as its bytes arrive |
//! | [`label`], [`encrypt`], [`checksum`], [`compress`] | one layer each |
//! | [`codecs`] | the compression and checksum algorithms that a node announces |
//! | [`swim`] | messages of the gossip protocol |
//! | [`serf`] | Serf messages inside gossip messages |
//! | [`tags`], [`coordinate`] | node metadata and ack payloads |
//! | [`msgpack`], [`list`], [`value`] | MessagePack, and the types of message fields |
//! | [`error`] | the reasons why received bytes are rejected |
//! | [`host`] | hosts in addresses that operators enter |
//!
//! To receive a datagram, call [`packet::open_packet`] and [`packet::Unpacker::for_each_message`], then read
//! each message with the struct of its kind. To receive from a stream, call [`stream::StreamReader::push`].
//!
//! To send, write a message with [`swim::put`] or [`serf::put`]. Then wrap it with [`packet::seal_packet`] or
//! [`stream::seal_stream`]. The page of [`packet`] has an example of both directions.
//!
//! Received bytes are untrusted. Invalid input returns an error and never panics. Announced sizes never cause
//! an allocation before they are checked. Where Go releases differ, this module reads both forms and writes
//! the newer one.

pub mod checksum;
pub mod codecs;
pub mod compress;
pub mod coordinate;
pub mod encrypt;
pub mod error;
pub mod host;
pub mod label;
pub mod list;
pub mod msgpack;
mod numbers;
pub mod packet;
pub mod serf;
pub mod stream;
pub mod swim;
pub mod tags;
pub mod value;

pub use error::Malformed;

// Short paths for the other modules.
pub(crate) use encrypt::Key;
pub(crate) use list::List;
pub(crate) use msgpack::{Dialect, Reader, Writer};
pub(crate) use serf::MessageKind;
pub(crate) use value::Value;
