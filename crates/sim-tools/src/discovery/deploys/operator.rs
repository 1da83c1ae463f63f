//! `serf deploy` with simulated calls. The real [`Run`], [`Turn`] and capacity take all its decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use serfdom_discovery::deploy::capacity::{Limits, Outage};
use serfdom_discovery::deploy::listing::{Listed, Listing};
use serfdom_discovery::deploy::run::{Run, Step};
use serfdom_discovery::deploy::turn::{Call, Ending, HealthyPeriod, Reply, Timing, Turn};
use serfdom_discovery::deploy::{Deployment, Intent, Kind, Stage, release_key};
use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::{Command, Status};
use serfdom_proto::swim::Instant;
use serfdom_sim::NodeIndex;

use crate::discovery::Cluster;
use crate::discovery::application::{SERVICE, down_for, stored};
use crate::discovery::attempts::Condition;
use crate::discovery::plant::Plant;

/// The time between two looks at the cluster while the deploy has to wait.
const PAUSE: Duration = Duration::from_millis(500);

/// A command line.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// Only a rollback may lack it.
    pub(super) version: Option<&'static str>,
    pub(super) goes_back: bool,
    pub(super) is_forced: bool,
    pub(super) node: Option<NodeIndex>,
    pub(super) skip: Option<NodeIndex>,
    pub(super) batch_size: usize,
    pub(super) timing: Timing,
}

pub(super) struct Operator {
    pub(super) at: NodeIndex,
    pub(super) intent: Intent,
    pub(super) order: Order,
    plant: Option<Plant>,
    run: Run,
    limits: Limits<String>,
    /// By member, each with the time of its next call.
    turns: BTreeMap<String, (Instant, Turn)>,
    tests: BTreeMap<String, (Instant, HealthyPeriod)>,
    /// The step that follows if all tests pass.
    tested_step: Option<Step>,
    next_look: Instant,
    held_since: Option<Instant>,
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
        let listing = listing(cluster, at)?;
        let (state, live, plan) = (listing.versions(), listing.live(), &listing.plan);

        let now = cluster.sim.now();
        let micros = now.as_nanos() / 1000;
        let mut intent = match order.version {
            Some(version) if order.goes_back => state.go_back(version, order.is_forced, micros),
            Some(version) => state.deploy(version, order.is_forced, micros),
            None => state.roll_back(&live, order.is_forced, micros).ok()?,
        };
        let terms = intent.terms.get_or_insert_default();
        terms.healthy_time = order.timing.healthy_time;
        terms.skipped.extend(order.skip.map(|at| cluster.sim.name(at).to_string()));
        if plant == Some(Plant::ForgetsEarlierRuns) {
            terms.began = intent.release.order;
        }

        let mut writes = intent.writes(SERVICE, plan, state.intent).ok()?;
        if plant == Some(Plant::StoresVersionFirst) {
            writes.push((release_key(SERVICE), plan.finish(&intent.release, false).ok()?));
        }
        for (key, value) in writes {
            cluster.sim.command(at, |id| Command::Write { id, write: Write::put(key, value) });
        }

