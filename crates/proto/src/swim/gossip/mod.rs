//! The coordinator: routes inputs and timers to the parts, and passes their results on.
//!
//! The order of the calls is the order of the outputs, the notifications and the random draws. Timers with
//! equal deadlines expire in the order in which they were set.

mod claims;
mod commands;
mod datagrams;
mod detection;
mod list_repair;
mod merges;
mod own_address;
mod reachability;
mod restarts;
mod sites;
mod steps;
mod streams;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use self::steps::Job;
use crate::swim::broadcast::Phase;
use crate::swim::command::{Command, Event, Failure, Outcome};
use crate::swim::config::{Config, ConfigError};
use crate::swim::contacts::Surroundings;
use crate::swim::cx::Cx;
use crate::swim::delegate::Delegate;
use crate::swim::detector::probe::{Prober, RelayChoice};
use crate::swim::detector::recovery::Recovery;
use crate::swim::detector::responder::Responder;
use crate::swim::detector::round_trips::RoundTrips;
use crate::swim::detector::stream_ports::StreamPorts;
use crate::swim::dissemination::disseminator::Disseminator;
use crate::swim::env::Env;
use crate::swim::exchange::join::Joins;
use crate::swim::exchange::join_budget::JoinBudget;
use crate::swim::exchange::list_repair::ListRepair;
use crate::swim::exchange::schedule;
use crate::swim::exchange::streams::Streams;
use crate::swim::identity::{Name, Peer};
use crate::swim::link::exposure::warn_of_exposure;
use crate::swim::link::keyring::Keyring;
use crate::swim::link::sealer::Link;
use crate::swim::machine::{Input, Output};
use crate::swim::member::Member;
use crate::swim::members::table::Members;
use crate::swim::members::view::View;
use crate::swim::own_address::OwnAddress;
use crate::swim::pauses::Pauses;
use crate::swim::pending::PendingCommands;
use crate::swim::quota::Quota;
use crate::swim::reachability::inquiry::Inquiries;
use crate::swim::reachability::observation::Observations;
use crate::swim::reachability::sites::Sites;
use crate::swim::reachability::verdicts::Verdicts;
use crate::swim::rng::Rng;
use crate::swim::stats::Stats;
use crate::swim::time::Instant;
use crate::swim::time_map::TimeMap;
use crate::swim::timer::Timer;

/// The gossip layer of one node. See [`crate::swim::machine`] for how to run it.
///
/// The owner passes its [`Delegate`] to each call. [`Membership`](crate::swim::Membership) does that for
/// programs that need only membership.
///
/// ```
/// use serfdom_proto::swim::{Address, Command, CommandId, Config, Event, Gossip, Input, Instant};
/// use serfdom_proto::swim::{Outcome, Output, Peer};
///
/// let now = Instant::ZERO;
/// let addr_a = Address::new(&[10, 0, 0, 1], 7946);
/// let addr_b = Address::new(&[10, 0, 0, 2], 7946);
/// let mut a = Gossip::new(Config::lan("a".into(), addr_a.clone()), [1; 32], now, &mut ())?;
/// let mut b = Gossip::new(Config::lan("b".into(), addr_b.clone()), [2; 32], now, &mut ())?;
///
/// // `a` pings `b`. A driver would send the datagrams over UDP.
/// let peer = Peer { addr: addr_b.clone(), name: None };
/// a.handle(now, Input::Command(Command::Ping { id: CommandId(1), peer }), &mut ());
/// let Output::Datagram(mut ping) = a.poll() else { panic!("expected a ping") };
///
/// b.handle(now, Input::Datagram { from: addr_a, bytes: &mut ping.bytes }, &mut ());
/// let Output::Datagram(mut ack) = b.poll() else { panic!("expected an ack") };
///
/// a.handle(now, Input::Datagram { from: addr_b, bytes: &mut ack.bytes }, &mut ());
/// assert!(matches!(a.poll(), Output::Event(Event::Done { outcome: Outcome::Pong(_), .. })));
/// # Ok::<(), serfdom_proto::swim::ConfigError>(())
/// ```
#[derive(derive_more::Debug)]
#[debug("Gossip({:?}, {} members)", env.config().name, view.members().known())]
pub struct Gossip {
    env: Env,
    link: Link,
    view: View,
    disseminator: Disseminator,
    prober: Prober,
    stream_ports: StreamPorts,
    responder: Responder,
    recovery: Recovery,
    round_trips: RoundTrips,
    inquiries: Inquiries,
    observations: Observations,
    verdicts: Verdicts,
    sites: Sites,
    /// When this node has last passed on a warning of each site.
    site_warnings: TimeMap<Name>,
    /// Limits how often a silent site makes this node test all other sites.
    site_sweeps: Quota,
    pauses: Pauses,
    own_address: OwnAddress,
    streams: Streams,
    /// The work on large full states, in its order.
    jobs: VecDeque<Job>,
    /// When this node last merged the member list of a peer.
    last_merge: Instant,
    joins: Joins,
    join_budget: JoinBudget,
    list_repair: ListRepair,
    /// The latest peers with which a request has failed because the keys differ.
    key_mismatches: Vec<Peer>,
    pending: PendingCommands,
}

