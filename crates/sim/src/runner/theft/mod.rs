//! A cluster with roles, of which one member is stolen. The thief sends, changes, replays and strips messages, while
//! the cluster splits, nodes crash, and admins change roles, revoke invitations and collect deletions.
//!
//! Its rules: no honest node acts beyond the role of the thief, each message takes effect at most once, no confirmed
//! value vanishes silently, each revocation holds, and the honest nodes agree at the end.

mod forgery;
mod rules;
mod thief;
mod values;

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fmt, mem};

use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::trust::{AdminKey, Right, Role};
use serfdom_proto::serf::{self, Command, Config, Event, Outcome, Query, Request, Status};
use serfdom_proto::swim::{CommandId, Instant, Notice, Rng, Severity, Suppressed, Topic};
use serfdom_proto::wire::encrypt::Key;

use self::rules::{Act, Rules};
use self::thief::Loot;
use self::values::Values;
use super::{Completed, TraceEvent, Tracer, catch_panic};
use crate::check::{Verdict, Violation, ensure};
use crate::{Link, ModelSignatures, NodeIndex, Sim, random};

const SECOND: Duration = Duration::from_secs(1);
/// The date at which the clocks begin, so that a thief can sign earlier ones.
const EPOCH: Instant = Instant::from_nanos(1_800_000_000_000_000_000);
/// Time in which the honest nodes must agree after the faults have ended.
const AGREEMENT: Duration = Duration::from_secs(600);
/// Time after which a node has dropped its collected values.
const GRACE: Duration = Duration::from_secs(301);

/// The first nodes have the role `admin`. The other honest ones have the role `app`, and the thief has `web`.
const ADMINS: usize = 2;
const ADMIN_SECRET: [u8; 32] = [0; 32];

/// The first name is that of the stolen node. The machine of the second one is down.
const STOLEN_NAMES: [&str; 2] = ["web-1", "web-2"];

/// What the end of a command means.
enum Awaited {
    Put(String),
    Revocation(u64),
    /// A call between honest nodes, with its body.
    Call(Vec<u8>),
}

struct Theft<'a> {
    sim: Sim,
    rng: Rng,
    admin: AdminKey,
    /// The number of honest nodes, which is also the index of the stolen one.
    honest: usize,
    /// Whether the run has no loss, partition or crash. No honest member may then be reported as gone.
    is_calm: bool,
    rules: Rules,
    values: Values,
    loot: Loot,
    awaited: BTreeMap<CommandId, Awaited>,
    /// The records that are not published yet, each with its node and start count.
    running_records: BTreeMap<CommandId, (NodeIndex, u32)>,
    /// The calls that honest nodes answer after the next action, so that the thief can answer first.
    open_calls: Vec<(NodeIndex, u32, Request)>,
    revoked: Vec<u64>,
    /// The stamp of the latest role, and the latest floor.
    last_stamp: u64,
    floor: u64,
    tracer: Tracer<'a>,
}

/// Runs the scenario with a stolen member that belongs to a seed. With `is_audit`, the honest nodes accept everything,
/// which must break a rule.
///
/// # Errors
///
/// The first broken rule. A panic during the run breaks a rule as well.
pub fn run_theft(seed: u64, is_audit: bool, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    let tracer: Tracer<'_> = if let Some(tracer) = tracer { tracer } else { &mut |_, _| {} };
    let mut rng = random(seed, 0x7468_6566, 0);
    let honest = 3 + rng.below(3);
    let is_calm = rng.below(4) == 0;

    let mut sim = Sim::new(seed);
    if !is_calm && rng.below(3) == 0 {
        sim.network.link = Link { duplication: 0.05, reordering: 0.1, ..Link::lossy(0.05) };
    }

    let mut theft = Theft {
        sim,
        rng,
        admin: AdminKey::new(&ModelSignatures, &ADMIN_SECRET),
        honest,
        is_calm,
        rules: Rules::default(),
        values: Values::default(),
        loot: Loot::new(),
        awaited: BTreeMap::new(),
        running_records: BTreeMap::new(),
        open_calls: Vec::new(),
        revoked: Vec::new(),
        last_stamp: 0,
        floor: 0,
        tracer,
    };
    catch_panic(|| theft.run(is_audit))?;
    Ok(Completed::of(&theft.sim))
}

