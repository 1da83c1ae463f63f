//! Vivaldi network coordinates: the algorithm that places a node from measured round trips.
//!
//! It simulates springs between the node and its peers. The rest length of a spring is the measured round
//! trip time. Source: Dabek et al., "Vivaldi: A Decentralized Network Coordinate System" (2004).

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::coordinate::{BadCoordinate, Coordinate, DIMENSIONS, TINY};
use crate::swim::Rng;

/// Longest accepted round trip time. A longer one is caused by an overloaded peer, not by distance.
pub const RTT_MAX: Duration = Duration::from_secs(10);

/// Parameters of the algorithm. The defaults are those of HashiCorp's Serf. All nodes of a cluster must use
/// the same values, otherwise their coordinates are not comparable.
#[derive(Debug, Clone, PartialEq)]
pub struct Tuning {
    /// Initial error of a coordinate, and its maximum.
    pub error_max: f64,
    /// Weight of one measurement in the error, 0 to 1.
    pub error_gain: f64,
    /// Share of the measured deviation that one update corrects, 0 to 1.
    pub force_gain: f64,
    /// Number of measurements that the adjustment is averaged over. 0 disables the adjustment.
    pub adjustment_window: usize,
    /// Minimum height, in seconds.
    pub height_min: f64,
    /// Weakens gravity: at the distance `d` from the origin, its force is `(d / gravity_rho)²`, in seconds.
    pub gravity_rho: f64,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            error_max: 1.5,
            error_gain: 0.25,
            force_gain: 0.25,
            adjustment_window: 20,
            height_min: 10.0e-6,
            gravity_rho: 150.0,
        }
    }
}

/// A median filter for the latest `N` round trip times to one peer. It ignores single outliers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Latencies<const N: usize = 3> {
    /// In seconds. The latest sample is the last.
    samples: [f64; N],
    count: usize,
}

impl<const N: usize> Default for Latencies<N> {
    fn default() -> Self {
        const { assert!(N > 0, "the number of samples must not be 0") }
        Self { samples: [0.0; N], count: 0 }
    }
}

impl<const N: usize> Latencies<N> {
    /// Adds a round trip time, and returns the median in seconds: the upper one for an even number of
    /// samples.
    pub fn push(&mut self, rtt: Duration) -> f64 {
        if self.count == N {
            self.samples.rotate_left(1);
        } else {
            self.count += 1;
        }
        self.samples[self.count - 1] = rtt.as_secs_f64();
        let mut sorted = self.samples;
        sorted[..self.count].sort_unstable_by(f64::total_cmp);
        sorted[self.count / 2]
    }
}

/// The network coordinate of a node, updated from measurements.
#[derive(Debug, Clone)]
pub struct Vivaldi<const D: usize = DIMENSIONS> {
    tuning: Tuning,
    coordinate: Coordinate<D>,
    /// Deviations of the latest measurements, in seconds, each from the coordinate at that time.
    deviations: Vec<f64>,
    next: usize,
    resets: u64,
    /// For a random direction, if two coordinates are equal.
    rng: Rng,
}

impl<const D: usize> Vivaldi<D> {
    /// Starts at the origin. A coordinate without dimensions does not compile.
    pub fn new(tuning: Tuning, rng: Rng) -> Self {
        const { assert!(D > 0, "the number of dimensions must not be 0") }
        let coordinate = Coordinate::new(&tuning);
        let deviations = vec![0.0; tuning.adjustment_window];
        Self { tuning, coordinate, deviations, next: 0, resets: 0, rng }
    }

    /// The current coordinate.
    pub fn coordinate(&self) -> &Coordinate<D> {
        &self.coordinate
    }

    /// Sets the coordinate.
    ///
    /// # Errors
    ///
    /// Fails without a change if `coordinate` fails [`Coordinate::check`].
    pub fn set_coordinate(&mut self, coordinate: Coordinate<D>) -> Result<(), BadCoordinate> {
        coordinate.check()?;
        self.coordinate = coordinate;
        Ok(())
    }

    /// How often the coordinate became invalid and was reset to the origin.
    pub fn resets(&self) -> u64 {
        self.resets
    }