/// See [`Gossip::workload`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Workload {
    /// How much longer to pause between repairs, because this node is short of processor time.
    pub(crate) rest: Duration,
    /// Whether so many members have just joined that this node does not gossip about further ones.
    pub(crate) withholds_joins: bool,
    pub(crate) has_large_state: bool,
}

type CommandHandler<C> = fn(&mut Gossip, &mut Cx<'_>, C);

/// How the claims of a peer were merged into the view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Merged {
    Completely,
    /// A claim was not accepted, because its node must first refute its death or leave.
    AwaitingRefutation,
}

/// # Running the machine
impl Gossip {
    /// Creates a node that lists only itself, and reports it to the delegate as joined. `seed` must be fresh
    /// randomness from the operating system. To repeat a run, pass the seed of that run.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if a setting is invalid.
    pub fn new(
        config: Config,
        seed: [u8; 32],
        now: Instant,
        delegate: &mut dyn Delegate,
    ) -> Result<Self, ConfigError> {
        Self::start(&mut Cx::new(now, delegate, None), config, seed)
    }

    pub(crate) fn start(cx: &mut Cx<'_>, config: Config, seed: [u8; 32]) -> Result<Self, ConfigError> {
        config.check()?;

        let mut rng = Rng::from_seed(seed);
        let view = View::new(&config, rng.next_u64());
        let mut env = Env::new(config, rng, cx.now());
        let disseminator = Disseminator::new(&mut env);
        let link = Link::new(&mut env);
        warn_of_exposure(&mut env, link.keyring());

        let mut gossip = Self {
            env,
            link,
            view,
            disseminator,
            prober: Prober::default(),
            stream_ports: StreamPorts::default(),
            responder: Responder::new(),
            recovery: Recovery::new(),
            round_trips: RoundTrips::default(),
            inquiries: Inquiries::new(),
            observations: Observations::new(),
            verdicts: Verdicts::default(),
            sites: Sites::default(),
            site_warnings: TimeMap::default(),
            site_sweeps: Quota::new(1),
            pauses: Pauses::default(),
            own_address: OwnAddress::default(),
            streams: Streams::default(),
            jobs: VecDeque::new(),
            last_merge: Instant::ZERO,
            joins: Joins::default(),
            join_budget: JoinBudget::default(),
            list_repair: ListRepair::default(),
            key_mismatches: Vec::new(),
            pending: PendingCommands::default(),
        };

        // If the node's own policy rejects it, it is not listed. A notice has reported this.
        if let Ok(update) = gossip.view.announce(&mut gossip.env, cx) {
            gossip.spread(cx, update);
        }
        gossip.finish_input(cx);
        Ok(gossip)
    }

