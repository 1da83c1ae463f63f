//! A year of a cluster with invitations, in days of ten seconds. Nobody types `force-leave`, `accept` or `merge`.
//!
//! Each day replaces a short-lived machine, and writes and deletes keys. A second site is cut off or switched off for
//! weeks, which is far longer than the roster waits for it. Each site has an admin, who collects deletions whether or
//! not the other site is there. The records are small, so a collection needs several, and old ones are retired.
//!
//! Its rules: while the sites are together, every machine has exactly the last write of each key. No machine drops a
//! value, and the records of collections stay within their room.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::trust::{AdminKey, Right, Role, Room};
use serfdom_proto::serf::{Command, Config, Event, Outcome, Status};
use serfdom_proto::swim::{Notice, Rng, Severity, Suppressed, Topic};

use super::{Completed, SECOND, TraceEvent, Tracer, catch_panic};
use crate::check::{Verdict, Violation, ensure};
use crate::{ModelSignatures, NodeIndex, Sim, random};

/// Also the `reconnect_timeout`.
const DAY: Duration = Duration::from_secs(10);
/// The machines that last all year. The even ones are admins.
const MAIN: [NodeIndex; 2] = [0, 1];
const SITE: [NodeIndex; 2] = [2, 3];
/// The longest absence of the site. The records must have room for the deletions of that time.
const AWAY_DAYS_MAX: usize = 40;
/// The keys that both sites change.
const KEYS: usize = 40;
/// Time in which the machines must agree again. Most of it is the search for the other site among the vanished machines.
const RECOVERY: Duration = Duration::from_secs(300);

struct Year<'a> {
    sim: Sim,
    rng: Rng,
    key: AdminKey,
    room: Room,
    /// The short-lived machine, at the main site.
    spot: NodeIndex,
    /// The last write of each live key.
    values: BTreeMap<String, String>,
    tracer: Tracer<'a>,
}

/// Runs the year that belongs to a seed.
///
/// # Errors
///
/// The first broken rule. A panic during the run breaks a rule as well.
pub fn run_year(seed: u64, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    let mut room = Room::default();
    (room.record, room.total) = (8, 700);
    let mut year = Year {
        sim: Sim::new(seed),
        rng: random(seed, 0x7965_6172, 0),
        key: AdminKey::new(&ModelSignatures, &[0; 32]),
        room,
        spot: 0,
        values: BTreeMap::new(),
        tracer: if let Some(tracer) = tracer { tracer } else { &mut |_, _| {} },
    };

    catch_panic(|| year.run())?;
    let sim = year.sim;
    Ok(Completed::of(&sim))
}

