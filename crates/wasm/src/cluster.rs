//! The simulated cluster: carries out requests, and collects the events of the nodes and the packets on the network.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use serfdom_proto::serf::{Command, Event, NodeState, Outcome, Query, QueryOutcome, QueryReply, Status};
use serfdom_proto::swim::{CommandId, Name, Peer, State};
use serfdom_sim::{NodeIndex, Sim, profile};

use crate::request::{Create, NODES_MAX, Parts, Request, RequestError, STEP_MAX, millis, within};

/// Maximum number of buffered events. Beyond it, the oldest events are dropped and counted.
const EVENTS_MAX: usize = 10_000;
/// Maximum number of buffered packet deliveries. Beyond it, the oldest are dropped.
const PACKETS_MAX: usize = 2_000;
/// Number of live nodes that a restarted node contacts.
const CONTACTED: usize = 3;

#[derive(Debug)]
pub(crate) struct Cluster {
    sim: Sim,
    numbers: BTreeMap<Name, NodeIndex>,
    events: VecDeque<Value>,
    events_dropped: u64,
    packets: VecDeque<(NodeIndex, NodeIndex)>,
}

impl Cluster {
    pub(crate) fn new(create: &Create) -> Result<Self, RequestError> {
        within("nodes", create.nodes, 1..=NODES_MAX)?;
        let profile = profile(&create.profile).ok_or("profile must be lan, wan, local or fast")?;
        let mut sim = Sim::new(create.seed);
        create.link.apply(&mut sim.network.link)?;
        for at in 0..create.nodes {
            sim.add(Sim::profiled(at, profile))?;
        }
        if create.formed {
            sim.introduce_all();
        } else {
            (1..create.nodes).for_each(|at| {
                sim.join(at, 0);
            });
        }
        let numbers = (0..create.nodes).map(|at| (sim.name(at), at)).collect();
        Ok(Self { sim, numbers, events: VecDeque::new(), events_dropped: 0, packets: VecDeque::new() })
    }

    pub(crate) fn len(&self) -> usize {
        self.sim.node_count()
    }

    /// Carries out a request. Its indices of nodes must be valid.
    pub(crate) fn perform(&mut self, request: Request) -> Result<Value, RequestError> {
        match request {
            Request::Create(_) | Request::Scenario { .. } => unreachable!("these need no cluster"),
            Request::Step { ms } => {
                within("ms", ms, 0.0..=STEP_MAX)?;
                self.step(ms);
            }
            Request::Link(change) => change.apply(&mut self.sim.network.link)?,
            Request::Cut { from, to, one_way } => {
                self.sim.network.cuts.insert((from, to));
                if !one_way {
                    self.sim.network.cuts.insert((to, from));
                }
            }
            Request::Partition { parts: Parts::Count(parts) } => {
                let nodes = self.len();
                within("parts", parts, 1..=nodes)?;
                self.sim.network.partitions =
                    (0..nodes).map(|at| (at, (at * parts / nodes) as u32)).collect();
            }
            Request::Partition { parts: Parts::Each(parts) } => {
                within("the length of parts", parts.len(), self.len()..=self.len())?;
                self.sim.network.partitions = parts.into_iter().enumerate().collect();
            }
            Request::Heal {} => self.sim.network.heal(),
            Request::Crash { node } => self.sim.kill(node),
            Request::Restart { node } => self.restart(node)?,
            Request::Join { node, to } => self.join(node, vec![self.peer(to)])?,
            // The process of the node ends when the leave is complete.
            Request::Leave { node } => drop(self.command(node, |id| Command::Leave { id })?),
            Request::Event { node, name, payload } => {
                let (name, payload) = (name.as_str().into(), payload.into_bytes());
                self.command(node, |id| Command::UserEvent { id, name, payload, coalesce: false })?;
            }
            Request::Query { node, name, payload } => {
                let query = Query::new(name.as_str()).with_payload(payload);
                return Ok(json!(self.command(node, |id| Command::Query { id, query })?.0));
            }
            Request::Members { of } => return self.members(of),
            Request::Nodes {} => return Ok(self.nodes()),
            Request::Events {} => {
                self.collect_events();
                return Ok(json!(std::mem::take(&mut self.events)));
            }
            Request::Packets {} => return Ok(json!(std::mem::take(&mut self.packets))),
            Request::Digest {} => return Ok(json!(format!("{:016x}", self.sim.digest()))),
            Request::Stats {} => return Ok(self.stats()),
        }
        Ok(Value::Null)
    }

    /// Advances the simulated time.
    fn step(&mut self, ms: f64) {
        let until = self.sim.now() + millis(ms);
        loop {
            self.collect_events();
            if !self.sim.step(until) {
                return;
            }
            if let Some(from) = self.sim.last_sender() {
                if self.packets.len() == PACKETS_MAX {
                    self.packets.pop_front();
                }
                self.packets.push_back((from, self.sim.last_recipient()));
            }
        }
    }

    /// Starts a new process for a node, which joins through some of the running nodes.
    fn restart(&mut self, at: NodeIndex) -> Result<(), RequestError> {
        self.sim.start(at)?;
        let nodes = self.len();
        let others = (1..nodes).map(|i| (at + i) % nodes).filter(|other| self.sim.is_live(*other));
        let peers: Vec<Peer> = others.take(CONTACTED).map(|other| self.peer(other)).collect();
        if peers.is_empty() { Ok(()) } else { self.join(at, peers) }
    }

    fn join(&mut self, at: NodeIndex, peers: Vec<Peer>) -> Result<(), RequestError> {
        self.command(at, |id| Command::Join { id, peers, ignore_old: false }).map(drop)
    }

