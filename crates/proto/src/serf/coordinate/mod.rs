//! Network coordinates. Each node has a position in a space of a few dimensions. The distance between two
//! positions estimates the round-trip time between the nodes, even if they have never exchanged a packet.
//!
//! [`Coordinate`] is such a position, and [`Vivaldi`] computes it from measured round-trip times. A
//! [`crate::serf::Node`] does so with each ping that it sends. Programs can also use their own measurements.
//!
//! Computations use `f64` in a fixed order, so they give the same bits on every platform and in HashiCorp's
//! Serf.

pub(super) mod tracker;
mod vivaldi;

use core::array;
use core::time::Duration;

use crate::swim::Rng;
use crate::wire::{List, Malformed, coordinate as wire};

pub use self::vivaldi::{Latencies, RTT_MAX, Tuning, Vivaldi};

/// Number of dimensions of the coordinates that Serf nodes exchange.
pub const DIMENSIONS: usize = 8;

/// Largest absolute value of any component of a peer's coordinate, in seconds: a thousand times [`RTT_MAX`].
///
/// One bad coordinate moves this node by up to a quarter of its distance. Beyond 45,000 s from the origin,
/// gravity would push the node away instead of pulling it back. This limit keeps peers from moving it that
/// far.
pub const COMPONENT_MAX: f64 = 10_000.0;

/// Shortest vector that has a direction, in seconds.
const TINY: f64 = 1.0e-6;

/// A network coordinate. It is [valid](Coordinate::check) only if all components are finite.
///
/// ```
/// use serfdom_proto::serf::Coordinate;
///
/// let here: Coordinate = Coordinate::default();
/// let mut there = here;
/// there.vec[0] = 0.020;
///
/// // The heights of both nodes add 20 µs.
/// assert_eq!(here.distance_to(&there).as_millis(), 20);
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Coordinate<const D: usize = DIMENSIONS> {
    /// Position of the node, in seconds along each axis.
    pub vec: [f64; D],
    /// Relative error of the position, without unit: 0 is certain, and 1.5 is the value of a new node.
    pub error: f64,
    /// Correction to add to distances, in seconds, from the latest measurements. May be negative.
    pub adjustment: f64,
    /// The node's own share of each distance, in seconds: the latency of its connection to the network.
    pub height: f64,
}

impl<const D: usize> Coordinate<D> {
    /// The coordinate of a node without measurements: the origin, with the largest error.
    pub fn new(tuning: &Tuning) -> Self {
        Self { vec: [0.0; D], error: tuning.error_max, adjustment: 0.0, height: tuning.height_min }
    }

    /// The estimated round-trip time between two nodes, the same in both directions, in whole nanoseconds.
    /// The adjustments apply only if the result stays positive. The result saturates, and is zero if it is
    /// not a number.
    pub fn distance_to(&self, other: &Self) -> Duration {
        let raw = self.raw_distance_to(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        let seconds = if adjusted > 0.0 { adjusted } else { raw };
        Duration::from_nanos((seconds * 1.0e9) as u64)
    }

    /// The distance without adjustments, in seconds.
    fn raw_distance_to(&self, other: &Self) -> f64 {
        magnitude(&difference(&self.vec, &other.vec)) + self.height + other.height
    }

    /// Returns this coordinate, moved `force` seconds away from `other`, or towards it if `force` is
    /// negative. The direction is random if both positions are the same. The height does not fall below
    /// [`Tuning::height_min`].
    pub fn apply_force(&self, tuning: &Tuning, force: f64, other: &Self, rng: &mut Rng) -> Self {
        let (direction, length) = direction(&self.vec, &other.vec, rng);
        let mut moved = *self;
        for (at, along) in moved.vec.iter_mut().zip(direction) {
            *at += along * force;
        }
        if length > TINY {
            let height = (self.height + other.height) * force / length + self.height;
            // `f64::max` would hide a height that is NaN.
            moved.height = if height < tuning.height_min { tuning.height_min } else { height };
        }
        moved
    }

    /// Checks that the coordinate is valid.
    ///
    /// # Errors
    ///
    /// Returns [`BadCoordinate::NotFinite`] if a component is not finite. Unlike HashiCorp's Serf, returns
    /// [`BadCoordinate::Negative`] if the error or the height is negative.
    pub fn check(&self) -> Result<(), BadCoordinate> {
        if !self.parts().all(f64::is_finite) {
            return Err(BadCoordinate::NotFinite);
        }
        if self.error < 0.0 || self.height < 0.0 {
            return Err(BadCoordinate::Negative);
        }
        Ok(())
    }

    /// Parses and validates the coordinate in a peer's ack. `None` if the ack has none.
    fn from_peer(payload: &[u8]) -> Result<Option<Self>, BadCoordinate> {
        let Some(raw) = wire::Coordinate::split_payload(payload)?.0 else { return Ok(None) };
        if raw.vec.len() != D {
            return Err(BadCoordinate::Dimensions { theirs: raw.vec.len(), ours: D });
        }

        let mut vec = [0.0; D];
        for (component, value) in vec.iter_mut().zip(raw.vec.iter()) {
            *component = value;
        }
        let coordinate = Self { vec, error: raw.error, adjustment: raw.adjustment, height: raw.height };
        coordinate.check()?;

        let is_in_range = coordinate.parts().all(|part| part.abs() <= COMPONENT_MAX);
        if is_in_range { Ok(Some(coordinate)) } else { Err(BadCoordinate::OutOfRange) }
    }

    pub(crate) fn as_wire(&self) -> wire::Coordinate<'_> {
        let Self { ref vec, error, adjustment, height } = *self;
        wire::Coordinate { vec: List::of(vec), error, adjustment, height }
    }

