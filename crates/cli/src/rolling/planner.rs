//! Chooses the nodes of the next batch from the current state of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_client::message::{Member, MembersFilteredRequest, Status};
use serfdom_client::remote::health::{HealthStatus, Verdict};
use serfdom_client::remote::queries::{Availability, MemberError, MemberResult, Problem};
use serfdom_client::remote::services::{InstanceDocument, Selection, instances};
use serfdom_client::remote::{CallError, queries};
use serfdom_client::{Client, Text};
use serfdom_discovery::deploy::capacity::{Batch, Capacity, Limits, Outage, Selected, Server};
use tokio::time::timeout;

use super::Options;
use super::recovery::Listing;
use super::wait::Obstacle;
use crate::command::Result;
use crate::connect::reconnect;
use crate::older;
use crate::output::warn;
use crate::preview::Preview;
use crate::selector::{MemberSelector, require_complete_members};
use crate::slips::{is_spare, may_serve, minimums};

/// Time limit for the test of one replacement.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum time for all tests of one plan. It applies when less of `-health-timeout` is left.
const TESTS_TIME_MIN: Duration = Duration::from_secs(5);

pub(crate) struct Planner<'a> {
    pub(crate) options: &'a Options<'a>,
    pub(crate) scope: Scope<'a>,
    /// The names of all selected members.
    pub(crate) selected: BTreeSet<String>,
    /// The limits of the next batch.
    pub(crate) limits: Limits<Text>,
}

/// The members that a deploy is for, and what it takes out of rotation on them.
pub(crate) struct Scope<'a> {
    pub(crate) selector: &'a MemberSelector,
    /// Passes the live members that the deploy may be for.
    pub(crate) alive: MembersFilteredRequest,
    /// Whether the operator has named each member, so that none is skipped.
    pub(crate) are_named: bool,
    /// Whether tags, and no service, name the members that replace each other.
    pub(crate) is_by_tags: bool,
    /// The only service that is affected. A handler can stop all of its member.
    pub(crate) service: Option<&'a str>,
}

/// The next step of a deploy.
pub(crate) struct Plan {
    /// A new connection. The agent keeps each query until its timeout, or until the connection closes.
    pub(crate) agent: Client,
    /// The availability of all selected members.
    pub(crate) listing: Listing,
    pub(crate) batch: Batch<Text>,
}

/// The current state of the selected members.
struct Survey {
    agent: Client,
    listing: Listing,
    alive: Vec<Member>,
    capacity: Capacity,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(options: &'a Options<'a>, scope: Scope<'a>) -> Self {
        let limits = Limits { size: options.batch_size, last: None, protected: BTreeSet::new() };
        Self { options, scope, selected: BTreeSet::new(), limits }
    }

    /// Fails if the agent has no complete member list, or if each remaining node would cause an outage.
    pub(crate) async fn plan(&mut self, remaining: &[Text], time_left: Duration) -> Result<Plan, Obstacle> {
        let deadline = Instant::now() + time_left.max(TESTS_TIME_MIN);
        let Survey { agent, listing, alive, capacity } = self.survey().await?;

        let test = async |name: &str| test_member(&agent, name, deadline).await;
        let batch = self.choose_tested(remaining, &alive, capacity, test).await.map_err(Obstacle::Outage)?;
        Ok(Plan { agent, listing, batch })
    }

    /// All batches, if each member stays as healthy as it is listed now. No member is asked to test its checks.
    pub(crate) async fn preview(&mut self, mut remaining: Vec<Text>) -> Result<Preview, Obstacle> {
        let Survey { alive, capacity, .. } = self.survey().await?;

        let mut preview = Preview::default();
        while !remaining.is_empty() {
            let Batch { nodes, skipped, warnings } = match self.choose(&remaining, &alive, capacity.clone()) {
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
                self.limits.size = self.options.batch_size;
            }
        }
        Ok(preview)
    }

    async fn survey(&mut self) -> Result<Survey, Obstacle> {
        // All requests use one connection, so a restart of the agent cannot shorten the later lists unnoticed.
        let agent = reconnect(self.options.flags).await.map_err(Obstacle::of_failure)?;
        let selection = Selection::new(self.scope.service.map(str::to_owned), Vec::new());
        let all_instances = complete_instances(&agent, &selection).await?;
        let alive = self
            .scope
            .selector
            .members(&agent, self.scope.alive.clone())
            .await
            .map_err(Obstacle::of_failure)?;
        let listing = older::availability(&agent, &self.selected).await.map_err(Obstacle::AgentNotReached)?;
        let all_members = agent.members().await.map_err(Obstacle::AgentNotReached)?;

        let selected = problems_of(&listing);
        let mut capacity = Capacity::new(&selected, all_instances.iter().map(server));
        if self.scope.is_by_tags {
            capacity.group_selection(&selected);
        }
        for (name, _) in listing.iter().filter(|(_, it)| it.problem().is_some_and(Problem::is_suspicion)) {
            capacity.note_suspect(name);
        }
        let all_alive = all_members.iter().filter(|member| member.status() == Status::Alive);
        capacity.require_alive(&all_alive.map(|member| member.name.to_string()).collect());
        if !self.options.allows_outage {
            capacity.minimums =
                minimums(&agent).await.map_err(|error| Obstacle::NoMemberList(error.to_string()))?;
            self.limits.protected.extend(capacity.redundant_groups());
        }
        Ok(Survey { agent, listing, alive, capacity })
    }

