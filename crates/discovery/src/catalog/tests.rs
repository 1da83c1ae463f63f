//! Availability, ports, host names, selectors, and changes in steps.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use serfdom_proto::serf::{Knowledge, Member, Readiness};
use serfdom_proto::swim::Rng;

use super::{Catalog, Editor};
use crate::names::{derive_hostname, is_hostname, stable_hash};
use crate::node::Node;
use crate::selector::Selector;
use crate::testing::{self, agent, catalog, member};

fn node(status_and_tags: &str) -> Node {
    catalog(&[format!("a 10.0.0.1 {status_and_tags}")]).nodes().next().expect("a node").clone()
}

#[test]
fn only_live_passing_undrained_members_are_available() {
    for state in ["alive", "alive failing=", "alive drained=false"] {
        assert!(node(state).is_available(), "{state}");
    }
    for state in ["leaving", "left", "failed", "alive failing=web", "alive drained=true"] {
        assert!(!node(state).is_available(), "{state}");
    }
}

#[test]
fn named_port_takes_precedence_even_if_it_is_invalid() {
    let node = node("alive port=80 port_HTTPS=443 port_admin=x");
    let ports = ["", "http", "https", "admin"].map(|service| node.port(service));
    assert_eq!(ports, [Some(80), Some(80), Some(443), None]);
}

#[test]
fn wildcard_does_not_match_invalid_ports_or_control_characters() {
    let selector: Selector = "role=*, port=*".parse().expect("valid");
    assert!(node("alive role=web port=65535").matches(&selector));
    assert!(!node("alive role=web\r port=80").matches(&selector));
    for port in ["", "0", "65536", "+80", "-1", "80;", "80\n"] {
        assert!(!node(&format!("alive role=web port={port}")).matches(&selector), "{port}");
    }
    for text in ["", "role", "=web", "role=web,", "role=web,role=db"] {
        text.parse::<Selector>().expect_err(text);
    }
}

#[test]
fn every_name_gets_a_valid_and_unique_hostname() {
    let long = "x".repeat(64);
    let names = ["", "a b", "a\nb", "-a", "a..b", "ü", "Web", "WEB", "web", &long];
    let not_utf8 = (0x80..0xc0).map(|byte| vec![b'm', byte]);
    let all_names = names.iter().map(|name| name.as_bytes().to_vec()).chain(not_utf8);
    let named = |name: Vec<u8>| Member { name: name[..].into(), ..member("_ 10.0.0.1 alive") };
    let members: Vec<_> = all_names.map(named).collect();

    let catalog = Catalog::new("a".into(), &members, false);
    let hostnames: HashSet<_> = catalog.nodes().map(|node| node.hostname.to_lowercase()).collect();
    assert_eq!(hostnames.len(), members.len());
    assert!(hostnames.iter().all(|hostname| is_hostname(hostname)), "{hostnames:?}");

    // A derived name does not depend on other members, so deriving it takes one step.
    let alone = |member: &[Member]| {
        Catalog::new("a".into(), member, false).nodes().next().expect("a node").hostname.clone()
    };
    let derived: HashSet<_> = members[names.len()..].chunks(1).map(alone).collect();
    assert_eq!(derived.len(), 64);
}

#[test]
fn live_member_keeps_its_hostname_against_one_that_has_left() {
    assert_eq!(
        catalog(&["Web 10.0.0.1 left", "web 10.0.0.2 alive"]).nodes().nth(1).expect("a node").hostname,
        "web"
    );
    assert_eq!(
        catalog(&["Web 10.0.0.1 alive", "web 10.0.0.2 left"]).nodes().next().expect("a node").hostname,
        "Web"
    );
}

#[test]
fn name_that_derives_to_itself_gets_a_unique_hostname() {
    let name = "EEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEE-1e5d11fa";
    assert_eq!(derive_hostname(name.as_bytes()), name);
    let catalog = catalog(&[name.to_owned(), name.to_lowercase()].map(|name| name + " 10.0.0.1 alive"));
    assert_eq!(catalog.nodes().next().expect("a node").hostname, format!("{name}-1"));
}

/// Agents of different versions must choose the same member. The value is the test vector of XXH64.
#[test]
fn stable_hash_does_not_change() {
    assert_eq!(stable_hash(&[b"abc"]), 0x44bc_2cf5_ad77_0999);
}

fn sorted_nodes(catalog: &Catalog) -> Vec<Node> {
    catalog.nodes().cloned().collect()
}

#[test]
fn catalog_after_random_changes_equals_one_that_is_built_whole() {
    let mut rng = Rng::from_seed([3; 32]);
    let mut editor = Editor::new("a".into());
    editor.set_knowledge(Knowledge::of_phase(Readiness::HasState, false));
    let mut members = BTreeMap::new();

    for _ in 0..1500 {
        let before = editor.catalog();
        let unchanged = sorted_nodes(&before);

        let line = testing::random_line(&mut rng);
        let node = testing::node(&line);
        if rng.below(4) == 0 {
            editor.remove(&node.id);
            members.remove(&node.id);
        } else {
            members.insert(node.id.clone(), line);
            editor.insert(node);
        }

        let after = editor.catalog();
        assert_eq!(sorted_nodes(&after), sorted_nodes(&catalog(&members.values().collect::<Vec<_>>())));
        assert_eq!(sorted_nodes(&before), unchanged, "a reader keeps its version");

        let changed: Vec<_> = (0..64).filter(|&slot| after.at(slot) != before.at(slot)).collect();
        assert_eq!(after.changes_since(&before), changed);
    }
}

#[test]
fn change_of_one_member_among_thousands_is_one_change() {
    let mut editor = Editor::new("a".into());
    for n in 0..3000 {
        editor.insert(testing::node(&format!("m{n} 10.0.0.1 alive | web 80")));
    }
    let before = editor.catalog();

    editor.insert(testing::node("m2000 10.0.0.1 alive | web 80"));
    assert!(Arc::ptr_eq(&editor.catalog(), &before), "an equal node is no change");

    editor.insert(testing::node("m2000 10.0.0.1 alive | web 80 failing"));
    assert_eq!(editor.catalog().changes_since(&before), [2000]);
}

#[test]
fn member_gets_jobs_only_while_it_is_an_agent_of_serfdom() {
    let mut editor = Editor::new("a".into());
    let mut candidates_with = |member: Member| {
        editor.insert(Node::of(&member).expect("an address"));
        editor.catalog().job_candidates(&Selector::default()).concat()
    };

    assert_eq!(candidates_with(agent("a 10.0.0.1 alive")), "a");
    assert_eq!(candidates_with(member("b 10.0.0.2 alive")), "a");
    assert_eq!(candidates_with(agent("b 10.0.0.2 alive")), "ab");
    assert_eq!(candidates_with(member("b 10.0.0.2 alive")), "a");
}
