//! Calls to members that this node has lost.
//!
//! - After a restart, this node calls the members of the snapshot one after another. It repeats this in
//!   rounds until one answers, or until another member is present.
//! - The whole cluster calls each failed member about once per `reconnect_interval`.
//! - A missing member failed and was reaped, or was in the snapshot but not in the cluster after the restart.
//!   The whole cluster makes [`MISSING_CALLS`] calls to missing members per interval, without a time limit.
//!   So two parts of a split cluster find each other after any time.
//!
//! `recall.rs` also pings the members that this node has lost in the last minutes.
//!
//! Each call names the called member, so a different node at a reused address does not answer and merge two clusters.

use crate::prelude::*;
use crate::serf::{IntentKind, Node, Serf, Status, Task};
use crate::swim::{Address, Instant, LoggedName, Name, Peer, Rng, Severity};

/// Pause after the first failed round. It doubles up to [`PAUSE_MAX`]. Each pause is randomly shortened by up
/// to half, so that nodes restarted together do not call in step.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Calls to missing members per `reconnect_interval` by the whole cluster: by default one per 10 seconds.
const MISSING_CALLS: usize = 3;
/// Most missing members that are stored. The oldest entry is dropped first.
const MISSING_MAX: usize = 256;
/// Most bytes of the name and the host of a missing member together.
const MISSING_LEN_MAX: usize = 512;

/// The calls to the members of a snapshot.
#[derive(Debug)]
pub(crate) struct Rejoin {
    known: Vec<(Name, Address)>,
    /// Index of the next member to call in this round.
    next: usize,
    pause: Duration,
    /// When the next round begins. None while a round is running.
    pub(crate) next_round: Option<Instant>,
    /// No round begins after this time.
    until: Instant,
}

/// Members that are no longer listed and are not known to have left. The newest entry is the last.
#[derive(Debug, Default, Deref)]
pub(crate) struct MissingMembers(VecDeque<(Name, Address)>);

impl MissingMembers {
    pub(crate) fn insert(&mut self, name: &Name, addr: &Address) {
        let len = name.as_bytes().len();
        // Without a name, any node at the address would answer.
        if len == 0 || len + addr.host.as_bytes().len() > MISSING_LEN_MAX {
            return;
        }
        self.remove(name.as_bytes());
        if self.0.len() >= MISSING_MAX {
            self.0.pop_front();
        }
        self.0.push_back((name.clone(), addr.clone()));
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        self.0.retain(|(known, _)| known.as_bytes() != name);
    }

    /// Returns a random index. New entries are more likely: members of another part of the cluster disappear
    /// together, and older entries are often machines that no longer exist.
    fn draw(&self, rng: &mut Rng) -> usize {
        let among_newest = 1 + rng.below(self.0.len());
        self.0.len() - 1 - rng.below(among_newest)
    }
}

impl Node {
    /// Chooses a failed or missing member to call. The chance falls with the cluster size, as each member does this.
    fn lost_member(&mut self) -> Option<(Severity, Name, Address)> {
        let Serf { table, missing, rng, .. } = &mut self.serf;
        let failed = table.count(Status::Failed);
        let calls = failed + missing.len().min(MISSING_CALLS);
        if rng.unit() > calls as f64 / table.present().max(1) as f64 {
            return None;
        }
        let at = rng.below(calls);
        if at < failed {
            let record = table.with(Status::Failed).nth(at)?;
            return Some((Severity::Info, record.name.clone(), record.addr.clone()));
        }
        let at = missing.draw(rng);
        let (name, addr) = missing.0.get(at)?.clone();
        if table.iter().any(|record| record.status().is_present() && record.addr == addr) {
            // Another member now uses the address.
            missing.0.remove(at);
            return None;
        }
        Some((Severity::Debug, name, addr))
    }

    pub(crate) fn reconnect(&mut self) {
        let Some((severity, name, addr)) = self.lost_member() else { return };
        self.serf.stats.reconnects += 1;
        let logged = LoggedName(name.as_bytes());
        self.serf.log(severity, format_args!("attempting reconnect to {logged} {addr}"));
        self.gossip_join(Task::Reconnect, vec![Peer::new(addr, name)]);
    }

    /// Starts to call the members of a snapshot.
    pub(crate) fn begin_rejoin(&mut self, mut known: Vec<(Name, Address)>) {
        // An entry with this node's address is this node under an old name, or a node that is gone.
        let serf = &self.serf;
        known.retain(|(name, addr)| name != serf.name() && !serf.is_our_address(addr));
        if !known.is_empty() {
            let until = serf.now + serf.config.reconnect_timeout;
            for (name, addr) in &known {
                self.serf.recall.insert(self.serf.now, name, addr);
            }
            self.rejoin = Some(Rejoin { known, next: 0, pause: PAUSE_MIN, next_round: None, until });
            self.start_rejoin_round();
        }
    }