    /// Processes one input. `now` must never decrease between calls.
    pub fn handle(&mut self, now: Instant, input: Input<'_, Command>, delegate: &mut dyn Delegate) {
        self.run(&mut Cx::new(now, delegate, None), input, Self::command);
    }

    /// Processes one input. `handler` runs a command, whose type may belong to the layer above.
    pub(crate) fn run<C>(&mut self, cx: &mut Cx<'_>, input: Input<'_, C>, handler: CommandHandler<C>) {
        self.env.set_time(cx.now());
        match input {
            Input::Timeout => {
                self.env.measure_slack();
                while let Some((due, timer, ())) = self.env.timers.pop_if(|due| due <= cx.now()) {
                    self.handle_timer(cx, due, timer);
                }
            }
            Input::Datagram { from, bytes } => self.receive_datagram(cx, &from, bytes),
            Input::CertifiedDatagram { from, certificate, bytes } => {
                cx.certificate = Some(certificate);
                self.receive_datagram(cx, &from, bytes);
            }
            Input::Stream { id, event } => self.handle_stream_event(cx, id, event),
            Input::Command(command) => handler(self, cx, command),
        }
        self.finish_input(cx);
    }

    /// Returns the next action for the driver. See [`crate::swim::Machine::poll`].
    pub fn poll(&mut self) -> Output<Event> {
        self.env.poll()
    }

    /// Schedules broadcasts that the delegate queued outside of [`Gossip::handle`].
    pub fn wake(&mut self, now: Instant, delegate: &mut dyn Delegate) {
        self.env.set_time(now);
        self.finish_input(&Cx::new(now, delegate, None));
    }

    /// Adds members that the owner has from another source, without gossip and without notifying the
    /// delegate. Members that this node lists already stay unchanged. Call [`Gossip::wake`] afterwards.
    pub fn add_members(&mut self, members: &[Member]) {
        self.view.add_members(self.env.config(), members);
    }

    /// Takes randomness for the nonces of the cipher. See [`crate::swim::Machine::add_entropy`].
    pub fn add_entropy(&mut self, random: [u8; 8]) {
        self.link.add_entropy(random);
    }

    /// Takes back the buffer of a sent datagram, to reuse its memory.
    pub fn recycle(&mut self, buffer: Vec<u8>) {
        self.link.recycle(buffer);
    }

    fn handle_timer(&mut self, cx: &mut Cx<'_>, due: Instant, timer: Timer) {
        match timer {
            Timer::ProbeTick => self.handle_probe_tick(cx),
            Timer::ProbeUnanswered => self.dial_probe_target(),
            Timer::ProbeRepeat => self.repeat_probe(cx),
            Timer::ProbeTimeout => {
                self.ping_indirectly(cx, RelayChoice::Random);
                self.inquire_into_probe_target(cx);
            }
            Timer::ProbeDeadline => self.end_probe_at_deadline(cx),
            Timer::Relay(seq) => {
                let nack = self.responder.time_out_relay(self.view.members(), seq);
                self.send_all(cx, nack);
            }
            Timer::Ping(seq) => self.pending.time_out_ping(&mut self.env, seq),
            Timer::Inquiry(slot) => self.advance_inquiry(cx, slot),
            Timer::Observation(slot) => self.advance_observation(cx, slot, due),
            Timer::Verdict(slot) => {
                let accusation = self.verdicts.time_out(&mut self.env, cx, &self.view, slot);
                self.send_all(cx, accusation);
            }
            Timer::Sites => self.advance_sites(cx),
            Timer::Suspicion(slot) => self.expire_suspicion(cx, slot, due),
            Timer::Pause(slot) => self.end_pause(cx, slot),
            Timer::GossipTick => self.run_gossip_round(cx, Phase::Repair),
            Timer::Repeat => self.repeat_gossip(cx),
            Timer::UrgentGossip => self.run_gossip_round(cx, Phase::Urgent),
            Timer::PushPull => self.begin_periodic_push_pull(),
            Timer::ListDigests => self.send_list_digests(cx),
            Timer::ListPull => self.pull_member_list(),
            Timer::Verification => self.dial_unverified(),
            Timer::Claimants => {
                let accusations = self.recovery.invite_claimants(&self.env, self.view.members());
                self.send_all(cx, accusations);
            }
            Timer::Move => self.announce_move(),
            Timer::Stream(id) if self.streams.has_unhandled_reply(id) => self.finish_jobs(cx),
            Timer::Stream(id) => {
                if let Some(ended) = self.streams.time_out(&mut self.env, id) {
                    self.finish_request(cx, ended);
                }
            }
            Timer::Step => self.run_next_step(cx),
            Timer::JoinAgain(id) => self.repeat_join(id),
            Timer::JoinRetry(id) => self.advance_join(id),
            Timer::Command(id) => {
                self.pending.end_broadcast(&mut self.env, id, Outcome::Failed(Failure::Timeout));
            }
        }
    }