        cluster.note(at, format_args!("runs {order:?} as {intent:?}"));
        Some(Self {
            at,
            run: Run::new(intent.clone(), &listing.listed),
            intent,
            order,
            plant,
            limits: Limits { size: 1, last: None, protected: BTreeSet::new() },
            turns: BTreeMap::new(),
            tests: BTreeMap::new(),
            tested_step: None,
            next_look: now,
            held_since: None,
            has_stored: false,
        })
    }

    /// Returns `None` while the command runs.
    pub(super) fn step(&mut self, cluster: &mut Cluster<'_>) -> Option<Exit> {
        let exit = self.try_step(cluster).err();
        exit.inspect(|exit| cluster.note(self.at, format_args!("ends {:?}: {exit:?}", self.intent)));
        exit
    }

    fn try_step(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Exit> {
        cluster.machines[self.at].agent.as_ref().ok_or(Exit::Failure)?;
        self.follow_turns(cluster)?;
        self.follow_tests(cluster);

        let now = cluster.sim.now();
        if self.run.awaits_batch() || !self.tests.is_empty() || now < self.next_look {
            return Ok(());
        }
        let listing = self.look(cluster)?;
        if let Some(step) = self.tested_step.take() {
            return self.go_on(cluster, step, &listing);
        }
        let listing = listing.listed;

        let step = self.run.next(&listing);
        cluster.note(self.at, format_args!("decides on {step:?}"));
        match step {
            Step::Watch(members) => self.test(&members, self.order.timing, now),
            Step::Batch { ref test, .. } | Step::Finish { ref test } => {
                self.test(test, Timing::default(), now);
                self.tested_step = Some(step);
            }
            Step::Aside(members) => members.into_iter().for_each(|it| self.begin(it, false, &listing, now)),
            Step::AwaitTurns => self.next_look = now + PAUSE,
            Step::Wait(delay) => self.hold(delay.limit(self.order.timing), now)?,
            Step::Stop(_) => return Err(Exit::Failure),
        }
        Ok(())
    }

    fn look(&self, cluster: &mut Cluster<'_>) -> Result<Listing, Exit> {
        let mut listing = listing(cluster, self.at).ok_or(Exit::Failure)?;
        if listing.versions().latest().is_some_and(|latest| self.intent.release.yields_to(latest)) {
            return Err(Exit::Failure);
        }

        for instance in &mut listing.listed {
            instance.is_selected =
                self.order.node.is_none_or(|at| cluster.sim.name(at) == instance.member.as_str());
        }
        if self.plant == Some(Plant::RollsBackTooFew) && self.intent.kind == Kind::Rollback {
            listing.listed.retain(|it| !it.is_serving());
        }
        if self.plant == Some(Plant::IgnoresMinimum) {
            listing.plan.minimum = 0;
        }
        Ok(listing)
    }

    /// Takes a step whose members have passed their test.
    fn go_on(&mut self, cluster: &mut Cluster<'_>, step: Step, listing: &Listing) -> Result<(), Exit> {
        let now = cluster.sim.now();
        if let Step::Batch { mut candidates, is_single, .. } = step {
            candidates.retain(|member| listing.is_up(member));
            self.limits.size = if is_single { 1 } else { self.order.batch_size };
            match self.choose(cluster, &candidates, listing) {
                Ok(batch) => {
                    batch.into_iter().for_each(|member| self.begin(member, true, &listing.listed, now))
                }
                Err(outage) if self.run.stop_without_spare(&outage, &listing.listed).is_some() => {
                    return Err(Exit::Failure);
                }
                Err(_) => self.hold(self.order.timing.patience, now)?,
            }
            return Ok(());
        }

        if self.order.node.is_none() && !self.has_stored {
            let value = listing
                .plan
                .finish(&self.intent.release, self.intent.is_forced)
                .map_err(|_| Exit::Failure)?;
            let write = Write::put(release_key(SERVICE), value);
            cluster.sim.command(self.at, |id| Command::Write { id, write });
        }
        // A machine that started just before the version was stored has installed the former one.
        if std::mem::replace(&mut self.has_stored, true) || self.intent.kind != Kind::Forward {
            return Err(Exit::Success);
        }
        Ok(())
    }

    fn choose(
        &mut self,
        cluster: &mut Cluster<'_>,
        candidates: &[String],
        listing: &Listing,
    ) -> Result<Vec<String>, Outage> {
        let mut capacity = self.run.capacity(listing);
        self.limits.protected.extend(capacity.redundant_groups());

        loop {
            let batch = capacity.clone().choose(candidates, &self.limits, |_| None)?;
            let untested = capacity.untested_replacements(&batch.nodes, &self.limits.protected);
            if untested.is_empty() {
                return Ok(batch.nodes);
            }
            for member in untested {
                match self.call(cluster, &member, Call::Test) {
                    // As in the command, only the attempt itself counts for a known suspect.
                    Reply::Tested(_) if capacity.is_suspect(&member) && is_up(cluster, &member) => {
                        capacity.record_test(&member, None, |_| None);
                    }
                    Reply::Tested(failure) => capacity.record_test(&member, None, |_| failure.clone()),
                    _ => capacity.record_silence(&member, "no answer"),
                }
            }
        }
    }

    fn hold(&mut self, limit: Duration, now: Instant) -> Result<(), Exit> {
        self.next_look = now + PAUSE;
        let waited = now.since(*self.held_since.get_or_insert(now));
        if waited >= limit { Err(Exit::Failure) } else { Ok(()) }
    }

    fn begin(&mut self, member: String, is_in_batch: bool, listing: &[Listed], now: Instant) {
        let mut timing = self.order.timing;
        if self.plant == Some(Plant::SkipsHealthyTime) {
            timing.healthy_time = Duration::ZERO;
        } else if self.plant == Some(Plant::WaitsTooLong) {
            timing.healthy_time *= 2;
        }
        let request = self.run.begin_turn(&member, is_in_batch, listing);
        self.turns.insert(member, (now, Turn::new(request, timing, now)));
    }

    fn test(&mut self, members: &[String], timing: Timing, now: Instant) {
        self.tests
            .extend(members.iter().map(|member| (member.clone(), (now, HealthyPeriod::new(timing, now)))));
    }

    fn follow_turns(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Exit> {
        let now = cluster.sim.now();
        for (member, (_, mut turn)) in Vec::from_iter(self.turns.extract_if(.., |_, (due, _)| *due <= now)) {
            match turn.record(self.call(cluster, &member, turn.call()), now) {
                Continue(pause) => {
                    self.run.set_overdue(&member, turn.is_overdue(now));
                    self.turns.insert(member, (now + pause, turn));
                }
                Break(Ending::Superseded(_)) => return Err(Exit::Failure),
                Break(ending) => {
                    cluster.note(self.at, format_args!("the turn of {member} ends: {ending:?}"));
                    self.run.end_turn(&member, &ending);
                    self.held_since.take_if(|_| !matches!(ending, Ending::Postponed(_) | Ending::WasDown));
                }
            }
        }
        Ok(())
    }

    fn follow_tests(&mut self, cluster: &mut Cluster<'_>) {
        let now = cluster.sim.now();
        for (member, (_, mut period)) in Vec::from_iter(self.tests.extract_if(.., |_, (due, _)| *due <= now))
        {
            match period.record(self.call(cluster, &member, Call::Test), now) {
                Continue(pause) => _ = self.tests.insert(member, (now + pause, period)),
                Break(result) => {
                    self.tested_step.take_if(|_| result.is_err());
                    self.run.record_test(member, result);
                }
            }
        }
    }

    fn call(&self, cluster: &mut Cluster<'_>, member: &str, call: Call) -> Reply {
        let now = cluster.sim.now();
        let at = index_of(cluster, member);
        if cluster.sim.status(self.at, at) != Status::Alive {
            return Reply::Gone("the member has failed or left".to_owned());
        }

        let side = |at| cluster.sim.network.partitions.get(&at).copied();
        let is_reached = side(at) == side(self.at);
        let machine = &mut cluster.machines[at];
        let (Some(agent), Some(application), true) = (&mut machine.agent, &machine.application, is_reached)
        else {
            return Reply::Silent("no answer".to_owned());
        };

        if let Call::Request(request) = call {
            return Reply::Progress(agent.local.request_release(
                SERVICE,
                &self.intent.release,
                &request,
                now,
            ));
        }
        let service = agent.local.services().announced(SERVICE).expect("it has the service");
        let is_running = Deployment::of(&service).is_some_and(|it| it.stage == Stage::Running);
        let fails = application.condition(now) != Condition::Up
            || service.checks.iter().any(|check| check.counts_as_failure());
        Reply::Tested((is_running && fails).then(|| "it has failed".to_owned()))
    }
}

/// What an agent answers the command. `None` if it doesn't run, or has no values.
pub(super) fn listing(cluster: &mut Cluster<'_>, at: NodeIndex) -> Option<Listing> {
    let catalog = cluster.machines[at].agent.as_mut()?.view.catalog();
    let node = cluster.sim.node(at)?;
    let (plan, intent) = stored(node)?;
    Some(catalog.deploy_listing(SERVICE, plan, intent, |member| down_for(node, member, cluster.sim.now())))
}

fn index_of(cluster: &Cluster<'_>, member: &str) -> NodeIndex {
    (0..cluster.machines.len()).find(|at| cluster.sim.name(*at) == member).expect("it is a machine")
}

fn is_up(cluster: &Cluster<'_>, member: &str) -> bool {
    let application = cluster.machines[index_of(cluster, member)].application.as_ref();
    application.is_some_and(|it| it.condition(cluster.sim.now()) == Condition::Up)
}
