//! The fuzz targets and their seeds. A target panics if its input breaks a rule. Most targets call functions
//! that the property tests of the crates use, too.
//!
//! `cargo test --lib` runs each target on its seeds, with any compiler.

#![forbid(unsafe_code)]

mod announcements;
mod bridge;
mod containers;
mod deploys;
mod filter;
mod hcl;
mod json;
mod key_exchange;
mod mdns;
mod node;
pub mod seeds;
mod state_file;
mod templates;
mod trust;

#[path = "../../crates/proto/tests/proto/serf/any_file.rs"]
mod any_file;
#[path = "../../crates/proto/tests/proto/serf/arbitrary.rs"]
mod conversation;
#[allow(dead_code, reason = "the tests of the simulator use more of it")]
#[path = "../../crates/sim/tests/sim/state/forged.rs"]
mod forged;
#[allow(dead_code, reason = "the simulator uses more of it")]
#[path = "../../crates/sim/src/runner/theft/forgery.rs"]
mod forgery;
#[allow(dead_code, reason = "the property tests use more of it")]
#[path = "../../crates/client/tests/client/arbitrary.rs"]
mod rpc_client;
#[path = "../../crates/proto/tests/proto/wire/arbitrary.rs"]
mod wire;

pub use announcements::announcements;
pub use bridge::bridge;
pub use containers::labels;
pub use deploys::deploys;
pub use filter::filter;
pub use hcl::hcl;
pub use json::json;
pub use key_exchange::key_exchange;
pub use mdns::mdns;
pub use node::node;
// The file of the bridge's messages imports it from its own crate.
use serfdom_support::text;
pub use state_file::state_file;
pub use templates::indentation;
pub use trust::{records, trust};

/// Runs one input. Panics if it breaks a rule.
pub type Target = fn(&[u8]);

/// Name and function of each target.
pub const TARGETS: [(&str, Target); 22] = [
    ("announcements", announcements),
    ("bridge", bridge),
    ("codec", codec),
    ("compressed", compressed),
    ("deploys", deploys),
    ("filter", filter),
    ("hcl", hcl),
    ("indentation", indentation),
    ("json", json),
    ("key_exchange", key_exchange),
    ("labels", labels),
    ("mdns", mdns),
    ("node", node),
    ("packet", packet),
    ("queries", queries),
    ("records", records),
    ("rpc", rpc),
    ("sealed", sealed),
    ("snapshot", snapshot),
    ("state_file", state_file),
    ("stream", stream),
    ("trust", trust),
];

/// Input: a MessagePack value.
pub fn codec(bytes: &[u8]) {
    wire::codec(bytes);
    wire::records(bytes);
}

/// Input: the content of a compressed message or of a message with a checksum, without its header.
pub fn compressed(bytes: &[u8]) {
    wire::compressed(bytes);
}

/// Input: a byte of options, a datagram.
pub fn packet(bytes: &[u8]) {
    wire::packet(bytes);
}

/// Input: a byte of options, the values from which a datagram is built.
pub fn sealed(bytes: &[u8]) {
    wire::sealed(bytes);
}

/// Input: a byte of options, a byte for the size of the pieces, the bytes that one side of a stream receives.
pub fn stream(bytes: &[u8]) {
    wire::stream(bytes);
}

/// Input: Serf messages for one node, each after a byte for its kind and one for its length.
pub fn queries(bytes: &[u8]) {
    conversation::talk(bytes);
}

/// Input: a byte of options, a byte for the size of the pieces, the bytes that a client sends to an agent.
pub fn rpc(bytes: &[u8]) {
    let [options, size, bytes @ ..] = bytes else { return };
    let token = if options & 1 == 0 { "" } else { "s3cret-token" };
    rpc_client::conversation(token, bytes, &[usize::from(*size), 1]);
}

/// Input: a byte of options, a snapshot file.
pub fn snapshot(bytes: &[u8]) {
    any_file::snapshot(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(name: &str) {
        let (_, target) = TARGETS.iter().find(|(target, _)| *target == name).expect("a target");
        let seeds = seeds::of(name);
        assert!(!seeds.is_empty());
        for (seed, bytes) in seeds {
            println!("{name}: {seed}");
            target(&bytes);
        }
    }

    /// Defines one test for each target, so that a failure does not hide others.
    macro_rules! targets {
        ($($name:ident)*) => {
            $(#[test]
            fn $name() {
                run(stringify!($name));
            })*

            #[test]
            fn every_target_is_tested() {
                assert_eq!(TARGETS.map(|(name, _)| name), [$(stringify!($name)),*]);
            }
        };
    }

    targets!(
        announcements bridge codec compressed deploys filter hcl indentation json key_exchange labels mdns node packet
        queries records rpc sealed snapshot state_file stream trust
    );
}
