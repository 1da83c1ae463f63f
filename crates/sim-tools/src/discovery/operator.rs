//! A model of `serf deploy`. It takes its decisions from the real [`Run`], and replaces only the calls and the planner.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom_discovery::deploy::run::{Listed, Presence, Run, Step};
use serfdom_discovery::deploy::{Deployment, Intent, Kind, Progress, Request, ServiceState, release_key};
use serfdom_discovery::health::HealthStatus;
use serfdom_proto::serf::Command;
use serfdom_proto::serf::state::Write;
use serfdom_proto::swim::Instant;
use serfdom_sim::NodeIndex;

use super::Cluster;
use super::application::{LIFETIME_MAX, SERVICE, intent_of, plan_of};
use super::plant::Plant;

const HEALTHY_TIME: Duration = LIFETIME_MAX.saturating_add(Duration::from_secs(1));
/// `-health-timeout`.
const PATIENCE: Duration = Duration::from_secs(20);

/// A command line.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// `None` for `-rollback`.
    pub(super) version: Option<&'static str>,
    pub(super) is_forced: bool,
    pub(super) node: Option<NodeIndex>,
    pub(super) batch_size: usize,
}

pub(super) struct Operator {
    pub(super) at: NodeIndex,
    pub(super) intent: Intent,
    order: Order,
    plant: Option<Plant>,
    run: Run,
    /// The members whose turn is under way, each with the start of its healthy time.
    turns: BTreeMap<NodeIndex, Option<Instant>>,
    /// The start of a [`Step::Watch`], with its members.
    watch: Option<(Instant, Vec<String>)>,
    last_progress: Instant,
    has_stored: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    Success,
    Failure,
}

impl Operator {
    /// `None` if the command fails at once.
    pub(super) fn start(
        cluster: &mut Cluster<'_>,
        at: NodeIndex,
        order: Order,
        plant: Option<Plant>,
    ) -> Option<Self> {
        let listing = listing(cluster, at, None)?;
        let node = cluster.sim.node(at)?;
        let (plan, stored) = (plan_of(node)?, intent_of(node));
        let deployments = listing.iter().map(|it| &it.deployment).collect();
        let state = ServiceState { plan: &plan, intent: stored.as_ref(), deployments };

        let now = cluster.sim.now();
        let intent = match order.version {
            Some(version) => state.deploy(version, order.is_forced, now.as_nanos() / 1000),
            None => state.roll_back(order.is_forced, now.as_nanos() / 1000).ok()?,
        };
        let mut writes = intent.writes(SERVICE, &plan, stored.as_ref()).ok()?;
        if plant == Some(Plant::StoresVersionFirst) {
            writes.push((release_key(SERVICE), plan.finish(&intent.release).ok()?));
        }
        for (key, value) in writes {
            cluster.sim.command(at, |id| Command::Write { id, write: Write::put(key, value) });
        }

        cluster.note(at, format_args!("runs {order:?} as {intent:?}"));
        let (run, turns) = (Run::new(intent.clone(), &listing), BTreeMap::new());
        Some(Self {
            at,
            intent,
            order,
            plant,
            run,
            turns,
            watch: None,
            last_progress: now,
            has_stored: false,
        })
    }

    pub(super) fn is_for_all(&self) -> bool {
        self.order.node.is_none()
    }

    /// Returns `None` while the command runs.
    pub(super) fn step(&mut self, cluster: &mut Cluster<'_>) -> Option<Exit> {
        let exit = self.try_step(cluster).err();
        exit.inspect(|exit| cluster.note(self.at, format_args!("ends {:?}: {exit:?}", self.intent)));
        exit
    }

    fn try_step(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Exit> {
        let mut listing = listing(cluster, self.at, self.order.node).ok_or(Exit::Failure)?;
        let node = cluster.sim.node(self.at).ok_or(Exit::Failure)?;
        let (plan, stored, now) = (plan_of(node).ok_or(Exit::Failure)?, intent_of(node), cluster.sim.now());

        for member in self.turns.keys().copied().collect::<Vec<_>>() {
            self.follow_turn(cluster, member, &listing)?;
        }
        if now.since(self.last_progress) > PATIENCE {
            self.run.leave_batch();
        }
        if self.run.awaits_batch() || self.follow_watch(cluster)? {
            return Ok(());
        }

        let deployments = listing.iter().map(|it| &it.deployment).collect();
        let state = ServiceState { plan: &plan, intent: stored.as_ref(), deployments };
        if state.latest().is_some_and(|latest| self.intent.release.yields_to(latest)) {
            return Err(Exit::Failure);
        }
        if self.plant == Some(Plant::RollsBackTooFew) && self.intent.kind == Kind::Rollback {
            listing.retain(|it| !it.is_in_rotation);
        }

        match self.run.next(&listing) {
            Step::Watch(members) => self.watch = Some((now, members)),
            Step::Batch { test, candidates, is_single } => {
                if self.test_all(cluster, &test)? {
                    let size = if is_single { 1 } else { self.order.batch_size };
                    for member in self.spared(&listing, candidates, plan.minimum).into_iter().take(size) {
                        self.turns.insert(index_of(cluster, &member), None);
                        self.run.begin_batch(member);
                        self.last_progress = now;
                    }
                }
            }
            Step::Aside(members) => {
                for member in members {
                    self.turns.insert(index_of(cluster, &member), None);
                    self.run.begin_aside(member);
                }
            }
            Step::AwaitTurns | Step::Wait(_) => {}
            Step::Finish { test } if test.is_empty() && self.intent.kind == Kind::Forward => {
                return Err(Exit::Failure);
            }
            Step::Finish { test } => {
                if !self.test_all(cluster, &test)? {
                    return Ok(());
                }
                if self.is_for_all() && !self.has_stored {
                    let value = plan.finish(&self.intent.release).map_err(|_| Exit::Failure)?;
                    let write = Write::put(release_key(SERVICE), value);
                    cluster.sim.command(self.at, |id| Command::Write { id, write });
                }
                if std::mem::replace(&mut self.has_stored, true) || self.intent.kind != Kind::Forward {
                    return Err(Exit::Success);
                }
            }
            Step::Stop(_) => return Err(Exit::Failure),
        }
        Ok(())
    }

    /// The candidates that the service can do without, those that are out of rotation first.
    fn spared(&self, listing: &[Listed], candidates: Vec<String>, minimum: usize) -> Vec<String> {
        let needed = if self.plant == Some(Plant::IgnoresMinimum) { 1 } else { minimum };
        let serving: Vec<_> = listing.iter().filter(|it| it.is_in_rotation).map(|it| &it.member).collect();

        let (taken, mut out): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|it| serving.contains(&it));
        out.extend(taken.into_iter().take(serving.len().saturating_sub(needed)));
        out
    }