    /// Finishes the commands whose broadcast is done, and sets or cancels the recurring timers.
    fn finish_input(&mut self, cx: &Cx<'_>) {
        for id in self.disseminator.take_finished() {
            self.pending.end_broadcast(&mut self.env, id, Outcome::Ok);
        }

        self.prober.schedule(&mut self.env, self.view.members());
        self.disseminator.schedule(&mut self.env, cx, &self.view);
        schedule::update(&mut self.env, self.view.members());
    }
}

/// # Reading the state
impl Gossip {
    /// All known nodes, including those that are gone.
    pub fn members(&self) -> &Members {
        self.view.members()
    }

    /// The record of the local node.
    pub fn local(&self) -> &Member {
        self.view.local()
    }

    /// The current settings.
    pub fn config(&self) -> &Config {
        self.env.config()
    }

    /// How often this node has refuted that it is suspect, unreachable or dead.
    #[doc(hidden)]
    pub fn refuted_accusations(&self) -> u64 {
        self.view.refuted_accusations()
    }

    /// The current keys.
    pub fn keyring(&self) -> &Keyring {
        self.link.keyring()
    }

    pub(crate) fn take_key_mismatches(&mut self) -> Vec<Peer> {
        core::mem::take(&mut self.key_mismatches)
    }

    /// The health score of the local node (Lifeguard): 0 is healthy.
    pub fn health(&self) -> u32 {
        self.prober.health()
    }

    pub(crate) fn stream_only_probes(&self) -> u32 {
        self.prober.stream_only
    }

    /// The statistics counters.
    pub fn stats(&self) -> &Stats {
        &self.env.stats
    }

    /// Number of membership messages in the broadcast queue.
    pub fn queued(&self) -> usize {
        self.disseminator.queued()
    }

    /// How busy this layer is, so that the layer above can put off work of its own.
    pub(crate) fn workload(&self) -> Workload {
        Workload {
            rest: self.env.rest(),
            withholds_joins: self.join_budget.is_exceeded(&self.env),
            has_large_state: !self.jobs.is_empty(),
        }
    }

    /// Length of the longest message that fits into every gossip datagram.
    pub(crate) fn broadcast_max(&self) -> usize {
        self.link.broadcast_max(self.env.config())
    }

    /// The time, the randomness and the members, for the contacts of a node without a Serf layer.
    pub(super) fn surroundings(&mut self) -> Surroundings<'_> {
        Surroundings { now: self.env.now(), rng: &mut self.env.rng, members: self.view.members() }
    }

    /// When a peer or its host last answered a request of this node.
    #[doc(hidden)]
    pub fn last_answer(&self) -> Instant {
        self.recovery.last_answer()
    }
}
