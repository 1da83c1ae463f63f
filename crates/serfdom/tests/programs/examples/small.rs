//! Tests of the small examples.

use crate::examples::{Running, example};

/// Reads the address of a node from its first line.
pub(crate) fn address(node: &Running) -> String {
    let line = node.prints(" at 127.0.0.1:");
    line.rsplit(' ').next().expect("an address").to_owned()
}

fn quickstart(args: &[&str]) -> Running {
    let mut command = example("quickstart");
    command.args(args);
    Running::start(command)
}

#[test]
fn quickstart_nodes_report_join_and_failure() {
    let one = quickstart(&["one"]);
    let seed = address(&one);
    let mut two = quickstart(&["two", &seed]);
    one.prints("member-join: two");
    two.prints("member-join: one");
    two.kill();
    one.prints("member-failed: two");
}

#[test]
fn quickstart_reports_a_mistyped_seed_also_beside_a_good_one() {
    let alone = quickstart(&["one", "127.0.0.1:port"]);
    alone.prints("failed to resolve 127.0.0.1:port");

    let joined = quickstart(&["two", &address(&alone), "127.0.0.1:79460"]);
    joined.prints("failed to resolve 127.0.0.1:79460");
}

#[test]
fn membership_example_shares_reports() {
    let output = example("membership").output().expect("it is run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    for line in ["late knows of rain in Rome", "b says goodbye"] {
        assert!(text.contains(line), "{line:?} is missing in:\n{text}");
    }
}

#[test]
fn custom_identity_example_rejects_other_names() {
    let output = example("custom_identity").output().expect("it is run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let alice = "a1".repeat(32);
    for line in [
        "hello came",
        "has an invalid name: failed to parse a UUID",
        "rejected claims: 1",
        &format!("{alice} says Alice"),
    ] {
        assert!(text.contains(line), "{line:?} is missing in:\n{text}");
    }
}

#[cfg(feature = "smol")]
#[test]
fn blocking_example_gets_query_response() {
    let output = example("blocking").output().expect("it is run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    for line in ["second at 127.0.0.1:", "first: all is well"] {
        assert!(text.contains(line), "{line:?} is missing in:\n{text}");
    }
}

#[cfg(feature = "quic")]
#[test]
fn quic_example_rejects_foreign_certificates() {
    let output = example("quic").output().expect("it is run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    for line in
        ["2 members", "not signed by the certificate authority of this node", "not valid for name \"three\""]
    {
        assert!(text.contains(line), "{line:?} is missing in:\n{text}");
    }
}