    /// Updates the coordinate with the round trip time to a peer, and returns the new one. `latencies` has
    /// the earlier round trip times to the same peer.
    ///
    /// # Errors
    ///
    /// Fails without a change if `peer` fails [`Coordinate::check`], or if `rtt` exceeds [`RTT_MAX`].
    pub fn update<const N: usize>(
        &mut self,
        latencies: &mut Latencies<N>,
        peer: &Coordinate<D>,
        rtt: Duration,
    ) -> Result<&Coordinate<D>, BadCoordinate> {
        peer.check()?;
        if rtt > RTT_MAX {
            return Err(BadCoordinate::RoundTrip(rtt));
        }

        let rtt = latencies.push(rtt);
        self.apply_spring(peer, rtt);
        self.adjust(peer, rtt);
        self.apply_gravity();

        if self.coordinate.check().is_err() {
            self.resets += 1;
            self.coordinate = Coordinate::new(&self.tuning);
            // Clear the deviations too. An invalid one would cause another reset until it leaves the window.
            self.deviations.fill(0.0);
        }
        Ok(&self.coordinate)
    }

    /// Applies the force of the spring, which moves the node towards the peer or away from it.
    fn apply_spring(&mut self, peer: &Coordinate<D>, rtt: f64) {
        let Tuning { error_max, error_gain, force_gain, .. } = self.tuning;
        let distance = self.coordinate.distance_to(peer).as_secs_f64();
        let rtt = rtt.max(TINY);
        let relative_error = (distance - rtt).abs() / rtt;

        // The node with the larger error moves more.
        let weight = self.coordinate.error / (self.coordinate.error + peer.error).max(TINY);
        let gain = error_gain * weight;
        let error = gain * relative_error + self.coordinate.error * (1.0 - gain);
        self.coordinate.error = if error > error_max { error_max } else { error };

        let force = force_gain * weight * (rtt - distance);
        self.coordinate = self.coordinate.apply_force(&self.tuning, force, peer, &mut self.rng);
    }

    /// Updates the adjustment with the remaining deviation of the measurement.
    fn adjust(&mut self, peer: &Coordinate<D>, rtt: f64) {
        let window = self.deviations.len();
        let Some(deviation) = self.deviations.get_mut(self.next) else { return };
        *deviation = rtt - self.coordinate.raw_distance_to(peer);
        self.next = (self.next + 1) % window;
        self.coordinate.adjustment = self.deviations.iter().sum::<f64>() / (2.0 * window as f64);
    }

    /// Applies gravity, which prevents all nodes from drifting away together.
    fn apply_gravity(&mut self) {
        let origin = Coordinate::new(&self.tuning);
        let pull = origin.distance_to(&self.coordinate).as_secs_f64() / self.tuning.gravity_rho;
        self.coordinate = self.coordinate.apply_force(&self.tuning, -(pull * pull), &origin, &mut self.rng);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn vivaldi() -> Vivaldi {
        Vivaldi::new(Tuning::default(), Rng::from_seed([5; 32]))
    }

    #[test]
    fn median_of_the_latest_three_round_trips_is_used() {
        let inputs = [201, 200, 207, 1900, 203, 199, 211];
        let outputs = [0.201, 0.201, 0.201, 0.207, 0.207, 0.203, 0.203];
        let mut one = Latencies::<3>::default();
        for (input, output) in inputs.into_iter().zip(outputs) {
            assert_eq!(one.push(input * MS), output);
        }
        // A new filter has no samples of the old one.
        assert_eq!(Latencies::<3>::default().push(300 * MS), 0.3);
    }

    /// An invalid adjustment is not covered, because the next update replaces it.
    #[test]
    fn invalid_coordinate_is_reset_to_the_origin_once() {
        for poison in [f64::NAN, f64::INFINITY] {
            for part in 0..3 {
                let mut me = vivaldi();
                let coordinate = &mut me.coordinate;
                *[&mut coordinate.vec[3], &mut coordinate.error, &mut coordinate.height][part] = poison;
                let mut latencies = Latencies::<3>::default();
                let peer = Coordinate { vec: [0.1; 8], ..Coordinate::default() };
                assert_eq!(me.update(&mut latencies, &peer, MS), Ok(&Coordinate::default()));
                assert_eq!(me.resets(), 1);
                // The deviations were cleared too, so there is no further reset.
                for _ in 0..30 {
                    assert!(me.update(&mut latencies, &peer, MS).unwrap().check().is_ok());
                }
                assert_eq!(me.resets(), 1);
            }
        }
    }
}
