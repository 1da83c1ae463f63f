//! Failure detection. Each of these parts returns the pings to send and the members to accuse:
//!
//! | Part | Job |
//! |---|---|
//! | [`probe::Prober`] | probes one member in each interval, and keeps the health score |
//! | [`stream_ports::StreamPorts`] | remembers which of the observed members accept streams |
//! | [`responder::Responder`] | answers pings, and relays indirect pings |
//! | [`recovery::Recovery`] | sends a returning node the accusation that it must refute |
//! | [`round_trips::RoundTrips`] | stores the measured round-trip times, which the waits follow |

mod acks;
pub(super) mod ping;
pub(super) mod probe;
pub(super) mod recovery;
mod relays;
mod requester;
pub(super) mod responder;
pub(super) mod round_trips;
pub(super) mod stream_ports;
pub(super) mod timed_ping;
