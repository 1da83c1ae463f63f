//! The random scenario with a stolen member.

use std::collections::BTreeSet;

use serfdom_sim::run_theft;

#[test]
fn stolen_member_breaks_no_rule() {
    for seed in (0..20).chain([31_002_056, 20_270_107_686]) {
        if let Err(violation) = run_theft(seed, false, None) {
            panic!("{violation}; to reproduce: serf-sim replay --theft --seed {seed}");
        }
    }
}

#[test]
fn seed_repeats_its_run() {
    assert_eq!(run_theft(1, false, None), run_theft(1, false, None));
}

#[test]
fn rules_find_the_thief_among_nodes_that_accept_everything() {
    let findings = (0..60).map(|seed| run_theft(seed, true, None).expect_err("a rule is broken").what);
    let findings: BTreeSet<String> = findings.collect();

    for finding in ["on Event", "on Query", "on Call", "on Value", "on Tag"] {
        assert!(findings.iter().any(|what| what.contains(finding)), "{finding}: {findings:#?}");
    }
}
