//! The coordinates of a node and of its peers. They are exchanged in the acks of pings, together with the
//! data of the [`PingPolicy`](crate::serf::PingPolicy).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::serf::context::Context;
use crate::serf::coordinate::vivaldi::{Latencies, Tuning, Vivaldi};
use crate::serf::coordinate::{BadCoordinate, Coordinate};
use crate::serf::members::table::Record;
use crate::serf::policy::PING_PAYLOAD_MAX;
use crate::swim::{LoggedName, Name, Rng, Severity, Topic};
use crate::wire::coordinate as wire;

/// The latest coordinate of a peer, and the round-trip times to it.
#[derive(Debug, Default)]
struct PeerCoordinate {
    latencies: Latencies,
    coordinate: Coordinate,
}

#[derive(Debug)]
pub(crate) struct CoordinateTracker {
    vivaldi: Vivaldi,
    /// Only members have an entry. The values are boxed, so that unused capacity takes little memory.
    peers: HashMap<Name, Box<PeerCoordinate>, FixedState>,
}

impl CoordinateTracker {
    pub(crate) fn new(rng: Rng, hash_seed: u64) -> Self {
        Self {
            vivaldi: Vivaldi::new(Tuning::default(), rng),
            // Peers choose the names. With a known seed they could create hash collisions.
            peers: HashMap::with_hasher(FixedState::with_seed(hash_seed)),
        }
    }

    pub(crate) fn local(&self) -> Coordinate {
        *self.vivaldi.coordinate()
    }

    /// The latest coordinate of a member. None if the round trip to it was not measured yet.
    pub(crate) fn peer(&self, name: &[u8]) -> Option<Coordinate> {
        self.peers.get(name).map(|peer| peer.coordinate)
    }

    /// How often the local coordinate became invalid and was reset to the origin.
    pub(crate) fn resets(&self) -> u64 {
        self.vivaldi.resets()
    }

    /// Drops the coordinate of a member that was removed from the table.
    pub(crate) fn remove(&mut self, name: &Name) {
        self.peers.remove(name);
    }

    /// Appends the coordinate of this node and the data of the ping policy to an ack.
    pub(crate) fn write_ack(&self, cx: &mut Context, out: &mut Vec<u8>) {
        self.vivaldi.coordinate().as_wire().write_payload(out);
        let Some(policy) = &cx.config().policies.ping else { return };

        // A separate buffer, so that the policy cannot change the coordinate.
        let mut payload = Vec::new();
        policy.payload(&mut payload);
        if payload.len() <= PING_PAYLOAD_MAX {
            out.extend_from_slice(&payload);
        } else {
            cx.stats.dropped_ping_payloads += 1;
        }
    }

    /// Updates the local coordinate and stores the member's, after a direct and timely ack.
    pub(crate) fn receive_ack(&mut self, cx: &mut Context, member: &Record, rtt: Duration, payload: &[u8]) {
        if let Some(policy) = &cx.config().policies.ping {
            let data = match wire::Coordinate::split_payload(payload) {
                Ok((_, rest)) => rest,
                Err(_) => &[],
            };
            policy.answered(&member.to_member(), rtt, data);
        }

        if let Err(err) = self.update(cx, member.name(), rtt, payload) {
            cx.stats.rejected_coordinates += 1;
            let name = LoggedName(member.name().as_bytes());
            cx.notice(Severity::Warn, Topic::Probe, format_args!("coordinate of '{name}' refused: {err}"));
        }
    }

    fn update(
        &mut self,
        cx: &mut Context,
        name: &Name,
        rtt: Duration,
        payload: &[u8],
    ) -> Result<(), BadCoordinate> {
        let Some(coordinate) = Coordinate::from_peer(payload)? else { return Ok(()) };

        // A rejected measurement must not create an entry, so the update works on a copy.
        let mut latencies = self.peers.get(name).map(|peer| peer.latencies).unwrap_or_default();
        let before = self.local();
        let after = self.vivaldi.update(&mut latencies, &coordinate, rtt)?;

        let peer = self.peers.entry(name.clone()).or_default();
        peer.latencies = latencies;
        peer.coordinate = coordinate;

        if rtt.is_zero() {
            cx.stats.zero_rtts += 1;
        }
        cx.stats.coordinate_adjustment.record(before.distance_to(after));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::coordinate::vivaldi::RTT_MAX;
    use crate::serf::tests::{context, members};

    #[test]
    fn coordinate_of_a_peer_is_stored_from_a_valid_ack_until_its_removal() {
        let cx = &mut context();
        let members = members(&["a"]);
        let member = members.table().get(b"a").unwrap();
        let mut tracker = CoordinateTracker::new(Rng::from_seed([1; 32]), 1);
        let mut ack = Vec::new();
        tracker.write_ack(cx, &mut ack);

        tracker.receive_ack(cx, member, 2 * RTT_MAX, &ack);
        assert_eq!((tracker.peer(b"a"), cx.stats.rejected_coordinates), (None, 1));

        tracker.receive_ack(cx, member, Duration::from_millis(5), &ack);
        assert_eq!(tracker.peer(b"a"), Some(Coordinate::default()));
        assert_ne!(tracker.local(), Coordinate::default());

        tracker.remove(member.name());
        assert_eq!(tracker.peer(b"a"), None);
    }
}