    fn parts(&self) -> impl Iterator<Item = f64> {
        self.vec.into_iter().chain([self.error, self.adjustment, self.height])
    }
}

impl<const D: usize> Default for Coordinate<D> {
    fn default() -> Self {
        Self::new(&Tuning::default())
    }
}

/// Why a coordinate or a measurement was rejected. A rejected one changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadCoordinate {
    /// The payload of the ack cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The coordinate has another number of dimensions than that of this node.
    #[error("expected {ours} dimensions, got {theirs}")]
    Dimensions {
        /// Number of dimensions in the coordinate of the peer.
        theirs: usize,
        /// Number of dimensions that this node uses.
        ours: usize,
    },
    /// A component is infinite or NaN.
    #[error("a component is not a finite number")]
    NotFinite,
    /// [`Coordinate::error`] or [`Coordinate::height`] is below zero.
    #[error("the error or the height is negative")]
    Negative,
    /// A component in the coordinate of a peer exceeds [`COMPONENT_MAX`].
    #[error("the absolute value of a component exceeds {COMPONENT_MAX} s")]
    OutOfRange,
    /// The measurement has this round-trip time, which exceeds [`RTT_MAX`].
    #[error("round-trip time {0:?} exceeds the limit of {RTT_MAX:?}")]
    RoundTrip(Duration),
}

fn difference<const D: usize>(a: &[f64; D], b: &[f64; D]) -> [f64; D] {
    array::from_fn(|i| a[i] - b[i])
}

fn magnitude<const D: usize>(v: &[f64; D]) -> f64 {
    libm::sqrt(v.iter().map(|x| x * x).sum())
}

/// The unit vector from `b` to `a`, and the distance. If both are the same point, a random unit vector and 0.
fn direction<const D: usize>(a: &[f64; D], b: &[f64; D], rng: &mut Rng) -> ([f64; D], f64) {
    let between = difference(a, b);
    let distance = magnitude(&between);
    if distance > TINY {
        return (normalize(between, distance), distance);
    }

    let random = array::from_fn(|_| rng.unit() - 0.5);
    let length = magnitude(&random);
    if length > TINY {
        return (normalize(random, length), 0.0);
    }

    let first_axis = array::from_fn(|axis| if axis == 0 { 1.0 } else { 0.0 });
    (first_axis, 0.0)
}

fn normalize<const D: usize>(vector: [f64; D], length: f64) -> [f64; D] {
    vector.map(|component| component * (1.0 / length))
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn rng() -> Rng {
        Rng::from_seed([4; 32])
    }

    fn close(a: f64, b: f64) -> bool {
        (a - b).abs() < 1e-6
    }

    #[test]
    fn vector_operations_match_known_values() {
        assert_eq!(magnitude(&[1.0, -2.0, 3.0]), 3.741_657_386_773_941_3);
        assert_eq!(difference(&[1.0, -3.0], &[2.0, 4.0]), [-1.0, -7.0]);
        let (v, length) = direction(&[1.0, 2.0, 3.0], &[0.5, 0.6, 0.7], &mut rng());
        let want = [0.182_574_185_835_055_36, 0.511_207_720_338_155, 0.839_841_254_841_254_6];
        assert!(v.iter().zip(want).all(|(a, b)| close(*a, b)), "{v:?}");
        assert!(close(length, 2.738_612_787_525_830_6));
    }

    #[test]
    fn direction_between_equal_points_is_a_random_unit_vector() {
        let mut rng = rng();
        for _ in 0..100 {
            let (v, length) = direction(&[0.5; 3], &[0.5; 3], &mut rng);
            assert!(close(magnitude(&v), 1.0));
            assert_eq!(length, 0.0);
        }
    }

    #[test]
    fn coordinate_survives_encoding_and_wrong_dimensions_are_rejected() {
        let it = Coordinate::<8> { vec: [0.5; 8], error: 0.25, adjustment: -0.125, height: 0.75 };
        let mut payload = vec![];
        it.as_wire().write_payload(&mut payload);
        assert_eq!(payload.len(), 130);
        assert_eq!(Coordinate::from_peer(&payload), Ok(Some(it)));
        assert_eq!(Coordinate::<8>::from_peer(b""), Ok(None));
        let theirs = Coordinate::<16>::default();
        payload.clear();
        theirs.as_wire().write_payload(&mut payload);
        let err = Coordinate::<8>::from_peer(&payload);
        assert_eq!(err, Err(BadCoordinate::Dimensions { theirs: 16, ours: 8 }));
    }
}