    pub(crate) fn start_rejoin_round(&mut self) {
        let Some(rejoin) = &mut self.rejoin else { return };
        self.serf.rng.shuffle(&mut rejoin.known);
        rejoin.next = 0;
        rejoin.next_round = None;
        self.rejoin_next();
    }

    /// Calls the next member, or ends the round.
    fn rejoin_next(&mut self) {
        if self.serf.has_alive_peers() {
            return self.end_rejoin();
        }
        let Some(rejoin) = &mut self.rejoin else { return };
        if let Some((name, addr)) = rejoin.known.get(rejoin.next).cloned() {
            rejoin.next += 1;
            // Operators know this message from HashiCorp's Serf. In later rounds it is only a debug message.
            let severity = if rejoin.pause == PAUSE_MIN { Severity::Info } else { Severity::Debug };
            let logged = LoggedName(name.as_bytes());
            let text = format_args!("Attempting re-join to previously known node: {logged}: {addr}");
            self.serf.log(severity, text);
            return self.gossip_join(Task::Rejoin, vec![Peer::new(addr, name)]);
        }
        let pause = rejoin.pause / 2 + self.serf.rng.duration(rejoin.pause / 2);
        let next_round = self.serf.now + pause;
        if next_round > rejoin.until {
            self.rejoin = None;
            self.serf.log(Severity::Warn, format_args!("Failed to re-join any previously known node"));
            return;
        }
        rejoin.pause = (rejoin.pause * 2).min(PAUSE_MAX);
        rejoin.next_round = Some(next_round);
        let text = format_args!("Failed to re-join any previously known node, trying again in {pause:.1?}");
        self.serf.log(Severity::Warn, text);
    }

    pub(crate) fn rejoin_call_ended(&mut self, has_joined: bool) {
        let Some(rejoin) = &self.rejoin else { return };
        if !has_joined {
            return self.rejoin_next();
        }
        self.serf.has_joined = true;
        if let Some((name, addr)) = rejoin.known.get(rejoin.next - 1) {
            let name = LoggedName(name.as_bytes());
            let text = format_args!("Re-joined to previously known node: {name}: {addr}");
            self.serf.log(Severity::Info, text);
        }
        self.end_rejoin();
    }

    /// Ends the calls, because another member is present. Members of the snapshot that are not present become
    /// missing members: after an outage of the whole cluster, restarted nodes can form separate groups.
    fn end_rejoin(&mut self) {
        let Some(rejoin) = self.rejoin.take() else { return };
        let Serf { table, intents, missing, .. } = &mut self.serf;
        for (name, addr) in rejoin.known {
            let intent = intents.get(name.as_bytes()).map(|intent| intent.kind);
            if intent != Some(IntentKind::Leave) && table.find(name.as_bytes()).is_none() {
                missing.insert(&name, &addr);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    fn missing(n: usize) -> MissingMembers {
        let mut missing = MissingMembers::default();
        for i in 0..n {
            missing.insert(&format!("n{i}").as_str().into(), &Address::new(&[10, 0, 0, 1], i as u16));
        }
        missing
    }

    #[test]
    fn oldest_missing_member_is_dropped_at_the_limit() {
        let mut missing = missing(MISSING_MAX + 1);
        assert_eq!((missing.0.len(), missing.0[0].0 == "n1"), (MISSING_MAX, true));
        // A known member takes no further entry.
        missing.insert(&"n1".into(), &Address::new(&[10, 0, 0, 2], 1));
        assert_eq!((missing.0.len(), missing.0[0].0 == "n2"), (MISSING_MAX, true));
    }

    #[test]
    fn oversized_and_empty_names_are_not_remembered() {
        let mut missing = MissingMembers::default();
        for name in [&[b'n'; MISSING_LEN_MAX][..], b""] {
            missing.insert(&name.into(), &Address::new(&[10, 0, 0, 1], 1));
        }
        assert!(missing.is_empty());
    }

    #[test]
    fn every_missing_member_is_drawn_and_the_newest_most_often() {
        let (missing, mut rng) = (missing(10), Rng::from_seed([1; 32]));
        let mut drawn = [0; 10];
        (0..10_000).for_each(|_| drawn[missing.draw(&mut rng)] += 1);
        assert!(drawn[0] > 50 && drawn[9] > 2000, "{drawn:?}");
    }
}
