//! A running cluster turns roles on, with restarts in place.

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::trust::TrustError;
use serfdom_proto::serf::{Command, Config, Outcome};
use serfdom_sim::{NodeIndex, Sim, Stall};

use crate::trust::{
    FULL_STATES, MS, SECOND, SIX_MINUTES, add_record, admin, await_agreement, begin_write, credential_of,
    date, effects, effects_at, fire, formed, invited, node, outcome, plain, restart, value, value_count, web,
    write,
};

const NODES: usize = 10;

/// A cluster in which a node writes a value and fires an event at each step of the roll-out.
struct Busy {
    sim: Sim,
    count: usize,
    seen: Vec<(NodeIndex, String)>,
}

impl Busy {
    /// The node after the first ten never gets a credential.
    fn new(has_disks: bool) -> Self {
        let mut sim = Sim::new(1);
        for at in 0..=NODES {
            let mut config = plain(at);
            config.stored_state.take_if(|_| !has_disks);
            sim.add(config).unwrap();
            sim.join(at, 0);
            begin_write(&mut sim, at, Write::member_state([("service".to_owned(), Some(b"web".into()))]));
        }
        await_agreement(&mut sim);
        sim.run(10 * SECOND);
        Self { sim, count: 0, seen: Vec::new() }
    }

    fn work(&mut self, at: NodeIndex) {
        self.count += 1;
        begin_write(&mut self.sim, at, Write::put(format!("status/{}", self.count), "up"));
        fire(&mut self.sim, at, "ready", &self.count.to_string());
        self.seen.extend(effects(&mut self.sim, 500 * MS));
    }

    fn add_record(&mut self, write: Write) {
        begin_write(&mut self.sim, 0, write);
        self.seen.extend(effects(&mut self.sim, 5 * SECOND));
    }

    fn restart_in_place(&mut self, at: NodeIndex, change: impl FnOnce(&mut Config)) {
        self.sim.command(at, |id| Command::Pause { id, duration: 10 * SECOND });
        self.work((at + 1) % NODES);

        self.sim.suspend(at);
        self.sim.start_with(at, change).unwrap();
        self.work(at);

        let states = node(&self.sim, at).member_states().unwrap();
        assert!(states.iter().filter(|(_, state)| state.get("service").is_some()).count() >= NODES, "{at}");
    }
}

#[test]
fn roll_out_loses_no_value_and_repeats_no_event() {
    for has_disks in [true, false] {
        let mut busy = Busy::new(has_disks);
        for at in 0..NODES {
            busy.restart_in_place(at, |config| {
                config.credential = Some(credential_of(&admin(), at));
                config.trust_audit = true;
            });
            if at == 0 {
                busy.add_record(Write::record(admin().define_role(&web(), 1).unwrap()));
            }
        }

        busy.seen.extend(effects(&mut busy.sim, 10 * SECOND));
        busy.add_record(Write::record(admin().raise_floor(1)));
        for at in 0..NODES {
            busy.restart_in_place(at, |config| config.trust_audit = false);
        }

        let Busy { mut sim, count, mut seen } = busy;
        seen.extend(effects(&mut sim, SIX_MINUTES));
        for at in 0..NODES {
            let of_kind = |kind: &str| {
                let own = seen.iter().filter(|(other, effect)| *other == at && effect.starts_with(kind));
                let mut effects: Vec<_> = own.map(|(_, effect)| effect.clone()).collect();
                effects.sort();
                effects
            };
            let mut fired: Vec<_> = (1..=count).map(|number| format!("event ready {number}")).collect();
            fired.sort();

            assert_eq!(of_kind("member"), [""; 0], "node {at}, disks: {has_disks}");
            assert_eq!(of_kind("event"), fired, "node {at}, disks: {has_disks}");
            assert_eq!(value_count(&sim, at), count, "node {at}, disks: {has_disks}");
            assert_eq!(node(&sim, at).trust_status().unwrap().invalid_values, 0);
        }
    }
}

#[test]
fn node_without_a_credential_relays_proofs_and_stays_unverified() {
    let sim = &mut formed(1, 2, invited);
    let relay = sim.add(plain(2)).unwrap();
    sim.join(relay, 0);
    assert_eq!(effects_at(sim, 1, 5 * SECOND), [""; 0]);
    assert_eq!(node(sim, 1).verify_member(b"n0002"), Some(Err(TrustError::Unsigned)));

    sim.network.cuts.extend([(0, 1), (1, 0)]);
    for at in [0, relay] {
        fire(sim, at, "deploy", &at.to_string());
        begin_write(sim, at, Write::put(format!("config/{at}"), "1"));
    }
    let mut seen = effects_at(sim, 1, SECOND);
    sim.network.heal();
    seen.sort();
    assert_eq!(seen, ["event deploy 0", "value config/0"]);
    assert_eq!(effects_at(sim, 1, FULL_STATES), [""; 0]);
}

#[test]
fn audit_mode_accepts_and_counts_until_a_collection_signs_the_values() {
    let sim = &mut formed(1, 2, |at| Config { trust_audit: true, ..invited(at) });
    fire(sim, 1, "deploy", "x");
    begin_write(sim, 1, Write::put("config/x", "1"));
    assert_eq!(effects_at(sim, 0, SECOND).len(), 2);

    let status = node(sim, 0).trust_status().unwrap();
    assert_eq!((status.invalid_values, status.refusals.len()), (1, 2));

    add_record(sim, 0, admin().raise_floor(date(sim)));
    assert_eq!(node(sim, 0).trust_status().unwrap().invalid_values, 0);
    assert_eq!(value(sim, 0, "config/x"), Some("1"));
}

#[test]
fn unverified_member_holds_no_copy() {
    let sim = &mut formed(1, 2, invited);
    sim.add(plain(2)).unwrap();
    sim.join(2, 0);
    sim.run(5 * SECOND);

    sim.stall(1, Stall::Frozen);
    let id = begin_write(sim, 0, Write::put("config/x", "1").with_copies(2).with_timeout(SECOND));
    assert_ne!(outcome(sim, id), Outcome::Ok);
}

#[test]
fn refused_event_counts_once_although_full_states_repeat_it() {
    let sim = &mut formed(1, 2, |at| Config { trust_audit: at == 1, ..invited(at) });
    fire(sim, 1, "deploy", "x");
    sim.run(10 * SECOND);
    let refused = node(sim, 0).stats().trust_refused;
    assert!(refused > 0);

    sim.run(FULL_STATES);
    assert_eq!(node(sim, 0).stats().trust_refused, refused);
}

#[test]
fn collection_adds_no_version_and_shows_in_the_status() {
    let sim = &mut formed(1, 2, invited);
    write(sim, 0, Write::put("config/x", "1"));
    let floor = date(sim);
    add_record(sim, 0, admin().raise_floor(floor));
    await_agreement(sim);

    for at in 0..2 {
        restart(sim, at, 1 - at);
        await_agreement(sim);
        assert_eq!(node(sim, at).value_versions("config/x").count(), 1);
        assert_eq!(node(sim, at).values_status().forgotten_until, Some(floor));
    }
}
