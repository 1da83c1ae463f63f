//! The verdict on another site as a whole. Each node reaches it by a test of its own.
//!
//! ```text
//!   a probe there is late, or a peer warns ─► three rounds of pings ──two members answer──► reachable
//!                                                    │ silence, but a witness answers
//!                                                    ▼
//!                                           lost: a call twice a second ──two members answer──► reachable
//! ```
//!
//! Witnesses are members outside that site. Their answers show that this node is not cut off itself.
//!
//! If only one member answers, its site setting may be wrong. It stays in service, but the site can still be lost.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::cx::Cx;
use crate::swim::delegate::Notification;
use crate::swim::detector::ping::{Pings, answers_streams};
use crate::swim::env::Env;
use crate::swim::identity::Name;
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::table::Members;
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback, encode, encode_ping, local_source};
use crate::swim::reachability::timing::{is_late, step};
use crate::swim::time::Instant;
use crate::swim::time_map::TimeMap;
use crate::swim::timer::Timer;
use crate::wire::swim::{IndirectPing, Kind};

/// The pings of each round. With 30 % of all packets lost, one test in ten million receives no ack.
const ROUNDS: [usize; 3] = [4, 8, 12];
/// Witnesses in each round.
const WITNESSES: usize = 2;
/// If only one member of a site answers, the site needs this many silent members to count as lost.
const MAJORITY: usize = 3;
/// The least and the longest time between two rounds, in steps.
const ROUND_STEPS: (u32, u32) = (3, 4);
/// Probe timeouts for which a ping can be answered, and after which a lost site's last responder counts as silent.
const ANSWER_TIMEOUTS: u32 = 4;
/// Probe intervals after the loss of a site in which probes may still miss a member.
const DISTURBED_INTERVALS: u32 = 8;

/// The sites that are being tested, or are lost.
#[derive(Debug, Default)]
pub(crate) struct Sites {
    sites: BTreeMap<Name, Site>,
    due: TimeMap<Name>,
    /// The recent pings, by sequence number.
    pings: BTreeMap<u32, SitePing>,
    /// When a witness has last answered.
    witnessed: Option<Instant>,
    /// The time of the last verdict or call.
    last_lost: Option<Instant>,
}

#[derive(Debug, Default)]
struct Site {
    is_lost: bool,
    test: Option<Test>,
    /// The only member that answers.
    single: Option<Single>,
    /// Counts the pings, so that the members are pinged in turn.
    cursor: usize,
}

#[derive(Debug, Clone, Copy)]
struct Test {
    began: Instant,
    /// The number of steps so far: the rounds, the warning, and the verdict.
    steps: usize,
    /// The time in which a round is answered.
    wait: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Single {
    slot: Slot,
    answered: Instant,
}

/// A ping of a member of a tested site, or of a witness.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SitePing {
    pub(crate) slot: Slot,
    pub(crate) sent: Instant,
    is_witness: bool,
}

/// What a deadline has caused.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) pings: Pings,
    /// A site whose first two rounds are overdue. The peers should test it, too.
    pub(crate) silent: Option<Name>,
}

impl Sites {
    pub(crate) fn is_lost(&self, members: &Members, slot: Slot) -> bool {
        self.site_of(members, slot).is_some_and(|site| site.is_lost)
    }

    /// Whether the site of a member is lost or being tested, and the member has not answered.
    pub(crate) fn is_silent(&self, members: &Members, slot: Slot) -> bool {
        self.site_of(members, slot).is_some_and(|site| site.single.is_none())
    }

    /// Whether a site is lost, or was a moment ago. Nodes then list different members, so their probes may miss some.
    pub(crate) fn disturbs_probes(&self, env: &Env) -> bool {
        let time = env.config().probe_interval.saturating_mul(DISTURBED_INTERVALS);
        self.last_lost.is_some_and(|at| env.now().since(at) <= time)
    }

    fn site_of(&self, members: &Members, slot: Slot) -> Option<&Site> {
        self.sites.get(members.remote_site(slot)?)
    }

    /// Begins the test of a site whose members answer within `travel`. Returns false if it needs none.
    pub(crate) fn begin(&mut self, env: &mut Env, members: &Members, name: &Name, travel: Duration) -> bool {
        if self.sites.contains_key(name) || members.present_in(name).next().is_none() {
            return false;
        }

        let cursor = env.rng.next_u32() as usize;
        self.sites
            .insert(name.clone(), Site { test: Some(Test::new(env, travel)), cursor, ..Site::default() });
        self.set_due(env, name, Duration::ZERO);
        true
    }

    /// Takes over the verdict of the node that this one replaces.
    pub(crate) fn resume(&mut self, env: &mut Env, members: &Members, name: &Name) {
        if members.present_in(name).next().is_some() {
            self.sites.insert(name.clone(), Site { is_lost: true, ..Site::default() });
            self.set_due(env, name, Duration::ZERO);
        }
    }

