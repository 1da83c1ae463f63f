//! Keeps the record current in which this agent tells the others of its problems.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serfdom::NodeState;
use serfdom_discovery::problems::announcement::{decode, encode};
use serfdom_discovery::problems::reported::{JOIN_FAILING, SETUP, UDP_BLOCKED};
use serfdom_discovery::problems::sites::UNKNOWN_SITE;
use serfdom_discovery::problems::values::{VALUES_BEHIND, VALUES_UNCONFIRMED};
use serfdom_discovery::problems::{Facts, Problem, agent, assess};
use serfdom_discovery::service::announcement::{PROBLEMS_KEY, further_record, part_of};
use tokio::time::{sleep, timeout};

use super::listeners::LISTENERS_INTERVAL;
use crate::core::Core;
use crate::problems::Fault;

/// Other members can't see these, and every start passes through them. So they are only announced if they last.
const PASSING: [&str; 3] = [VALUES_UNCONFIRMED, VALUES_BEHIND, UNKNOWN_SITE];
const PATIENCE: Duration = Duration::from_secs(30);
/// Most members that announce the same problem with values, sites or UDP. Each announcement goes to all members, so those of
/// a whole fleet would keep a busy cluster from ever catching up.
const ANNOUNCERS_MAX: usize = 32;
/// Limits the gossip about a fault that comes and goes.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

impl Core {
    /// Keeps the record current until the node has stopped.
    pub async fn announce_problems(self: Arc<Self>) {
        let announce = async {
            let (mut last_look, mut is_found) = (Instant::now(), false);
            let mut last_listing = Instant::now();
            while self.state() == NodeState::Alive {
                self.review_disk().await;
                if last_listing.elapsed() >= LISTENERS_INTERVAL {
                    last_listing = Instant::now();
                    self.review_listeners().await;
                }
                // A slow disk must not hold up the announcement.
                let _ = timeout(WRITE_PAUSE, self.store_renderers()).await;
                let mut problems = self.problems_for_peers();

                // While all is well, one look in each `PATIENCE` is enough. A problem counts from its second sighting.
                if last_look.elapsed() >= PATIENCE {
                    let mut found = assess(&self.node_facts());
                    found.retain(|it| PASSING.contains(&it.code.as_str()) && self.may_announce(&it.code));
                    let was_found = std::mem::replace(&mut is_found, !found.is_empty());
                    if was_found && is_found {
                        problems.extend(found);
                    } else {
                        last_look = Instant::now();
                    }
                }

                self.write_record(encode(problems)).await;
                self.reports().next_review().await;
            }
        };
        tokio::select! {
            () = announce => {}
            () = self.follow_listeners() => {}
            () = self.serf.closed() => {}
        }
    }

    /// Leaves out what ends as soon as a peer could hear of it, and the advice that a whole fleet would share.
    fn problems_for_peers(&self) -> Vec<Problem> {
        let mut facts = Facts { shows_secrets: false, ..self.own_facts() };
        facts.onsets = self.reports().note_onsets(agent::assess(&facts).into_iter().map(|it| it.problem));
        facts.reported.retain(|fault| !matches!(fault, Fault::TemplateWaiting { .. }));

        let mut problems = agent::assess(&facts);
        problems.retain(|it| it.code != JOIN_FAILING && it.code != SETUP);
        problems.retain(|it| it.code != UDP_BLOCKED || self.may_announce(UDP_BLOCKED));
        problems
    }

    fn may_announce(&self, code: &str) -> bool {
        let states = self.serf.member_states();
        further_record(&states.local(), PROBLEMS_KEY).is_some_and(|own| has_code(own, code))
            || is_rare(
                states.received_so_far().iter().filter_map(|it| further_record(it, PROBLEMS_KEY)),
                code,
            )
    }

    /// The next review repeats a write that fails.
    async fn write_record(&self, record: Option<Vec<u8>>) {
        let states = self.serf.member_states();
        if further_record(&states.local(), PROBLEMS_KEY) != record.as_deref() {
            let change = (part_of(PROBLEMS_KEY), PROBLEMS_KEY.to_owned(), record);
            let _ = states.update_parts(vec![change]).await;
            sleep(WRITE_PAUSE).await;
        }
    }
}

fn has_code(record: &[u8], code: &str) -> bool {
    decode(record).iter().any(|problem| problem.code == code)
}

fn is_rare<'a>(records: impl Iterator<Item = &'a [u8]>, code: &str) -> bool {
    records.filter(|record| has_code(record, code)).nth(ANNOUNCERS_MAX - 1).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_with_the_same_code_count_towards_the_limit_of_announcers() {
        let [blocked, slow] =
            [Fault::UdpBlocked, Fault::HandlerSlow].map(|it| encode(vec![it.problem()]).expect("a record"));
        let records = |count| [vec![&slow[..]; 100], vec![&blocked[..]; count]].concat().into_iter();

        assert!(is_rare(records(ANNOUNCERS_MAX - 1), UDP_BLOCKED));
        assert!(!is_rare(records(ANNOUNCERS_MAX), UDP_BLOCKED));
    }
}
