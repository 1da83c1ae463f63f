//! Durations as texts, such as `1m30s`, for `#[serde(with)]`. An empty text is zero.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};
use serfdom::duration::GoDuration;

/// Whether a duration is zero, which stands for a key that is not set.
pub fn is_unset(time: &GoDuration) -> bool {
    time.as_nanos() == 0
}

/// Writes a duration as text.
pub fn serialize<S: Serializer>(time: &GoDuration, output: S) -> Result<S::Ok, S::Error> {
    output.collect_str(time)
}

/// Parses a duration from text.
pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<GoDuration, D::Error> {
    let text = String::deserialize(input)?;
    if text.is_empty() {
        return Ok(GoDuration::default());
    }
    text.parse().map_err(D::Error::custom)
}
