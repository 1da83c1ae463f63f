//! A machine with applications, a disk and an agent. The agent runs the real rules, and only its I/O is simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde_json::json;
use serfdom_discovery::check::all_failing;
use serfdom_discovery::local::actions::{Action, CheckKey, Target, Write, WriteError};
use serfdom_discovery::local::handover::HandedLocal;
use serfdom_discovery::local::services::Report;
use serfdom_discovery::local::state::{Local, LocalConfig, Restored};
use serfdom_discovery::local::stored::Stored;
use serfdom_discovery::local::tags::LocalTags;
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::Outage;
use serfdom_discovery::service::announcement::AnnouncedState;
use serfdom_discovery::service::placement::place;
use serfdom_discovery::testing::formats::{SECOND, TestFormats, config};
use serfdom_discovery::view::View;
use serfdom_proto::serf::member_reader::MemberReader;
use serfdom_proto::serf::{Command, Event, Outcome, state};
use serfdom_proto::swim::{CommandId, Instant, Name, Rng};
use serfdom_sim::{NodeIndex, Sim};

use super::application::Application;
use super::attempts::{Attempts, Condition, Endpoint, Place};
use super::plant::Plant;
use super::server::Server;
use crate::join_list::JoinList;

pub(super) struct Machine {
    at: NodeIndex,
    rng: Rng,
    pub(super) plant: Option<Plant>,
    /// The IDs of the applications that are down. The empty ID stands for the check of the node.
    pub(super) broken: BTreeSet<String>,
    /// `None` unless the machine has a service with a `deploy` command.
    pub(super) application: Option<Application>,
    /// `None` unless the machine serves clients that count their requests.
    pub(super) server: Option<Server>,
    pub(super) disk: Disk,
    pub(super) agent: Option<Agent>,
}

#[derive(Default)]
pub(super) struct Disk {
    pub(super) is_full: bool,
    services: Stored,
    is_drained: bool,
    last_report: Option<Instant>,
    /// The running writes, each with the time of its end.
    writes: Vec<(Instant, Write)>,
}

pub(super) struct Agent {
    pub(super) local: Local,
    pub(super) view: View,
    join_list: JoinList,
    reader: MemberReader,
    changed_states: Vec<Name>,
    announcements: Vec<(CommandId, Target)>,
    attempts: BTreeMap<CheckKey, Attempts>,
    next_heartbeat: Instant,
}

impl Machine {
    pub(super) fn new(at: NodeIndex, rng: Rng, plant: Option<Plant>) -> Self {
        Self {
            at,
            rng,
            plant,
            broken: BTreeSet::new(),
            application: None,
            server: None,
            disk: Disk::default(),
            agent: None,
        }
    }

    /// Starts the agent and its node.
    pub(super) fn start(&mut self, sim: &mut Sim, handover: Option<HandedLocal>) {
        let (now, name) = (sim.now(), sim.name(self.at).to_string());
        let services = Vec::from_iter(self.application.as_ref().map(Application::service));
        let settings = json!({"checks": [{"name": "disk"}], "services": services});
        let config = self.server.as_ref().map_or_else(|| config(&settings), Server::config);
        let config = LocalConfig { name: name.clone(), ..config };

        let mut tags = LocalTags::from_configuration(config.tags.clone(), all_failing(&config.checks));
        if self.disk.is_drained {
            tags.restore_drain().expect("the tags are short");
        }
        let restored = Restored {
            files: vec![Target::ServicesFile, Target::DrainFile, Target::LastReportFile],
            tags,
            stored: self.disk.services.clone(),
            report_age: self.disk.last_report.map(|time| now.since(time)),
            handover: handover.filter(|_| self.plant != Some(Plant::DropsHandover)),
        };
        let mut local = Local::new(&config, restored, &TestFormats, now);
        if let Some(application) = &mut self.application {
            application.start(&mut local, self.plant, self.rng.next_u32(), now);
        }

        let started = sim.start_with(self.at, |node| {
            node.tags = local.first_tags();
            node.agent_version = local.deploy_run().map(|run| format!("0.4.0+{run:x}")).unwrap_or_default();
            let records = local.first_member_state().into_iter();
            node.first_member_state =
                Some(records.filter_map(|(part, key, value)| Some((part, key, value?))).collect());
        });
        started.expect("the configuration is valid");
        local.attach(now);

        self.agent = Some(Agent {
            local,
            view: View::new(name),
            join_list: JoinList::follow(
                sim,
                self.at,
                &Vec::from_iter((0..sim.node_count()).filter(|at| *at != self.at)),
            ),
            reader: MemberReader::default(),
            changed_states: Vec::new(),
            announcements: Vec::new(),
            attempts: BTreeMap::new(),
            next_heartbeat: now,
        });
    }

    /// Ends the agent without warning. A running write may or may not have reached the disk.
    pub(super) fn crash(&mut self, now: Instant) {
        self.agent = None;
        while let Some((_, write)) = self.disk.writes.pop() {
            if self.rng.below(2) == 0 {
                let _ = self.disk.store(write, now);
            }
        }
    }