impl Year<'_> {
    fn run(&mut self) -> Verdict {
        self.add_machine()?;
        let role =
            self.key.define_role(&Role::new("app").with(Right::Value, "*"), 1).expect("the role is valid");
        self.execute(0, Write::record(role))?;
        for _ in 1..=MAIN.len() + SITE.len() {
            self.add_machine()?;
        }

        let mut day = 0;
        while day < 365 {
            for _ in 0..1 + self.rng.below(20) {
                self.pass_day(&mut day)?;
            }
            self.await_agreement()?;

            self.lose_site();
            for _ in 0..2 + self.rng.below(AWAY_DAYS_MAX - 1) {
                self.pass_day(&mut day)?;
            }
            self.regain_site();
            self.await_agreement()?;
        }
        self.check_records()
    }

    fn note(&mut self, at: NodeIndex, text: fmt::Arguments<'_>) {
        let notice = Notice::new(Severity::Info, Topic::Membership, text, Suppressed::default());
        (self.tracer)(self.sim.now(), TraceEvent::Event(at, &Event::Notice(notice)));
    }

    fn wait(&mut self, time: Duration) {
        let until = self.sim.now() + time;
        while let Some((at, event)) = self.sim.advance(until) {
            (self.tracer)(self.sim.now(), TraceEvent::Event(at, &event));
        }
    }

    /// Waits for a write, which must succeed.
    fn execute(&mut self, at: NodeIndex, write: Write) -> Verdict {
        let command = self.sim.command(at, |id| Command::Write { id, write });
        let until = self.sim.now() + RECOVERY;
        let mut result = None;
        while result.is_none()
            && let Some((of, event)) = self.sim.advance(until)
        {
            (self.tracer)(self.sim.now(), TraceEvent::Event(of, &event));
            if let Event::Done { id, outcome } = event {
                result = (id == command).then_some(outcome);
            }
        }
        ensure!(
            matches!(result, Some(Outcome::Ok | Outcome::Rewritten(_))),
            [at],
            "{at} cannot write: {result:?}"
        );
        Ok(())
    }

    fn running(&self) -> Vec<NodeIndex> {
        MAIN.into_iter().chain(SITE).chain([self.spot]).filter(|at| self.sim.is_up(*at)).collect()
    }

    fn add_machine(&mut self) -> Verdict {
        let at = self.sim.node_count();
        let credential = match at {
            0 | 2 => self.key.invite("n*", Role::ADMIN, &[at as u8 + 1; 32]),
            _ => self.key.invite("n*", "app", &[9; 32]),
        };
        let config = Config {
            credential: Some(credential.expect("the names are valid")),
            stored_state: Some(Stored::default()),
            snapshot: Some(Replay::new(false).finish()),
            awaits_join: at > 0,
            reconnect_timeout: DAY,
            reconnect_interval: 2 * SECOND,
            stale_after: DAY / 3,
            ..Sim::lan(at)
        };
        self.spot = self.sim.add(config).expect("the invitation fits");

        // As `retry_join` does.
        let end = self.sim.now() + RECOVERY;
        while self.sim.status(at, 0) != Status::Alive {
            ensure!(self.sim.now() < end, [at], "{at} cannot join");
            self.sim.join(at, 0);
            self.wait(SECOND);
        }
        Ok(())
    }

    fn pass_day(&mut self, day: &mut usize) -> Verdict {
        let evening = self.sim.now() + DAY;
        *day += 1;
        self.note(self.spot, format_args!("vanishes on day {day}"));
        self.sim.power_off(self.spot);
        self.add_machine()?;

        let job = format!("job/{day}");
        self.write(0, &job, Some("done".into()))?;
        self.write(0, &job, None)?;
        for _ in 0..3 {
            let (at, key) = (self.rng.below(4), format!("key/{}", self.rng.below(KEYS)));
            let value = (self.rng.below(2) == 0).then(|| format!("{day} at {at}"));
            self.write(at, &key, value)?;
        }

        for admin in [MAIN[0], SITE[0]] {
            if self.rng.below(10) == 0 {
                self.collect(admin)?;
            }
        }
        if self.rng.below(30) == 0 {
            self.note(0, format_args!("all machines reboot"));
            let running = self.running();
            running.iter().for_each(|at| self.sim.kill(*at));
            running.iter().for_each(|at| self.start(*at));
        }

        self.wait(evening.since(self.sim.now()));
        self.running().into_iter().try_for_each(|at| self.check_nothing_dropped(at))
    }

    fn write(&mut self, at: NodeIndex, key: &str, value: Option<String>) -> Verdict {
        if !self.sim.is_up(at) {
            return Ok(());
        }
        self.note(at, format_args!("writes '{key}': {value:?}"));
        self.execute(
            at,
            value.as_deref().map_or_else(|| Write::delete(key), |value| Write::put(key, value)),
        )?;

        match value {
            Some(value) => self.values.insert(key.into(), value),
            None => self.values.remove(key),
        };
        Ok(())
    }

    fn collect(&mut self, admin: NodeIndex) -> Verdict {
        let until = (self.sim.now() - SECOND).as_nanos();
        while let Some(node) = self.sim.node(admin)
            && let Some((number, deletions)) =
                node.plan_forgetting(until, self.room).expect("all are upgraded")
        {
            self.note(admin, format_args!("collects with the record {number}"));
            self.execute(admin, Write::record(self.key.forget(number, &deletions)))?;
        }
        Ok(())
    }

    fn lose_site(&mut self) {
        let is_off = self.rng.below(2) == 0;
        self.note(SITE[0], format_args!("the site is cut off; switched off: {is_off}"));
        self.sim.network.partitions.extend(SITE.map(|at| (at, 1)));
        if is_off {
            SITE.into_iter().for_each(|at| self.sim.kill(at));
        }
    }

    fn regain_site(&mut self) {
        self.note(SITE[0], format_args!("the site returns"));
        self.sim.network.heal();
        for at in SITE {
            if !self.sim.is_up(at) {
                self.start(at);
            }
        }
    }

    fn start(&mut self, at: NodeIndex) {
        self.sim.start_with(at, |config| config.awaits_join = true).expect("its disk belongs to the cluster");
        // Its invitation has these seeds.
        let peers = MAIN.into_iter().filter(|seed| *seed != at).map(|seed| self.sim.peer(seed)).collect();
        self.sim.command(at, |id| Command::Join { id, peers, ignore_old: false });
    }

    fn await_agreement(&mut self) -> Verdict {
        let end = self.sim.now() + RECOVERY;
        loop {
            let verdict = self.running().into_iter().try_for_each(|at| self.check_values(at));
            if verdict.is_ok() || self.sim.now() >= end {
                return verdict;
            }
            self.wait(SECOND);
        }
    }

    fn check_values(&self, at: NodeIndex) -> Verdict {
        self.check_nothing_dropped(at)?;
        let (Some(node), Some(admin)) = (self.sim.node(at), self.sim.node(0)) else { return Ok(()) };
        let status = node.values_status();
        ensure!(status.is_confirmed, [at], "{at} has not caught up: {status:?}");
        ensure!(node.records_digest() == admin.records_digest(), [0, at], "{at} has other records");
        ensure!(self.sim.status(at, 0) == Status::Alive, [0, at], "{at} has not found the main site");

        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let entries = node.values("").into_iter().flatten();
        let found: BTreeMap<_, _> =
            entries.map(|it| (it.key.to_string(), text(it.value.as_deref().unwrap_or_default()))).collect();
        let wrong =
            found.keys().chain(self.values.keys()).find(|key| found.get(*key) != self.values.get(*key));
        ensure!(wrong.is_none(), [at], "{at} lacks the last write of {wrong:?}");
        Ok(())
    }

    fn check_nothing_dropped(&self, at: NodeIndex) -> Verdict {
        let dropped = self.sim.node(at).map_or(0, |node| node.stats().values_dropped);
        ensure!(dropped == 0, [at], "{at} has dropped {dropped} values");
        Ok(())
    }

    fn check_records(&self) -> Verdict {
        let records = self.sim.state_disk(0).content().records;
        let collections: Vec<_> =
            records.iter().filter(|it| it.key.as_bytes().starts_with(b"collected/")).collect();
        let deletions: usize =
            collections.iter().map(|it| it.value.as_ref().map_or(0, |value| value.len() / 16)).sum();
        ensure!(deletions <= self.room.total, [0], "the records name {deletions} deletions");
        ensure!(collections.iter().all(|it| it.stamp > 1), [0], "the first record has never been retired");
        Ok(())
    }
}