    /// Chooses a batch whose replacements pass a test. The listing can be as old as the interval of a check.
    async fn choose_tested(
        &self,
        remaining: &[Text],
        alive: &[Member],
        mut capacity: Capacity,
        test: impl AsyncFn(&str) -> MemberResult<Availability>,
    ) -> Result<Batch<Text>, Outage> {
        let test = &test;
        let mut started = BTreeSet::new();
        let mut running = FuturesUnordered::new();

        loop {
            let batch = self.choose(remaining, alive, capacity.clone())?;
            let untested = capacity.untested_replacements(&batch.nodes, &self.limits.protected);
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
            record_test(&mut capacity, name, result);
        }
    }

    fn choose(
        &self,
        remaining: &[Text],
        alive: &[Member],
        capacity: Capacity,
    ) -> Result<Batch<Text>, Outage> {
        let alive: BTreeMap<&Text, &Member> = alive.iter().map(|member| (&member.name, member)).collect();
        let skip_reason = |node: &Text| match alive.get(node) {
            _ if self.scope.are_named => None,
            None => Some("the member is not alive, or no longer matches"),
            Some(member) if Verdict::of_tags_of(member).has(HealthStatus::Drained) => {
                Some(match self.scope.service {
                    Some(_) => "the member is drained, and catches up when the drain ends",
                    None => "the member is drained",
                })
            }
            Some(_) => None,
        };
        capacity.choose(remaining, &self.limits, skip_reason)
    }
}

fn problems_of(listing: &Listing) -> Selected {
    let reason = |it: &Availability| it.problem().map(|problem| problem.reason.clone());
    listing.iter().map(|(name, availability)| (name.clone(), reason(availability))).collect()
}

fn server(instance: &InstanceDocument) -> Server<'_> {
    let InstanceDocument { node, name, status, .. } = instance;
    let is_reachable = instance.status() != Some(HealthStatus::Unreachable);
    Server {
        member: node,
        service: name,
        status,
        is_spare: is_spare(instance),
        is_serving: is_reachable && instance.available,
        may_serve: is_reachable && may_serve(instance),
    }
}

fn record_test(capacity: &mut Capacity, member: String, result: MemberResult<Availability>) {
    match result {
        Ok(Ok(mut now)) => {
            // A suspicion outlasts a passed attempt, so it says nothing new about a known suspect.
            if capacity.is_suspect(&member) {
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

/// Fails unless the agent has all members and their services.
async fn complete_instances(
    agent: &Client,
    selection: &Selection,
) -> Result<Vec<InstanceDocument>, Obstacle> {
    match instances(agent, selection).await {
        Ok(all) => Ok(all),
        // HashiCorp's agent and early Serfdom 0.1.0 have no services.
        Err(CallError::Unsupported) => {
            require_complete_members(agent).await.map_err(Obstacle::of_failure)?;
            Ok(Vec::new())
        }
        Err(error) => Err(Obstacle::NoMemberList(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::query;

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
        let names = ["a", "b", "c"];
        let listing = Listing::from(names.map(|name| (name.to_owned(), healthy())));
        let alive = names.map(|name| Member { name: name.into(), ..Member::default() });
        let capacity = Capacity::new(&problems_of(&listing), []);

        let flags = query::COMMAND.parse(&[]).expect("no flags");
        let options = Options { batch_size: 2, ..Options::of(&flags).expect("the defaults") };
        let selector = MemberSelector::default();
        let alive_filter = MembersFilteredRequest::default();
        let planner = Planner {
            options: &options,
            scope: Scope {
                selector: &selector,
                alive: alive_filter,
                are_named: false,
                is_by_tags: false,
                service: None,
            },
            selected: listing.into_keys().collect(),
            limits: Limits {
                size: options.batch_size,
                last: last.map(Text::from),
                protected: capacity.redundant_groups().collect(),
            },
        };

        let remaining: Vec<Text> = remaining.split(' ').map(Text::from).collect();
        let chosen = planner.choose_tested(&remaining, &alive, capacity, async |name: &str| test(name)).await;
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
        let suspect = |member| Server {
            member,
            service: "web",
            status: "passing",
            is_spare: false,
            is_serving: true,
            may_serve: true,
        };

        for (of_service, first) in [(suspicion(), "a"), (failure, "b")] {
            let mut capacity = Capacity::new(&Selected::new(), ["a", "b"].map(suspect));
            let limits = Limits { size: 2, last: None, protected: capacity.redundant_groups().collect() };
            let result = Availability::new(suspicion(), std::iter::once(("web".to_owned(), of_service)));

            record_test(&mut capacity, "b".to_owned(), Ok(Ok(result)));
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
