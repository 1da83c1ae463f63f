//! The earlier lines with which `serf monitor` begins.

use crate::agents::{Agent, Program};
use crate::harness::http::get;
use crate::harness::rpc::connect_with_handshake;
use crate::http::local;

#[test]
fn routine_clients_do_not_push_a_failure_out_of_the_monitor() {
    let (a, http) = local("a", &[]);
    let mut b = Agent::started(Program::Ours, "b", &[]);
    b.join(&a);
    b.kill_after_probe_by(&a);
    a.wait_log("member 'b' has failed");

    for _ in 0..600 {
        connect_with_handshake(&a);
        assert_eq!(get(&http, "/healthz").status, 200);
    }

    for level in ["-log-level=info", "-log-level=debug"] {
        let monitor = a.monitor_with(&[level]);
        // The latest lines about clients follow the failure.
        monitor.wait_for("Accepted client");
        assert!(monitor.output().contains("EventMemberFailed: b"), "{level}");
        monitor.wait_for("member 'b' has failed: ");
    }
}
