//! The simulated cluster: carries out requests, and collects the events of the nodes and the packets on the network.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use serfdom_proto::serf::{
    Command, Event, Node, NodeState, Outcome, Query, QueryOutcome, QueryReply, Status,
};
use serfdom_proto::swim::{CommandId, Instant, Name, Peer, State};
use serfdom_sim::{Link, NodeIndex, Profile, Sim};

use crate::request::{Parts, Request, Result, STEP_MAX, millis, within};

/// Maximum number of buffered events. Beyond it, the oldest events are dropped and counted.
const EVENTS_MAX: usize = 10_000;
/// Maximum number of buffered packet deliveries. Beyond it, the oldest are dropped.
const PACKETS_MAX: usize = 2_000;
/// Number of live nodes that a restarted node contacts.
const CONTACTED: usize = 3;

#[derive(Debug)]
pub(crate) struct Cluster {
    sim: Sim,
    indices: BTreeMap<Name, NodeIndex>,
    events: VecDeque<Value>,
    events_dropped: u64,
    packets: VecDeque<(NodeIndex, NodeIndex)>,
}

impl Cluster {
    /// If `formed`, the nodes list each other from the start. Otherwise each joins node 0.
    pub(crate) fn new(nodes: usize, seed: u64, profile: Profile, formed: bool, link: Link) -> Result<Self> {
        let mut sim = Sim::new(seed);
        sim.network.link = link;
        for at in 0..nodes {
            sim.add(Sim::profiled(at, profile))?;
        }
        if formed {
            sim.introduce_all();
        } else {
            (1..nodes).for_each(|at| _ = sim.join(at, 0));
        }
        let indices = (0..nodes).map(|at| (sim.name(at), at)).collect();
        Ok(Self { sim, indices, events: VecDeque::new(), events_dropped: 0, packets: VecDeque::new() })
    }

    pub(crate) fn len(&self) -> usize {
        self.sim.node_count()
    }