    pub(super) fn handle(&mut self, sim: &mut Sim, event: Event) {
        let (now, Some(agent)) = (sim.now(), &mut self.agent) else { return };
        agent.join_list.handle(sim, &event);
        match event {
            Event::MemberStateChanged(name) if self.plant != Some(Plant::MissesStateChanges) => {
                agent.changed_states.push(name)
            }
            Event::Done { id, outcome } => {
                let Some(index) = agent.announcements.iter().position(|(own, _)| *own == id) else { return };
                let result = match outcome {
                    Outcome::Failed(failure) => {
                        Err(WriteError::Node(Arc::new(io::Error::other(failure.to_string()))))
                    }
                    _ => Ok(()),
                };
                agent.local.end_write(agent.announcements.remove(index).1, &result, now);
            }
            _ => {}
        }
    }

    /// Does the work that is due.
    pub(super) fn work(&mut self, sim: &mut Sim) {
        let (now, Some(agent)) = (sim.now(), &mut self.agent) else { return };
        if let Some(application) = &mut self.application {
            let node = sim.node(self.at).expect("it runs");
            application.follow_cluster(&mut agent.local, &mut agent.view, node, self.plant, now);
            application.work(&mut agent.local, self.disk.is_full, self.plant, &mut self.rng, now);
        }
        match (&self.server, &self.application) {
            (Some(server), _) => agent.test(|key| server.target(key, now), now),
            (_, Some(application)) => agent.test(|key| application.target(key, now), now),
            _ => agent.test_applications(&self.broken, now),
        }

        for (_, write) in Vec::from_iter(self.disk.writes.extract_if(.., |(end, _)| *end <= now)) {
            let target = write.target();
            let result = self.disk.store(write, now);
            agent.local.end_write(
                target,
                if self.plant == Some(Plant::HidesFullDisk) { &Ok(()) } else { &result },
                now,
            );
        }

        agent.local.take_events().for_each(drop);
        for action in agent.local.poll(now) {
            match action {
                Action::StartCheck(key, check) => {
                    let due = agent.local.next_attempt(&key).unwrap_or(now);
                    agent.attempts.insert(key, Attempts::new(check, due));
                }
                Action::StopCheck(key) => _ = agent.attempts.remove(&key),
                Action::StopAllChecks => agent.attempts.clear(),
                Action::Write(Write::Tags(tags)) => {
                    agent
                        .announcements
                        .push((sim.command(self.at, |id| Command::SetTags { id, tags }), Target::Tags));
                }
                Action::Write(Write::MemberState(records)) => {
                    let changes = place(&sim.node(self.at).expect("it runs").local_state(), &records);
                    if changes.is_empty() {
                        agent.local.end_write(Target::MemberState, &Ok(()), now);
                    } else {
                        let write = state::Write::member_state_parts(changes);
                        agent.announcements.push((
                            sim.command(self.at, |id| Command::Write { id, write }),
                            Target::MemberState,
                        ));
                    }
                }
                Action::Write(write) => self.disk.writes.push((now + self.rng.duration(SECOND / 4), write)),
            }
        }
    }

    /// Applies the changes of members to the view.
    pub(super) fn update_view(&mut self, sim: &mut Sim) {
        let changed = sim.take_changed_members(self.at);
        let (Some(agent), Some(node)) = (&mut self.agent, sim.node(self.at)) else { return };
        for name in agent.changed_states.drain(..).chain(changed) {
            agent.reader.record(node, &name);
        }

        for name in agent.reader.take(node, usize::MAX) {
            let admitted = agent.reader.read(node, &name);
            let Some(mut member) = admitted.member.as_ref().and_then(Node::of) else {
                agent.view.remove(&name);
                continue;
            };
            if let Some(condition) =
                node.condition(name.as_bytes()).filter(|it| it.is_unreachable && !admitted.is_silent)
            {
                let since = SystemTime::UNIX_EPOCH + Duration::from_nanos(condition.since.as_nanos());
                member.outage = Some(Box::new(Outage::new(since, condition.cause.as_str(), String::new())));
            }

            let role = admitted.role.filter(|_| self.plant != Some(Plant::IgnoresRoles));
            agent.view.insert(member, AnnouncedState::new(admitted.state, role));
        }
    }
}

impl Agent {
    fn test(&mut self, target: impl Fn(&CheckKey) -> Endpoint, now: Instant) {
        for (key, attempts) in &mut self.attempts {
            attempts.work(key, &mut self.local, target(key), now);
        }
    }

    fn test_applications(&mut self, broken: &BTreeSet<String>, now: Instant) {
        let target = |key: &CheckKey| {
            let condition = if broken.contains(key.owner()) { Condition::Closed } else { Condition::Up };
            Endpoint { condition, place: Place::Local, is_port_closed: false }
        };
        self.test(target, now);

        // A broken application only falls silent. A service without a `ttl` rejects the report.
        if self.next_heartbeat <= now {
            self.next_heartbeat = now + SECOND;
            for service in
                self.local.announcement().services.iter().filter(|it| !broken.contains(it.id.as_str()))
            {
                self.local.report(Report::OfService { id: &service.id, check: None, result: Ok(()) }, now);
            }
        }
    }
}

impl Disk {
    fn store(&mut self, write: Write, now: Instant) -> Result<(), WriteError> {
        match write {
            _ if self.is_full => return Err(WriteError::File("no space left on device".into())),
            Write::ServicesFile(change) => self.services.apply(change),
            Write::DrainFile(is_drained) => self.is_drained = is_drained,
            Write::LastReportFile => self.last_report = Some(now),
            Write::TagsFile(_) | Write::MemberState(_) | Write::Tags(_) => {
                unreachable!("the disk has no such file")
            }
        }
        Ok(())
    }
}