    pub(crate) fn has_ping(&self, seq: u32) -> bool {
        self.pings.contains_key(&seq)
    }

    /// Ends a ping that has an answer. Returns it, unless it was for a witness.
    pub(crate) fn end_ping(&mut self, env: &Env, seq: u32) -> Option<SitePing> {
        let ping = self.pings.remove(&seq)?;
        if ping.is_witness {
            self.witnessed = Some(env.now());
            return None;
        }
        Some(ping)
    }

    /// Records that a member or its host has answered. Members of its site answer within `travel`.
    pub(crate) fn record_answer(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        members: &Members,
        slot: Slot,
        travel: Duration,
    ) {
        let Some(name) = members.remote_site(slot) else { return };
        let Some(site) = self.sites.get_mut(name) else { return };

        let has_majority =
            members.present_in(name).filter(|other| *other != slot).nth(MAJORITY - 1).is_some();
        match site.single.replace(Single { slot, answered: env.now() }) {
            Some(single) if single.slot == slot => {}
            None if has_majority => {
                // The acks of the site's other members are usually on their way.
                let test = Test::new(env, travel);
                let delay = if site.is_lost { Duration::ZERO } else { step(env.config()) };
                site.test = Some(test);
                self.set_due(env, name, delay);
            }
            _ => self.end(env, cx, name),
        }
    }

    /// Ends the work on a site whose last member is gone. The layer above decides when such a site has returned.
    pub(crate) fn member_gone(&mut self, env: &mut Env, members: &Members, slot: Slot) {
        let Some(name) = members.remote_site(slot) else { return };
        if self.sites.contains_key(name) && members.present_in(name).next().is_none() {
            self.remove(env, name);
        }
    }

