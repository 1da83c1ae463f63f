//! A member acts beyond its role.

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::trust::TrustError;
use serfdom_proto::serf::{Command, Config, Failure, KeyOperation, Outcome, Query, Tags};
use serfdom_proto::wire::encrypt::Key;
use serfdom_sim::{NodeIndex, Sim};

use crate::trust::{
    FULL_STATES, NOTHING, SECOND, begin_write, cluster, date, effects, effects_at, fire, forgery, formed,
    inject, invited, node, outcome, signer, value, write,
};

const THIEF: NodeIndex = 2;

/// In the audit mode, a node signs whatever it is commanded to.
fn cluster_with_thief() -> Sim {
    formed(1, 3, |at| {
        let mut config = Config { trust_audit: at == THIEF, ..invited(at) };
        config.gossip.keys = vec![Key::new(&[7; 16]).unwrap()];
        config
    })
}

fn ask(sim: &mut Sim, at: NodeIndex, query: Query) {
    sim.command(at, |id| Command::Query { id, query });
}

fn tags(pairs: &[(&str, &str)]) -> Tags {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

#[test]
fn stolen_member_has_only_the_effects_of_its_role() {
    let sim = &mut cluster_with_thief();
    write(sim, 0, Write::put("config/kept", "1"));
    sim.run(SECOND);

    for name in ["deploy", "ready"] {
        fire(sim, THIEF, name, "x");
    }
    for name in ["restart", "load"] {
        ask(sim, THIEF, Query::new(name).with_payload("x"));
    }
    for write in [Write::put("config/x", "x"), Write::delete("config/kept"), Write::put("status/2", "x")] {
        begin_write(sim, THIEF, write);
    }

    let effects = effects(sim, FULL_STATES);
    for at in 0..THIEF {
        let mut own: Vec<_> =
            effects.iter().filter(|(other, _)| *other == at).map(|(_, text)| text).collect();
        own.sort();
        assert_eq!(own, ["event ready x", "query load x from n0002", "value status/2"]);
        assert_eq!((value(sim, at, "config/kept"), value(sim, at, "config/x")), (Some("1"), None));
        assert!(node(sim, at).stats().trust_refused >= 4);
    }
}

#[test]
fn tags_and_services_beyond_the_role_are_omitted() {
    let sim = &mut cluster_with_thief();
    sim.command(THIEF, |id| Command::SetTags { id, tags: tags(&[("role", "lb"), ("service", "db")]) });
    assert_eq!(effects_at(sim, 0, 5 * SECOND), NOTHING);

    let verified = node(sim, 0).verify_member(b"n0002").unwrap().unwrap();
    assert_eq!(verified.omitted_tags, ["role=lb", "service=db"]);
    assert!(node(sim, 0).member_states().unwrap().iter().all(|(member, _)| member.tags().is_empty()));

    sim.command(THIEF, |id| Command::SetTags { id, tags: tags(&[("role", "web"), ("service", "db")]) });
    assert_eq!(effects_at(sim, 0, 5 * SECOND), ["member-update n0002"]);
    assert_eq!(
        node(sim, 0).verify_member(b"n0002").unwrap().unwrap().member.tags(),
        tags(&[("role", "web")])
    );
}

#[test]
fn only_an_admin_changes_keyrings() {
    let sim = &mut cluster_with_thief();
    for (sender, keys) in [(THIEF, 1), (0, 2)] {
        ask(sim, sender, KeyOperation::Install.query(&[9; 16]));
        sim.run(5 * SECOND);

        for at in 0..THIEF {
            assert_eq!(node(sim, at).gossip().keyring().keys().len(), keys);
        }
    }
}

#[test]
fn stolen_key_cannot_sign_under_another_name_or_invitation() {
    let sim = &mut cluster(3);
    let (now, addr) = (date(sim), sim.addr(THIEF));

    for signer in [signer(THIEF), signer(THIEF).posing_as(signer(0).id)] {
        inject(sim, 1, &signer.sign_event(now, b"n0000", &forgery::event(1, "ready", b"x")));
        inject(sim, 1, &signer.sign_query(now, &forgery::query(1, b"n0000", &addr, b"load", b"x")));
        inject(sim, 1, &signer.value(b"n0000", "status/0", now, Some(b"x")));
        inject(sim, 1, &signer.member_state(b"n0000", now, &addr, ["role", "web"]));
        inject(sim, 1, &signer.call(now, b"n0000", b"n0001", b"x"));

        assert_eq!(effects_at(sim, 1, 2 * SECOND), NOTHING);
    }
    assert_eq!(node(sim, 1).stats().trust_refused, 10);
}

#[test]
fn enforcing_node_refuses_its_own_commands_beyond_its_role() {
    let sim = &mut cluster(2);
    let commands: [fn(&mut Sim) -> _; 4] = [
        |sim| fire(sim, 1, "deploy", ""),
        |sim| sim.command(1, |id| Command::Query { id, query: Query::new("restart") }),
        |sim| begin_write(sim, 1, Write::put("config/x", "x")),
        |sim| begin_write(sim, 1, Write::delete_prefix("status")),
    ];

    for command in commands {
        let id = command(sim);
        let outcome = outcome(sim, id);
        assert!(
            matches!(outcome, Outcome::Failed(Failure::Trust(TrustError::NotPermitted { .. }))),
            "{outcome:?}"
        );
    }
}