    /// Carries out a request. Its indices of nodes must be valid.
    pub(crate) fn perform(&mut self, request: Request) -> Result<Value> {
        let (nodes, network) = (self.len(), &mut self.sim.network);
        match request {
            Request::Create { .. } | Request::Scenario { .. } => unreachable!("these need no cluster"),
            Request::Step { ms } => self.run(self.sim.now() + millis("ms", ms, STEP_MAX)?),
            Request::Link(change) => network.link = change.apply(network.link)?,
            Request::Cut { from, to, one_way: true } => network.cuts.extend([(from, to)]),
            Request::Cut { from, to, one_way: false } => network.cuts.extend([(from, to), (to, from)]),
            Request::Partition { parts: Parts::Count(parts) } => {
                within("parts", parts, 1..=nodes)?;
                network.partitions = (0..nodes).map(|at| (at, (at * parts / nodes) as u32)).collect();
            }
            Request::Partition { parts: Parts::Each(parts) } => {
                within("the length of parts", parts.len(), nodes..=nodes)?;
                network.partitions = parts.into_iter().enumerate().collect();
            }
            Request::Heal {} => network.heal(),
            Request::Crash { node } => self.sim.kill(node),
            Request::Restart { node } => self.restart(node)?,
            Request::Join { node, to } => self.join(node, vec![self.sim.peer(to)])?,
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
            Request::Nodes {} => return Ok((0..nodes).map(|of| self.summary(of)).collect()),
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

    fn run(&mut self, until: Instant) {
        self.collect_events();
        while self.sim.step(until) {
            self.packets.extend(self.sim.last_datagram());
            if self.packets.len() > PACKETS_MAX {
                self.packets.pop_front();
            }
            self.collect_events();
        }
    }

    /// Starts a new process for a node, which joins through some of the running nodes.
    fn restart(&mut self, at: NodeIndex) -> Result<()> {
        self.sim.start(at)?;
        let others = (at + 1..self.len()).chain(0..at).filter(|other| self.sim.is_live(*other));
        let peers: Vec<Peer> = others.take(CONTACTED).map(|other| self.sim.peer(other)).collect();
        if peers.is_empty() { Ok(()) } else { self.join(at, peers) }
    }

    fn join(&mut self, at: NodeIndex, peers: Vec<Peer>) -> Result<()> {
        self.command(at, |id| Command::Join { id, peers, ignore_old: false }).map(drop)
    }

    fn running(&self, at: NodeIndex) -> Result<&Node> {
        self.sim.node(at).ok_or_else(|| format!("node {at} is down: restart it first").into())
    }

    fn members(&self, of: NodeIndex) -> Result<Value> {
        let node = self.running(of)?;
        let members = (0..self.len()).filter_map(|at| {
            let member = node.member(self.sim.name(at).as_bytes())?;
            let (name, addr) = (member.name.to_string(), member.addr.to_string());
            Some(json!({"node": at, "name": name, "addr": addr, "status": member.status.as_str()}))
        });
        Ok(members.collect())
    }

    /// The state of a node, the number of nodes that it lists as alive, and how many others list it in each state.
    fn summary(&self, of: NodeIndex) -> Value {
        let state = self.sim.node(of).map_or("down", |node| node.state().as_str());
        let knows = (0..self.len()).filter(|at| self.sim.status(of, *at) == Status::Alive).count();
        let suspects = |at| self.sim.gossip_member(at, of).map(|member| member.state) == Some(State::Suspect);
        let view = |at| match self.sim.status(at, of) {
            Status::Alive if suspects(at) => "suspect",
            status => status.as_str(),
        };
        let views: Vec<&str> = (0..self.len()).filter(|at| *at != of).map(view).collect();
        let mut summary = json!({"state": state, "knows": knows});
        for name in ["alive", "suspect", "leaving", "failed", "left"] {
            summary[name] = json!(views.iter().filter(|view| **view == name).count());
        }
        summary
    }

    /// Totals since the cluster was created.
    fn stats(&self) -> Value {
        let traffic = self.sim.traffic;
        json!({
            "time": self.time(), "nodes": self.len(), "up": self.sim.nodes().count(),
            "datagrams": traffic.datagrams, "delivered": traffic.delivered, "lost": traffic.lost,
            "bytes": traffic.bytes, "steps": traffic.steps, "events_dropped": self.events_dropped,
        })
    }

    /// The simulated time in milliseconds.
    fn time(&self) -> f64 {
        self.sim.elapsed().as_secs_f64() * 1e3
    }

    /// Passes a command to a node. Fails if the node is down, or rejects it at once.
    fn command(&mut self, at: NodeIndex, command: impl FnOnce(CommandId) -> Command) -> Result<CommandId> {
        self.running(at)?;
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

    /// Buffers an event. Names and fields match the agent's JSON output, but nodes are identified by their index.
    fn handle_event(&mut self, at: NodeIndex, event: Event) {
        let (index, text) = (|name: &Name| self.indices.get(name).copied(), String::from_utf8_lossy);
        let mut event = match event {
            Event::Member(event) => {
                let members: Vec<_> = event.members.iter().filter_map(|member| index(&member.name)).collect();
                json!({"event": event.kind.to_string(), "members": members})
            }
            Event::User(event) => {
                let name = event.name.to_string();
                json!({"event": "user", "name": name, "ltime": event.ltime, "payload": text(&event.payload)})
            }
            Event::Query(query) => {
                // Every queried node responds with its name.
                let (key, payload) = (query.key, self.sim.name(at).as_bytes().to_vec());
                self.sim.command(at, |id| Command::Respond { id, key, payload });
                json!({
                    "event": "query", "name": query.name.to_string(), "ltime": query.ltime,
                    "source": index(&query.source), "payload": text(&query.payload),
                })
            }
            Event::QueryReply { id, answer: QueryReply::Response { from, payload } } => {
                json!({"event": "answer", "query": id.0, "from": index(&from), "payload": text(&payload)})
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