    fn follow_turn(
        &mut self,
        cluster: &mut Cluster<'_>,
        at: NodeIndex,
        listing: &[Listed],
    ) -> Result<(), Exit> {
        let (name, now) = (cluster.sim.name(at).to_string(), cluster.sim.now());
        let Some(is_healthy) = self.test(cluster, at) else {
            self.turns.insert(at, None);
            if listing.iter().any(|it| it.member == name && it.presence == Presence::Failed) {
                self.end_turn(at, name, false);
            }
            return Ok(());
        };

        let request = match self.turns[&at] {
            Some(_) if !is_healthy => Request::Reject("it has died".to_owned()),
            _ if self.intent.is_forced => Request::Reinstall,
            _ => Request::Install,
        };
        let agent = cluster.machines[at].agent.as_mut().expect("it has answered");
        match agent.local.request_release(SERVICE, &self.intent.release, request, now) {
            Progress::Working(_) => _ = self.turns.insert(at, None),
            Progress::Done => {
                let since = *self.turns.entry(at).or_default().get_or_insert(now);
                if now.since(since) >= self.healthy_time() {
                    self.end_turn(at, name, true);
                }
            }
            Progress::Failed(_) => self.end_turn(at, name, false),
            Progress::Superseded(_) => return Err(Exit::Failure),
        }
        Ok(())
    }

    fn end_turn(&mut self, at: NodeIndex, name: String, has_passed: bool) {
        self.turns.remove(&at);
        self.run.end_turn(name, has_passed);
    }

    /// Returns whether a watch is under way. One that a member doesn't answer begins anew.
    fn follow_watch(&mut self, cluster: &Cluster<'_>) -> Result<bool, Exit> {
        let Some((start, members)) = self.watch.take() else { return Ok(false) };
        if !self.test_all(cluster, &members)? {
            return Ok(false);
        }

        if cluster.sim.now().since(start) >= self.healthy_time() {
            self.run.record_watch(members);
        } else {
            self.watch = Some((start, members));
        }
        Ok(self.watch.is_some())
    }

    fn healthy_time(&self) -> Duration {
        if self.plant == Some(Plant::SkipsHealthyTime) { Duration::ZERO } else { HEALTHY_TIME }
    }

    /// Returns whether all have answered.
    fn test_all(&self, cluster: &Cluster<'_>, members: &[String]) -> Result<bool, Exit> {
        let results: Vec<_> =
            members.iter().map(|name| self.test(cluster, index_of(cluster, name))).collect();
        if results.contains(&Some(false)) { Err(Exit::Failure) } else { Ok(!results.contains(&None)) }
    }

    /// Whether the application works. `None` without an answer.
    fn test(&self, cluster: &Cluster<'_>, at: NodeIndex) -> Option<bool> {
        let machine = &cluster.machines[at];
        let application = machine.application.as_ref().filter(|_| self.reaches(cluster, at))?;
        Some(application.is_up(cluster.sim.now()))
    }

    fn reaches(&self, cluster: &Cluster<'_>, at: NodeIndex) -> bool {
        let side = |at| cluster.sim.network.partitions.get(&at).copied();
        side(at) == side(self.at) && cluster.machines[at].agent.is_some()
    }
}

fn index_of(cluster: &Cluster<'_>, name: &str) -> NodeIndex {
    (0..cluster.machines.len()).find(|at| cluster.sim.name(*at) == name).expect("it is a machine")
}

/// The instances as an agent lists them. `None` if it doesn't run.
pub(super) fn listing(
    cluster: &mut Cluster<'_>,
    at: NodeIndex,
    selected: Option<NodeIndex>,
) -> Option<Vec<Listed>> {
    let selected = selected.map(|at| cluster.sim.name(at));
    let catalog = cluster.machines[at].agent.as_mut()?.view.catalog();

    let listed = catalog.instances(|_, _| true).into_iter().filter_map(|it| {
        let verdict = it.node.verdict();
        let presence = match it.node.is_alive() {
            false => Presence::Failed,
            true if verdict.has(HealthStatus::Drained) => Presence::Drained,
            true if verdict.has(HealthStatus::Unreachable) => Presence::Unreachable,
            true => Presence::Up,
        };
        Some(Listed {
            member: it.node.id.to_string(),
            presence,
            deployment: Deployment::of(it.service)?,
            is_in_rotation: it.is_in_service(),
            is_selected: selected.as_ref().is_none_or(|name| *name == it.node.id),
            failing_check: it.service.is_failing().then(|| "refused".to_owned()),
        })
    });
    Some(listed.collect())
}