    fn members(&self, of: NodeIndex) -> Result<Value, RequestError> {
        let node = self.sim.node(of).ok_or_else(|| is_down(of))?;
        let members = (0..self.len()).filter_map(|at| {
            let member = node.member(self.sim.name(at).as_bytes())?;
            let (name, addr) = (member.name.to_string(), member.addr.to_string());
            Some(json!({"node": at, "name": name, "addr": addr, "status": member.status.as_str()}))
        });
        Ok(members.collect())
    }

    /// The state of each node, the number of nodes that it lists as alive, and how many other nodes list it in each
    /// state.
    fn nodes(&self) -> Value {
        let row = |of: NodeIndex| {
            let others = (0..self.len()).filter(|at| *at != of);
            let views: Vec<&str> = others.map(|at| self.view(at, of)).collect();
            let count = |view: &str| views.iter().filter(|other| **other == view).count();
            json!({
                "state": self.sim.node(of).map_or("down", |node| node.state().as_str()),
                "knows": (0..self.len()).filter(|at| self.sim.status(of, *at) == Status::Alive).count(),
                "alive": count("alive"),
                "suspect": count("suspect"),
                "leaving": count("leaving"),
                "failed": count("failed"),
                "left": count("left"),
            })
        };
        (0..self.len()).map(row).collect()
    }

    /// The state of the node `of` in the member list of the node `at`.
    fn view(&self, at: NodeIndex, of: NodeIndex) -> &'static str {
        let name = self.sim.name(of);
        let member = self.sim.node(at).and_then(|node| node.gossip().members().get(name.as_bytes()));
        match self.sim.status(at, of) {
            Status::Alive if member.is_some_and(|member| member.state == State::Suspect) => "suspect",
            status => status.as_str(),
        }
    }

    /// Totals since the cluster was created.
    fn stats(&self) -> Value {
        let traffic = self.sim.traffic();
        json!({
            "time": self.time(),
            "nodes": self.len(),
            "up": (0..self.len()).filter(|at| self.sim.is_up(*at)).count(),
            "datagrams": traffic.datagrams,
            "delivered": traffic.delivered,
            "lost": traffic.lost,
            "bytes": traffic.bytes(),
            "steps": traffic.steps,
            "events_dropped": self.events_dropped,
        })
    }

    /// The simulated time in milliseconds.
    fn time(&self) -> f64 {
        self.sim.elapsed().as_secs_f64() * 1e3
    }

    fn peer(&self, at: NodeIndex) -> Peer {
        Peer { addr: self.sim.addr(at), name: Some(self.sim.name(at)) }
    }

    /// Passes a command to a node. Returns an error if the node rejects it at once.
    fn command(
        &mut self,
        at: NodeIndex,
        command: impl FnOnce(CommandId) -> Command,
    ) -> Result<CommandId, RequestError> {
        if !self.sim.is_up(at) {
            return Err(is_down(at).into());
        }
        self.collect_events();
        let sent = self.sim.command(at, command);
        let mut rejected = None;
        while let Some((at, event)) = self.sim.take_event() {
            match event {
                Event::Done { id, outcome: Outcome::Failed(reason) } if id == sent => rejected = Some(reason),
                event => self.handle_event(at, event),
            }
        }
        rejected.map_or(Ok(sent), |reason| Err(reason.into()))
    }

    fn collect_events(&mut self) {
        while let Some((at, event)) = self.sim.take_event() {
            self.handle_event(at, event);
        }
    }

    /// Buffers an event. Names and fields match the agent's JSON output where it has the same event. Nodes are
    /// identified by their index.
    fn handle_event(&mut self, at: NodeIndex, event: Event) {
        let number = |name: &Name| self.numbers.get(name).copied();
        let mut event = match event {
            Event::Member(event) => {
                let members: Vec<_> =
                    event.members.iter().filter_map(|member| number(&member.name)).collect();
                json!({"event": event.kind.to_string(), "members": members})
            }
            Event::User(event) => {
                let name = event.name.to_string();
                json!({"event": "user", "name": name, "ltime": event.ltime, "payload": text(&event.payload)})
            }
            Event::Query(query) => {
                let event = json!({
                    "event": "query", "name": query.name.to_string(), "ltime": query.ltime,
                    "source": number(&query.source), "payload": text(&query.payload),
                });
                // Every queried node responds with its name.
                let (key, payload) = (query.key, self.sim.name(at).as_bytes().to_vec());
                self.sim.command(at, |id| Command::Respond { id, key, payload });
                event
            }
            Event::QueryReply { id, answer: QueryReply::Response { from, payload } } => {
                json!({"event": "answer", "query": id.0, "from": number(&from), "payload": text(&payload)})
            }
            Event::QueryEnded { id, reason } => {
                let reason = match reason {
                    QueryOutcome::Complete => "complete",
                    QueryOutcome::TimedOut => "timed out",
                    _ => "closed",
                };
                json!({"event": "query-ended", "query": id.0, "reason": reason})
            }
            Event::Done { outcome: Outcome::Joined { contacted, failed }, .. } => {
                let failed: Vec<String> = failed.into_iter().map(|(_, reason)| reason.to_string()).collect();
                json!({"event": "joined", "contacted": contacted.len(), "failed": failed})
            }
            Event::Done { outcome: Outcome::Failed(reason), .. } => {
                json!({"event": "rejected", "reason": reason.to_string()})
            }
            Event::Done { .. } if self.sim.node(at).is_some_and(|node| node.state() == NodeState::Left) => {
                self.sim.kill(at);
                json!({"event": "left"})
            }
            _ => return,
        };
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
            self.events_dropped += 1;
        }
        (event["time"], event["node"]) = (json!(self.time()), json!(at));
        self.events.push_back(event);
    }
}

fn is_down(node: NodeIndex) -> String {
    format!("node {node} is down: restart it first")
}

/// Replaces invalid UTF-8.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
