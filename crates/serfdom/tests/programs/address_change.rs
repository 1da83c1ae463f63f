//! The host of an embedded node gets a new address. The test runs itself again in a network namespace.

use std::env;
use std::process::Command;

use serfdom::{Config, Serf, Status};
use serfdom_testing::skip;

use crate::wait::{until, within};

/// It is set in the namespace, where the test may change addresses.
const INSIDE: &str = "SERFDOM_TEST_IN_NAMESPACE";

fn in_namespace() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--map-root-user"]);
    command
}

fn ip(arguments: &str) {
    assert!(Command::new("ip").args(arguments.split(' ')).status().unwrap().success(), "ip {arguments}");
}

async fn start(name: &str, bind: &str) -> Serf {
    Serf::start(Config { bind: bind.parse().unwrap(), ..Config::local(name) }).await.unwrap().0
}

#[tokio::test]
async fn node_announces_the_new_address_of_its_host() {
    if env::var_os(INSIDE).is_none() {
        let tried = in_namespace().args(["ip", "link", "add", "type", "veth"]).output();
        if !tried.is_ok_and(|output| output.status.success()) {
            return skip("network namespaces are not permitted here");
        }

        let mut again = in_namespace();
        again.arg(env::current_exe().unwrap()).arg("node_announces_the_new_address_of_its_host");
        let output = again.env(INSIDE, "1").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains("ok. 1 passed"), "{text}{}", String::from_utf8_lossy(&output.stderr));
    }

    ip("link set lo up");
    ip("link add eth0 up type veth peer name eth1");
    ip("link set eth1 up");
    ip("address add 10.77.0.1/32 dev eth0");
    let node = start("node", "0.0.0.0:0").await;

    ip("address add 10.77.1.1/32 dev eth1");
    let peer = start("peer", "10.77.1.1:0").await;
    within(node.join([peer.local_addr().to_string()])).await.unwrap();

    for (old, new) in [("10.77.0.1", "10.77.0.2"), ("10.77.0.2", "10.77.0.3")] {
        let is_at = |ip: &str| {
            let address = format!("{ip}:{}", node.local_addr().port());
            let member = peer.member("node").filter(|member| member.status == Status::Alive);
            node.advertise_addr().to_string() == address
                && member.is_some_and(|it| it.addr.to_string() == address)
        };
        until(|| is_at(old)).await;

        ip(&format!("address delete {old}/32 dev eth0"));
        ip(&format!("address add {new}/32 dev eth0"));
        until(|| is_at(new)).await;
    }
}
