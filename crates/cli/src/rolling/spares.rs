//! Chooses batches from a capacity, and tests the members that are to stand in for them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_client::remote::queries::{Availability, MemberError, MemberResult};
use serfdom_client::remote::{CallError, queries};
use serfdom_client::{Client, Text};
use serfdom_discovery::deploy::capacity::{Batch, Capacity, Limits, Outage};
use tokio::time::timeout;

use crate::output::warn;
use crate::preview::Preview;

/// Time limit for the test of one replacement.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum time for all tests of one batch. It applies when less of `-health-timeout` is left.
const TESTS_TIME_MIN: Duration = Duration::from_secs(5);

/// What a batch is chosen from.
pub(crate) struct Choice<'a> {
    pub(crate) capacity: Capacity,
    pub(crate) limits: &'a mut Limits<Text>,
    pub(crate) skip_reason: &'a dyn Fn(&Text) -> Option<&'static str>,
}

impl<'a> Choice<'a> {
    /// Protects each group that is redundant now, unless the operator `allows_outage`.
    pub(crate) fn new(mut capacity: Capacity, limits: &'a mut Limits<Text>, allows_outage: bool) -> Self {
        if allows_outage {
            capacity.minimums.clear();
        } else {
            limits.protected.extend(capacity.redundant_groups());
        }
        Self { capacity, limits, skip_reason: &|_| None }
    }

    /// The next batch. Its replacements have passed a test, because the listing can be as old as the interval of a check.
    pub(crate) async fn batch(
        self,
        agent: &Client,
        remaining: &[Text],
        time_left: Duration,
    ) -> Result<Batch<Text>, Outage> {
        let deadline = Instant::now() + time_left.max(TESTS_TIME_MIN);
        self.tested(remaining, async |name: &str| test_member(agent, name, deadline).await).await
    }

    /// All batches, if each member stays as healthy as it is listed now. All but the first have up to `size` members.
    pub(crate) fn preview(self, mut remaining: Vec<Text>, size: usize) -> Preview {
        let mut preview = Preview::default();
        while !remaining.is_empty() {
            let Batch { nodes, skipped, warnings } = match self.untested(&remaining) {
                Ok(batch) => batch,
                Err(outage) => {
                    let reason = format!("unless another member recovers, the deploy stops because {outage}");
                    preview.skipped.extend(remaining.iter().map(|node| (node.to_string(), reason.clone())));
                    preview.is_blocked = true;
                    break;
                }
            };

            warnings.iter().for_each(|warning| warn(warning));
            remaining.retain(|node| !nodes.contains(node) && !skipped.contains_key(node));
            preview
                .skipped
                .extend(skipped.into_iter().map(|(node, reason)| (node.to_string(), reason.to_owned())));
            if !nodes.is_empty() {
                preview.batches.push(nodes.iter().map(Text::to_string).collect());
                self.limits.size = size;
            }
        }
        preview
    }

    fn untested(&self, remaining: &[Text]) -> Result<Batch<Text>, Outage> {
        self.capacity.clone().choose(remaining, self.limits, self.skip_reason)
    }

    async fn tested(
        mut self,
        remaining: &[Text],
        test: impl AsyncFn(&str) -> MemberResult<Availability>,
    ) -> Result<Batch<Text>, Outage> {
        let test = &test;
        let mut started = BTreeSet::new();
        let mut running = FuturesUnordered::new();

        loop {
            let batch = self.untested(remaining)?;
            let untested = self.capacity.untested_replacements(&batch.nodes, &self.limits.protected);
            if untested.is_empty() {
                return Ok(batch);
            }

            for name in untested {
                if started.insert(name.clone()) {
                    running.push(async move {
                        let result = test(name.as_str()).await;
                        (name, result)
                    });
                }
            }

            let (name, result) = running.next().await.expect("each untested member has a running test");
            record_test(&mut self.capacity, &name, result);
        }
    }
}

fn record_test(capacity: &mut Capacity, member: &str, result: MemberResult<Availability>) {
    match result {
        Ok(Ok(mut now)) => {
            // A suspicion outlasts a passed attempt, so it says nothing new about a known suspect.
            if capacity.is_suspect(member) {
                now.forget_suspicions();
            }
            let loss_of = |service: &str| {
                let serving = Availability::new(None, std::iter::once((service.to_owned(), None)));
                now.losses_since(&serving).into_iter().next().map(|problem| problem.reason)
            };
            capacity.record_test(member, now.problem().map(|problem| problem.reason.clone()), loss_of);
        }
        // Only the listing describes such a member.
        Ok(Err(MemberError::Unsupported)) | Err(CallError::Unsupported) => {
            capacity.record_test(member, None, |_| None);
        }
        Ok(Err(error)) => capacity.record_silence(member, error),
        Err(error) => capacity.record_silence(member, error),
    }
}