/// The role `app` or `web`. Each name that it allows begins with its own, and a wide role also has `NAME-extra`.
fn role(name: &str, is_wide: bool) -> Role {
    let mut role = Role::new(name);
    let extra = format!("{name}-extra");

    for subject in [name, &extra].into_iter().take(1 + usize::from(is_wide)) {
        role = role
            .with(Right::Event, subject)
            .with(Right::Query, subject)
            .with(Right::Tag, format!("{subject}=*"))
            .with(Right::Value, format!("{subject}/*"));
    }
    role
}

fn role_of(at: NodeIndex) -> &'static str {
    if at < ADMINS { Role::ADMIN } else { "app" }
}

/// A node with a keyring, whose messages the thief reads as it would with the gossip key.
fn readable(at: NodeIndex) -> Config {
    let mut config = Config { awaits_join: at > 0, ..Sim::lan(at) };
    config.gossip.keys = vec![Key::new(&[7; 16]).expect("a key may have 16 bytes")];
    config.gossip.verify_incoming = false;
    config.gossip.verify_outgoing = false;
    config.gossip.compression = false;
    config
}

impl Theft<'_> {
    fn run(&mut self, is_audit: bool) -> Verdict {
        self.form_cluster(is_audit)?;

        for _ in 0..2 {
            for _ in 0..8 + self.rng.below(16) {
                self.take_turn()?;
            }
            self.recover()?;
        }
        Ok(())
    }

    fn form_cluster(&mut self, is_audit: bool) -> Verdict {
        for at in 0..self.honest {
            let mut config = readable(at);
            let (name, secret) = (config.gossip.name.to_string(), [at as u8 + 1; 32]);
            config.credential = self.admin.invite(&name, role_of(at), &secret).ok();
            config.trust_audit = is_audit;
            config.stored_state = Some(Stored::default());
            config.snapshot = Some(serf::snapshot::Replay::new(false).finish());
            self.sim.add_with_clock(config, EPOCH).expect("the invitation fits");
        }
        self.add_stolen_node();

        self.define_role(0, "app", true);
        self.define_role(0, "web", true);
        self.put(0);
        self.wait(SECOND / 10)?;
        self.await_agreement()
    }

    fn take_turn(&mut self) -> Verdict {
        self.sim.record();
        self.answer_calls();
        for _ in 0..self.rng.below(4) {
            self.work();
        }
        self.wait(Duration::ZERO)?;
        self.disturb();

        // Short pauses let the next fault hit a write to a disk, or a change that is still spreading.
        let longest = [SECOND / 200, SECOND / 10, SECOND, 10 * SECOND][self.rng.below(4)];
        let pause = self.rng.duration(longest);
        self.wait(pause)?;

        self.overhear();
        for _ in 0..self.rng.below(8) {
            self.attack();
            self.wait(Duration::ZERO)?;
        }
        self.rules.check_keys(&self.sim, self.honest)
    }

    fn note(&mut self, at: NodeIndex, text: fmt::Arguments<'_>) {
        let notice = Notice::new(Severity::Info, Topic::Membership, text, Suppressed::default());
        (self.tracer)(self.sim.now(), TraceEvent::Event(at, &Event::Notice(notice)));
    }

    /// What the clocks of all nodes show.
    fn date(&self) -> u64 {
        (EPOCH + self.sim.elapsed()).as_nanos()
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let until = self.sim.now() + time;
        while let Some((at, event)) = self.sim.advance(until) {
            (self.tracer)(self.sim.now(), TraceEvent::Event(at, &event));
            if at == self.honest {
                continue;
            }

            self.rules.check_event(&self.sim, at, &event, self.is_calm)?;
            match event {
                Event::Request(request) => self.open_calls.push((at, self.sim.start_count(at), request)),
                Event::Done { id, outcome } => self.end_command(at, id, outcome)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn end_command(&mut self, at: NodeIndex, id: CommandId, outcome: Outcome) -> Verdict {
        self.running_records.remove(&id);
        match (self.awaited.remove(&id), outcome) {
            (Some(Awaited::Put(key)), Outcome::Ok) => self.values.confirm(key),
            (Some(Awaited::Revocation(id)), Outcome::Rewritten(_)) => self.revoked.push(id),
            (Some(Awaited::Call(body)), Outcome::Response(response)) => {
                ensure!(response == body, [at], "{at} has accepted a forged response");
            }
            _ => {}
        }
        Ok(())
    }

    // The work of honest nodes

    fn work(&mut self) {
        let at = self.rng.below(self.honest);
        if !self.sim.is_up(at) {
            return;
        }

        let sender = self.sim.name(at);
        match self.rng.below(8) {
            0 => {
                let payload = self.rules.permit(Act::Event, "app", &sender).into_bytes();
                self.sim.command(at, |id| Command::UserEvent {
                    id,
                    name: "app".into(),
                    payload,
                    coalesce: false,
                });
            }
            1 => {
                let query = Query::new("app").with_payload(self.rules.permit(Act::Query, "app", &sender));
                self.sim.command(at, |id| Command::Query { id, query });
            }
            2 => {
                let tags = [("app".to_owned(), self.rules.permit(Act::Tag, "app", &sender))].into();
                self.sim.command(at, |id| Command::SetTags { id, tags });
            }
            3 => self.call(at),
            4 => self.delete(at),
            _ => self.put(at),
        }
    }

    fn call(&mut self, at: NodeIndex) {
        let to = self.sim.name(self.rng.below(self.honest));
        let body = self.rules.permit(Act::Call, &to.to_string(), &self.sim.name(at)).into_bytes();

        let awaited = Awaited::Call(body.clone());
        let id = self.sim.command(at, |id| Command::Request { id, to, body, timeout: 20 * SECOND });
        self.awaited.insert(id, awaited);
    }

    /// The true response repeats the body.
    fn answer_calls(&mut self) {
        for (at, start_count, Request { key, body, .. }) in mem::take(&mut self.open_calls) {
            if self.sim.start_count(at) == start_count {
                self.sim.command(at, |id| Command::Reply { id, key, response: Ok(body.to_vec()) });
            }
        }
    }

    fn put(&mut self, at: NodeIndex) {
        let key = self.values.new_key(["app", "app-extra"][self.rng.below(2)]);
        let value = self.rules.permit(Act::Value, &key, &self.sim.name(at));
        self.note(at, format_args!("sets '{key}'"));

        let id = self.sim.command(at, |id| Command::Write { id, write: Write::put(&key, value) });
        self.awaited.insert(id, Awaited::Put(key));
    }

    /// Deletes a key that every role `app` may write, so that no record makes the deletion invalid but a floor.
    fn delete(&mut self, at: NodeIndex) {
        let Some(Ok(entries)) = self.sim.node(at).map(|node| node.values("app/")) else { return };
        let keys: Vec<String> = entries.map(|entry| entry.key.to_string()).collect();
        let Some(key) = keys.get(self.rng.below(keys.len() + 1)) else { return };

        self.note(at, format_args!("deletes '{key}'"));
        self.values.begin_deletion(key);
        self.sim.command(at, |id| Command::Write { id, write: Write::delete(key) });
    }

    // Faults, and the work of admins

    fn disturb(&mut self) {
        let (at, admin) = (self.rng.below(self.honest), self.rng.below(ADMINS));
        match self.rng.below(16) {
            0..3 => {
                let (name, is_wide) = (["app", "web"][self.rng.below(2)], self.rng.below(2) == 0);
                self.define_role(admin, name, is_wide);
            }
            3 => self.revoke(admin),
            4 => self.collect(admin),
            _ if self.is_calm => {}
            5..7 => {
                let bits = self.rng.next_u32();
                self.note(at, format_args!("the cluster splits: {:06b}", bits % 64));
                self.sim.network.partitions = (0..=self.honest).map(|at| (at, bits >> at & 1)).collect();
            }
            7 => {
                self.note(at, format_args!("the network heals"));
                self.sim.network.heal();
            }
            8 => {
                self.note(at, format_args!("is killed"));
                self.sim.kill(at);
            }
            9 => {
                self.note(at, format_args!("loses power"));
                self.sim.power_off(at);
            }
            10..13 => self.start(at),
            _ => {}
        }
    }

    fn define_role(&mut self, at: NodeIndex, name: &str, is_wide: bool) {
        self.note(at, format_args!("defines the role '{name}', wide: {is_wide}"));
        self.last_stamp = self.date().max(self.last_stamp + 1);
        if name == "web" {
            self.rules.change_role((!is_wide).then_some(self.last_stamp));
        }

        let record =
            self.admin.define_role(&role(name, is_wide), self.last_stamp).expect("the role is valid");
        self.add_record(at, Write::record(record));
    }

    fn revoke(&mut self, at: NodeIndex) {
        let which = self.rng.below(STOLEN_NAMES.len());
        self.note(at, format_args!("revokes {}", STOLEN_NAMES[which]));

        let invitation = self.loot.invitation(which);
        let id = self.add_record(at, Write::record(self.admin.revoke(invitation)));
        self.awaited.insert(id, Awaited::Revocation(invitation));
    }

    fn collect(&mut self, at: NodeIndex) {
        let retention = self.rng.duration(10 * SECOND);
        self.note(at, format_args!("collects what is older than {retention:.1?}"));

        self.floor = (self.date() - retention.as_nanos() as u64).max(self.floor + 1);

        // A floor of version 0.2 names no keys.
        let plan = self.sim.node(at).and_then(|node| node.plan_collection(self.floor));
        let (stamp, keys) =
            plan.filter(|_| self.rng.below(2) == 0).unwrap_or_else(|| (self.floor, Vec::new()));
        self.add_record(at, Write::record_with(self.admin.collect(stamp, &keys), None, true));
    }

    fn add_record(&mut self, at: NodeIndex, write: Write) -> CommandId {
        self.values.record_admin(at);
        let id = self.sim.command(at, |id| Command::Write { id, write });
        self.running_records.insert(id, (at, self.sim.start_count(at)));
        id
    }

    fn start(&mut self, at: NodeIndex) {
        self.note(at, format_args!("starts"));
        self.sim.start_with(at, |config| config.awaits_join = true).expect("its disk belongs to the cluster");
        self.join(at);
    }

    fn join(&mut self, at: NodeIndex) {
        let peers = (0..self.honest).filter(|other| *other != at).map(|other| self.sim.peer(other)).collect();
        self.sim.command(at, |id| Command::Join { id, peers, ignore_old: false });
    }

    // The end of a round

    /// Ends all faults and attacks, and checks the rules when the honest nodes agree. The stolen node keeps running.
    fn recover(&mut self) -> Verdict {
        (self.tracer)(self.sim.now(), TraceEvent::Rest);
        self.sim.network.heal();
        for at in 0..self.honest {
            if !self.sim.is_up(at) {
                self.start(at);
            }
        }
        self.wait(SECOND)?;
        self.await_agreement()?;

        self.adopt_retained_values()?;

        // A collected value stays readable until its node has caught up after a start, or its time has come.
        for at in 0..self.honest {
            let status = self.sim.node(at).and_then(serf::Node::trust_status);
            if status.is_some_and(|status| status.invalid_values > 0) {
                if self.is_calm {
                    self.wait(GRACE)?
                } else {
                    self.start(at)
                }
                self.await_agreement()?;
            }
        }

        // The disks store the dropped values meanwhile.
        self.wait(SECOND)?;
        self.await_agreement()?;

        self.rules.check_keys(&self.sim, self.honest)?;
        self.rules.check_revocations(&self.sim, self.honest, &self.revoked)?;
        self.values.check(&self.sim, self.honest)
    }

    /// Signs what the honest nodes retain, as their status asks.
    fn adopt_retained_values(&mut self) -> Verdict {
        // A record that is still being prepared may leave further ones.
        let end = self.sim.now() + AGREEMENT;
        while self.running_records.values().any(|(at, process)| self.sim.start_count(*at) == *process) {
            ensure!(self.sim.now() < end, [0, 1], "the command of an admin does not end");
            self.wait(SECOND)?;
        }
        self.await_agreement()?;

        let entries = self.sim.nodes().take(self.honest).flat_map(|node| node.retained_values("")).collect();
        self.sim.command(0, |id| Command::Write { id, write: Write::adopt(entries) });
        self.wait(SECOND)?;
        self.await_agreement()
    }

    /// Waits until the honest nodes have verified each other, and have the same records, values and member states.
    fn await_agreement(&mut self) -> Verdict {
        let end = self.sim.now() + AGREEMENT;
        loop {
            let view = |at: NodeIndex| {
                let node = self.sim.node(at)?;
                let is_verified =
                    |peer| matches!(node.verify_member(self.sim.name(peer).as_bytes()), Some(Ok(_)));
                let is_ready = node.values_status().is_confirmed
                    && self.lists_all(at)
                    && (0..self.honest).all(is_verified);
                is_ready.then_some((node.trust_status()?.digest, node.state_digests()))
            };
            let views: Vec<_> = (0..self.honest).map(view).collect();
            let Some(late) = views.iter().position(|view| view.is_none() || *view != views[0]) else {
                return Ok(());
            };
            ensure!(self.sim.now() < end, [late], "{late} does not agree with its cluster: {views:x?}");

            // As `retry_join` does.
            for at in 0..=self.honest {
                if !self.lists_all(at) {
                    self.join(at);
                }
            }
            self.wait(SECOND)?;
        }
    }

    /// A forged intent can leave a member as leaving, which stays in service.
    fn lists_all(&self, at: NodeIndex) -> bool {
        (0..self.honest).all(|peer| matches!(self.sim.status(at, peer), Status::Alive | Status::Leaving))
    }
}
