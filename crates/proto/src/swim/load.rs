//! Whether this node is short of processor time. It then handles its deadlines late.
//!
//! In a large cluster, late acks cause further pings, streams and accusations, so the load would feed itself. An
//! overloaded node waits longer for answers, gossips in fewer and fuller datagrams, and does not compress.

use core::mem;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::time::Instant;

/// The most members of a small cluster. Gossip costs so little there that a node sheds none of it.
pub(crate) const SMALL_CLUSTER: usize = 32;
/// The timers of an idle system are late by less than this.
const USUAL_DELAY: Duration = Duration::from_millis(10);
/// A ping and its ack wait for a processor twice, and single waits are several times the mean.
const MARGIN_FACTOR: u32 = 8;
/// The longest margin, in probe intervals.
const MARGIN_INTERVALS: u32 = 2;
/// Each delay moves the mean by this fraction of its difference.
const MEAN_WEIGHT: u32 = 4;
/// For this many probe intervals after an overload, peers are taken to be busy too.
const RECOVERY_INTERVALS: u32 = 10;
/// Most probe intervals in a row in which silence is put down to load. A stalled member must fail at last.
const EXCUSED_INTERVALS: u32 = 300;

/// How late this node has handled its last deadlines.
#[derive(Debug, Default)]
pub(crate) struct Load {
    last_delay: Duration,
    mean_delay: Duration,
    /// When the last overload no longer counts.
    recovered_at: Instant,
    /// Since when peers are probably busy: this node has been overloaded, many members are starting, or its seeds keep
    /// it waiting.
    strained_since: Option<Instant>,
}

/// What the layer above needs to shed work.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Strain {
    /// See [`Load::margin`].
    pub(crate) margin: Duration,
    /// Whether this node or many of its peers are probably short of processor time.
    pub(crate) is_busy: bool,
    /// Whether so many members join that this node does not gossip about them.
    pub(crate) is_surge: bool,
    /// Whether the surge is expected to bring further members.
    pub(crate) is_growing: bool,
    /// Whether this node is working on a large full state.
    pub(crate) has_large_state: bool,
}

impl Load {
    /// Records how late a deadline is handled, in a cluster of this many members.
    pub(crate) fn record(&mut self, config: &Config, members: usize, delay: Duration) {
        if members <= SMALL_CLUSTER {
            *self = Self::default();
            return;
        }

        // One stall is no load, so the shorter of two delays counts.
        let longest = USUAL_DELAY + config.probe_interval.saturating_mul(MARGIN_INTERVALS) / MARGIN_FACTOR;
        let delay = mem::replace(&mut self.last_delay, delay).min(delay).min(longest);
        self.mean_delay = self.mean_delay - self.mean_delay / MEAN_WEIGHT + delay / MEAN_WEIGHT;
    }

    /// Decides whether peers are probably busy.
    pub(crate) fn review(&mut self, config: &Config, now: Instant, has_many_joins: bool) {
        // If a host suddenly has too much work, its nodes must not accuse each other before they have measured that.
        let has_stalled = self.last_delay > config.probe_timeout;
        if self.is_overloaded() || has_stalled {
            self.recovered_at = now + config.probe_interval.saturating_mul(RECOVERY_INTERVALS);
        }

        if has_many_joins || now < self.recovered_at {
            self.strained_since.get_or_insert(now);
        } else {
            self.strained_since = None;
        }
    }

    pub(crate) fn is_strained(&self) -> bool {
        self.strained_since.is_some()
    }

    /// Whether a missing ack alone is no reason for a suspicion. Each suspicion and its refutation cost all members
    /// several broadcasts.
    pub(crate) fn excuses_silence(&self, config: &Config, now: Instant) -> bool {
        let longest = config.probe_interval.saturating_mul(EXCUSED_INTERVALS);
        self.strained_since.is_some_and(|since| now.since(since) < longest)
    }

    /// The time before which no answer of a peer is expected. Zero without load.
    pub(crate) fn answer_time(&self, config: &Config) -> Duration {
        if self.is_strained() { self.margin().max(config.probe_timeout) } else { self.margin() }
    }

    /// How often a message about a member is sent, in place of the `usual` number.
    pub(crate) fn transmissions(&self, config: &Config, usual: u32) -> u32 {
        let two_rounds = u32::try_from(config.gossip_nodes.max(1).saturating_mul(2)).unwrap_or(u32::MAX);
        if self.is_overloaded() { usual.min(two_rounds) } else { usual }
    }

    /// The time by which the load may delay an exchange with a peer. Zero unless this node is overloaded.
    pub(crate) fn margin(&self) -> Duration {
        self.mean_delay.saturating_sub(USUAL_DELAY).saturating_mul(MARGIN_FACTOR)
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        self.mean_delay > USUAL_DELAY
    }

    /// The time between two probes. They are all that an idle node does, so only fewer of them relieve its host.
    pub(crate) fn probe_interval(&self, config: &Config) -> Duration {
        if self.is_overloaded() { config.probe_interval.saturating_mul(2) } else { config.probe_interval }
    }

    /// The pause between two rounds of gossip, in place of the `usual` one.
    pub(crate) fn pause(&self, config: &Config, usual: Duration) -> Duration {
        self.margin().min(config.probe_timeout).max(usual)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::env;

    fn margin_after(members: usize, millis: &[u64]) -> Duration {
        let mut load = Load::default();
        for delay in millis {
            load.record(env().config(), members, Duration::from_millis(*delay));
        }
        load.margin()
    }

    #[test]
    fn only_lasting_delays_in_a_large_cluster_are_load() {
        assert_eq!(margin_after(100, &[1, 60_000, 1, 60_000]), Duration::ZERO);
        assert_eq!(margin_after(SMALL_CLUSTER, &[100; 20]), Duration::ZERO);
        assert!(margin_after(100, &[100; 20]) > Duration::from_millis(700));
    }

    #[test]
    fn silence_is_excused_for_at_most_five_minutes() {
        let (env, mut load) = (env(), Load::default());
        let mut is_excused = |seconds, is_surge| {
            let now = Instant::ZERO + Duration::from_secs(seconds);
            load.review(env.config(), now, is_surge);
            load.excuses_silence(env.config(), now)
        };

        assert!(!is_excused(0, false));
        assert!(is_excused(1, true) && is_excused(300, true));
        assert!(!is_excused(301, true));
    }

    #[test]
    fn margin_is_limited_and_ends_with_the_load() {
        assert!(margin_after(100, &[60_000; 20]) <= Duration::from_secs(2));
        assert_eq!(margin_after(100, &[[60_000; 12], [0; 12]].concat()), Duration::ZERO);
    }
}