/// Makes a member attempt its checks once more. No test starts or continues after the deadline.
async fn test_member(agent: &Client, name: &str, deadline: Instant) -> MemberResult<Availability> {
    let limit = deadline.saturating_duration_since(Instant::now()).min(TEST_TIMEOUT);
    if !limit.is_zero()
        && let Ok(result) = timeout(limit, queries::test(agent, name, limit)).await
    {
        return result;
    }
    Ok(Err(MemberError::Unanswered("no answer in time".to_owned())))
}

#[cfg(test)]
mod tests {
    use serfdom_client::remote::health::HealthStatus;
    use serfdom_client::remote::queries::Problem;
    use serfdom_client::remote::services::Fitness;
    use serfdom_discovery::deploy::capacity::Server;

    use super::*;

    fn healthy() -> Availability {
        Availability::new(None, std::iter::empty())
    }

    fn unanswered() -> MemberResult<Availability> {
        Ok(Err(MemberError::Unanswered("lost".to_owned())))
    }

    async fn next_batch(remaining: &str, test: impl Fn(&str) -> MemberResult<Availability>) -> String {
        next_batch_with_last(None, remaining, test).await
    }

    /// The next batch of up to two, or the outage. The members `a`, `b` and `c` are selected and listed as healthy.
    async fn next_batch_with_last(
        last: Option<&str>,
        remaining: &str,
        test: impl Fn(&str) -> MemberResult<Availability>,
    ) -> String {
        let mut capacity = Capacity::default();
        ["a", "b", "c"].into_iter().for_each(|name| capacity.select(name, None, false));
        let mut limits = Limits { size: 2, last: last.map(Text::from), protected: BTreeSet::new() };

        let remaining: Vec<Text> = remaining.split(' ').map(Text::from).collect();
        let chosen =
            Choice::new(capacity, &mut limits, false).tested(&remaining, async |name: &str| test(name)).await;
        match chosen {
            Ok(batch) => batch.nodes.iter().map(Text::to_string).collect::<Vec<_>>().join(" "),
            Err(outage) => outage.to_string(),
        }
    }

    #[tokio::test]
    async fn member_that_passes_its_test_or_has_none_is_a_replacement() {
        assert_eq!(next_batch("a b", |_| Ok(Ok(healthy()))).await, "a b");
        assert_eq!(next_batch("a b", |_| Ok(Err(MemberError::Unsupported))).await, "a b");
        assert_eq!(next_batch("a b", |_| Err(CallError::Unsupported)).await, "a b");
    }

    #[tokio::test]
    async fn member_that_fails_its_test_goes_first_and_is_no_replacement() {
        let test = |name: &str| -> MemberResult<Availability> {
            Ok(Ok(if name == "c" { Availability::absent() } else { healthy() }))
        };

        assert_eq!(next_batch("a b", test).await, "a");
        assert_eq!(next_batch("a b c", test).await, "c a");
    }

    #[tokio::test]
    async fn member_without_an_answer_is_no_replacement_but_needs_one() {
        let test = |name: &str| if name == "c" { unanswered() } else { Ok(Ok(healthy())) };
        assert_eq!(next_batch("a b", test).await, "a");

        let outage = next_batch("a b c", |_| unanswered()).await;
        assert!(outage.ends_with("out of rotation: b (not tested: lost), c (not tested: lost)"), "{outage}");
    }

    #[test]
    fn suspicion_of_a_node_does_not_hide_that_its_service_fails_the_test() {
        let suspicion = || Some(Problem::suspicion("check 'up' fails".to_owned()));
        let failure = Some(Problem::new(HealthStatus::Failing, "check 'page' fails".to_owned()));
        let suspect = |member: &str| Server {
            member: member.into(),
            service: "web".into(),
            status: "passing".into(),
            fitness: Fitness::Serving,
        };

        for (of_service, first) in [(suspicion(), "a"), (failure, "b")] {
            let mut capacity = Capacity::new(&["a", "b"].map(suspect));
            let limits = Limits { size: 2, last: None, protected: capacity.redundant_groups().collect() };
            let result = Availability::new(suspicion(), std::iter::once(("web".to_owned(), of_service)));

            record_test(&mut capacity, "b", Ok(Ok(result)));
            assert_eq!(capacity.choose(&["a", "b"], &limits, |_| None).expect("no outage").nodes, [first]);
        }
    }

    #[tokio::test]
    async fn own_node_of_a_reboot_goes_last_and_alone() {
        assert_eq!(next_batch_with_last(Some("a"), "a b", |_| Ok(Ok(healthy()))).await, "b");
        assert_eq!(next_batch_with_last(Some("a"), "a", |_| Ok(Ok(healthy()))).await, "a");
    }

    #[tokio::test]
    async fn broken_own_node_of_a_reboot_waits_for_the_last_healthy_member() {
        let outage = next_batch_with_last(Some("a"), "a b", |_| Ok(Ok(Availability::absent()))).await;

        assert!(outage.starts_with("b is the last healthy member"), "{outage}");
    }
}