    /// Forgets a member that is no longer in the table.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.pings.retain(|_, ping| ping.slot != slot);
        for site in self.sites.values_mut() {
            site.single.take_if(|single| single.slot == slot);
        }
    }

    /// Handles the earliest deadline.
    pub(crate) fn time_out(&mut self, env: &mut Env, cx: &mut Cx<'_>, view: &View) -> Progress {
        let now = env.now();
        let Some((due, name, ())) = self.due.pop_if(|due| due <= now) else { return Progress::default() };
        self.pings.retain(|_, ping| now.since(ping.sent) <= answer_time(env.config()));

        let progress = self.advance(env, cx, view, &name, due);
        if self.sites.get(&name).is_some_and(|site| site.is_lost) {
            self.last_lost = Some(now);
        }
        self.set_timer(env);
        progress
    }

    fn advance(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        view: &View,
        name: &Name,
        due: Instant,
    ) -> Progress {
        let members = view.members();
        let Some(site) = self.sites.get_mut(name) else { return Progress::default() };
        let single = site.single.map(|single| single.slot);
        if members.present_in(name).all(|slot| Some(slot) == single) {
            self.end(env, cx, name);
            return Progress::default();
        }

        let Some(test) = &mut site.test else { return self.call(env, cx, members, name) };
        if is_late(env, due) {
            // This node may have missed the answers.
            *test = Test { began: env.now(), steps: 0, ..*test };
        }
        test.steps += 1;
        let Test { began, steps, wait } = *test;
        let pause = wait.min(step(env.config()).saturating_mul(ROUND_STEPS.1));

        let mut progress = Progress::default();
        if let Some(count) = ROUNDS.get(steps - 1) {
            progress.pings = self.run_round(env, view, name, *count, steps > 1);
            self.set_due(env, name, if steps < ROUNDS.len() { pause } else { wait.saturating_sub(pause) });
        } else if self.witnessed.is_none_or(|at| at < began) && !site.is_lost {
            self.remove(env, name);
        } else if steps == ROUNDS.len() + 1 {
            progress.silent = (!site.is_lost).then(|| name.clone());
            self.set_due(env, name, pause);
        } else {
            site.single.take_if(|single| single.answered <= began + pause);
            site.test = None;
            site.is_lost = true;
            let exception = site.single.map(|single| &members[single.slot].name);
            cx.notify(Notification::SiteLost { site: name, exception });
            self.set_due(env, name, call_pause(env.config()));
        }
        progress
    }

    /// Pings a lost site.
    fn call(&mut self, env: &mut Env, cx: &mut Cx<'_>, members: &Members, name: &Name) -> Progress {
        let is_silent = |single: &mut Single| env.now().since(single.answered) > answer_time(env.config());
        if self.sites.get_mut(name).is_some_and(|site| site.single.take_if(is_silent).is_some()) {
            cx.notify(Notification::SiteLost { site: name, exception: None });
        }

        self.set_due(env, name, call_pause(env.config()));
        let targets = self.take_turns(members, name, 1);
        let datagrams = targets.into_iter().map(|slot| self.ping(env, members, slot, false)).collect();
        Progress { pings: Pings { datagrams, stream: None }, silent: None }
    }

    /// Pings members of the site, and witnesses. A later round also dials a member, and uses the witnesses as relays.
    fn run_round(&mut self, env: &mut Env, view: &View, name: &Name, count: usize, is_later: bool) -> Pings {
        let members = view.members();
        let targets = self.take_turns(members, name, count);
        let mut pings = Pings::default();
        for slot in &targets {
            pings.datagrams.push(self.ping(env, members, *slot, false));
        }

        for (witness, target) in self.choose_witnesses(env, view, name).into_iter().zip(&targets) {
            pings.datagrams.push(self.ping(env, members, witness, true));
            if is_later && members.remote_site(witness).is_none() {
                let seq = self.add_ping(env, *target, false);
                pings.datagrams.push(indirect_ping(env.config(), &members[witness], &members[*target], seq));
            }
        }

        // A host accepts connections for a stalled process.
        let dialled = targets.into_iter().find(|slot| answers_streams(env.config(), &members[*slot]));
        if is_later && let Some(slot) = dialled {
            let seq = self.add_ping(env, slot, false);
            pings.dial(&members[slot], seq, env.now() + answer_time(env.config()));
        }
        pings
    }

    /// The next `count` members to ping, followed by the only member that answers, if there is one.
    fn take_turns(&mut self, members: &Members, name: &Name, count: usize) -> Vec<Slot> {
        let Some(site) = self.sites.get_mut(name) else { return Vec::new() };
        let single = site.single.map(|single| single.slot);
        let others: Vec<Slot> = members.present_in(name).filter(|slot| Some(*slot) != single).collect();

        let first = site.cursor.checked_rem(others.len()).unwrap_or_default();
        site.cursor = first + count;
        others.into_iter().cycle().skip(first).take(count).chain(single).collect()
    }

    /// Chooses witnesses from this node's own site, or from a third site if this node is alone in its own.
    fn choose_witnesses(&self, env: &mut Env, view: &View, tested: &Name) -> Vec<Slot> {
        let members = view.members();
        let is_local =
            |slot, member: &Member| member.state == State::Alive && members.remote_site(slot).is_none();
        let local = members.random(view.me(), &mut env.rng, WITNESSES, &is_local);
        if !local.is_empty() {
            return local;
        }

        let is_outside = |slot, member: &Member| {
            member.state == State::Alive
                && members.remote_site(slot) != Some(tested)
                && !self.is_lost(members, slot)
        };
        members.random(view.me(), &mut env.rng, WITNESSES, &is_outside)
    }

    fn ping(&mut self, env: &mut Env, members: &Members, slot: Slot, is_witness: bool) -> Outgoing {
        let (member, seq) = (&members[slot], self.add_ping(env, slot, is_witness));
        let message = encode_ping(env.config(), seq, member.name.as_bytes());
        Outgoing { to: member.peer(), message, piggyback: Piggyback::Nothing }
    }

    fn add_ping(&mut self, env: &mut Env, slot: Slot, is_witness: bool) -> u32 {
        let seq = env.next_seq();
        self.pings.insert(seq, SitePing { slot, sent: env.now(), is_witness });
        seq
    }

    /// Ends the test or the verdict of a site that answers.
    fn end(&mut self, env: &mut Env, cx: &mut Cx<'_>, name: &Name) {
        if self.sites.get(name).is_some_and(|site| site.is_lost) {
            cx.notify(Notification::SiteAnswered(name));
        }
        self.remove(env, name);
    }

    fn remove(&mut self, env: &mut Env, name: &Name) {
        self.sites.remove(name);
        self.due.remove(name);
        self.set_timer(env);
    }

    fn set_due(&mut self, env: &mut Env, name: &Name, delay: Duration) {
        self.due.insert(name.clone(), env.now() + delay, ());
        self.set_timer(env);
    }

    fn set_timer(&self, env: &mut Env) {
        match self.due.first() {
            Some((due, _)) => env.timers.set(Timer::Sites, due),
            None => env.timers.cancel(Timer::Sites),
        }
    }
}

impl Test {
    fn new(env: &Env, travel: Duration) -> Self {
        let shortest = step(env.config()).saturating_mul(ROUND_STEPS.0);
        Self {
            began: env.now(),
            steps: 0,
            wait: env.wait(travel.max(shortest)).saturating_add(env.config().pause_tolerance),
        }
    }
}

fn indirect_ping(config: &Config, relay: &Member, target: &Member, seq: u32) -> Outgoing {
    let request = IndirectPing {
        seq,
        target: target.addr.host.as_bytes().into(),
        port: target.addr.port,
        node: target.name.as_bytes(),
        nack: false,
        source: local_source(config),
    };
    Outgoing {
        to: relay.peer(),
        message: encode(Kind::IndirectPing, &request),
        piggyback: Piggyback::Nothing,
    }
}

fn call_pause(config: &Config) -> Duration {
    config.probe_timeout.max(step(config))
}

fn answer_time(config: &Config) -> Duration {
    call_pause(config).saturating_mul(ANSWER_TIMEOUTS).saturating_add(config.pause_tolerance)
}
