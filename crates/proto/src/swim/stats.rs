//! Counters and histograms, which only grow. Compute rates and means from the differences between two readings.

use core::time::Duration;

/// A histogram of durations, with fixed buckets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Histogram {
    /// One bucket for each bound, and one for longer durations.
    buckets: [u64; Self::BOUNDS.len() + 1],
    sum: Duration,
}

impl Histogram {
    /// The longest duration in each bucket but the last, in microseconds: from local round trips to slow scripts.
    pub const BOUNDS: [u64; 16] = [
        100, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
        2_500_000, 5_000_000, 10_000_000, 30_000_000,
    ];

    /// Adds a duration.
    pub fn record(&mut self, duration: Duration) {
        let bucket = Self::BOUNDS.partition_point(|bound| Duration::from_micros(*bound) < duration);
        self.buckets[bucket] += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    /// Adds the durations of another histogram.
    pub fn merge(&mut self, other: &Self) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(bucket, n)| *bucket += n);
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// Number of durations in each bucket: one for each of the [`BOUNDS`](Self::BOUNDS), and one for longer durations.
    pub fn buckets(&self) -> &[u64] {
        &self.buckets
    }

    /// Number of durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Sum of the durations.
    pub fn sum(&self) -> Duration {
        self.sum
    }
}

/// Statistics of a gossip machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Bytes of datagrams sent.
    pub udp_sent: u64,
    /// Datagrams and full states sent with compression or a checksum that HashiCorp's Serf does not have.
    pub additional_codec_sent: u64,
    /// Bytes of datagrams received.
    pub udp_received: u64,
    /// Datagrams sent.
    pub packets_sent: u64,
    /// Datagrams received, including the rejected ones.
    pub packets_received: u64,
    /// Streams that peers opened.
    pub streams_accepted: u64,
    /// Streams dialled for joins and push/pulls.
    pub streams_dialled: u64,
    /// Bytes written to streams.
    pub stream_sent: u64,
    /// Accepted claims that a node is alive.
    pub alive: u64,
    /// Accepted suspicions.
    pub suspect: u64,
    /// Accepted claims that a node died or left.
    pub dead: u64,
    /// Probes with a longer interval, because the health score of this node was above 0.
    pub degraded_probes: u64,
    /// Suspicions that timed out with fewer confirmations than wanted.
    pub degraded_timeouts: u64,
    /// Durations of finished probes, with any result.
    pub probe_time: Histogram,
    /// Probes without an answer.
    pub failed_probes: u64,
    /// False claims about the local node that it refuted.
    pub refuted: u64,
    /// Rejected datagrams: malformed, wrong key, wrong label or wrong checksum.
    pub bad_packets: u64,
    /// Rejected messages within datagrams.
    pub bad_messages: u64,
    /// Streams with an invalid or incomplete message.
    pub bad_streams: u64,
    /// Streams closed because too many were open, or too many bytes were buffered.
    pub dropped_streams: u64,
    /// Streams that timed out.
    pub slow_streams: u64,
    /// Claims rejected by a policy, a limit or the allowed networks.
    pub refused_claims: u64,
    /// Claims about other nodes that were dropped because no connection verified them.
    pub unverified_claims: u64,
    /// Claims with another address for a known name.
    pub conflicts: u64,
    /// Pings and indirect pings that were not answered because of a limit.
    pub dropped_answers: u64,
    /// Packets accepted in plaintext although there are keys.
    pub plaintext: u64,
    /// Completed push/pulls.
    pub push_pulls: u64,
    /// Durations of finished push/pulls that this node started, with any result.
    pub push_pull_time: Histogram,
    /// Full states built for a request or a reply.
    pub states_sent: u64,
    /// Bytes of the full states sent, before compression and encryption.
    pub state_bytes_sent: u64,
    /// Full states received, including those that were not merged.
    pub states_received: u64,
    /// Bytes of the full states received, as transferred.
    pub state_bytes_received: u64,
    /// Messages that were not sent or not queued because they do not fit into a datagram.
    pub oversized: u64,
    /// Notices that were dropped because of the rate limit of their topic.
    pub notices_suppressed: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_counted_in_the_first_bucket_that_admits_it() {
        let mut histogram = Histogram::default();
        for micros in [0, 100, 101, 30_000_000, 30_000_001] {
            histogram.record(Duration::from_micros(micros));
        }
        assert_eq!((&histogram.buckets()[..3], &histogram.buckets()[14..]), (&[2, 1, 0][..], &[0, 1, 1][..]));
        histogram.merge(&histogram.clone());
        assert_eq!((histogram.count(), histogram.sum()), (10, Duration::from_micros(120_000_404)));
    }
}
