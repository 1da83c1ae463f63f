//! A member that is silent leaves service discovery and returns, without a change of its status.

use std::fs::File;
use std::net::UdpSocket;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::harness::dns::{ask, outcome, query};
use crate::harness::host::converge;
use crate::harness::http::get;
use crate::harness::wait::{WAIT_MAX, uninterrupted, until};
use crate::service_discovery::{KillOnDrop, address, configured, other_program, run, wait_file, wait_metric};

/// A cluster of `a`, `b` and `c`. The last two have the tag `role=web`, and only `c` has `dc=east`.
struct Cluster {
    a: Agent,
    _b: Agent,
    /// It advertises a relay that has no TCP port. While it is stopped, it is as silent as a host without power.
    c: Agent,
}

impl Cluster {
    fn start(program_of_c: Program) -> Self {
        // The suspicion outlasts the test, so that the member does not fail.
        let gossip = json!({"suspicion_mult": 100, "probe_interval": "300ms", "probe_timeout": "150ms"});
        let templates = json!([{"from": "names.j2", "to": "out"}]);
        let a = configured("a", &json!({"gossip": gossip, "dns_addr": ":0", "templates": templates}));
        let b = configured("b", &json!({"gossip": gossip, "tags": {"role": "web", "port": "81"}}));

        let mut c = Agent::new(program_of_c, "c", &["-tag=role=web", "-tag=dc=east", "-tag=port=82"]);
        let advertised = relay(c.gossip.clone());
        c.start(&[&format!("-advertise={advertised}")]);

        b.join(&a);
        c.join(&a);
        converge(&[&a, &b, &c]);
        wait_file(&a, "out", "a;b;c;");
        Self { a, _b: b, c }
    }

    fn get(&self, path: &str) -> Value {
        get(&address(&self.a, "HTTP"), path).json()
    }

    /// The number of SRV records of a name.
    fn records(&self, name: &str) -> u8 {
        let server = address(&self.a, "DNS").parse().expect("an address");
        outcome(&ask(server, &query(name, 33, &[]))).1
    }

    fn inventory(&self, flags: &str) -> Value {
        serde_json::from_str(&run(&self.a, "inventory", flags).1).expect("JSON")
    }

    /// Starts a command against `a`. Its output goes to a file in the directory of `a`.
    fn spawn(&self, command: &mut Command, output: &str) -> KillOnDrop {
        let output = File::create(self.a.path(output)).expect("a file");
        command.env("SERF_RPC_ADDR", &self.a.rpc).current_dir(self.a.path(""));
        KillOnDrop(command.stdin(Stdio::piped()).stdout(output).spawn().expect("it starts"))
    }
}

/// Forwards datagrams to an address, until none has come for [`WAIT_MAX`]. Returns its own address.
pub(crate) fn relay(to: String) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket.set_read_timeout(Some(WAIT_MAX)).expect("a timeout can be set");
    let address = socket.local_addr().expect("it is bound").to_string();

    std::thread::spawn(move || {
        let mut datagram = [0; 4096];
        while let Ok(len) = uninterrupted(|| socket.recv(&mut datagram)) {
            let _ = socket.send_to(&datagram[..len], &to);
        }
    });
    address
}

#[test]
fn silent_member_leaves_service_discovery_and_returns() {
    let cluster = Cluster::start(other_program());
    let Cluster { a, c, .. } = &cluster;
    let render = ["render", "names.j2", "-to=rendered"];
    let _render = cluster.spawn(Command::new(Program::Ours.path()).args(render), "render.log");
    wait_file(a, "rendered", "a;b;c;");
    let printed = run(a, "members", "-detailed");

    c.signal("-STOP");
    wait_file(a, "out", "a;b;");
    wait_file(a, "rendered", "a;b;");
    wait_metric(a, "serf_unreachable_members 1");
    wait_metric(a, "serf_member_outages_total 1");
    assert_eq!(run(a, "members", "-detailed"), printed);

    let member = &cluster.get("/v1/members?name=c")["members"][0];
    assert!(member["status"] == "alive" && member["unreachable"] == true, "{member}");
    assert!(member["reporter"] == "a" || member["reporter"] == "b", "{member}");

    // The member leaves a selection of two, and stays in a selection of one.
    until("DNS follows", || (cluster.records("web.role.serf") == 1).then_some(()));
    assert_eq!(["east.dc.serf", "c.node.serf"].map(|name| cluster.records(name)), [1, 1]);

    let targets = |query: &str| cluster.get(&format!("/v1/sd/prometheus?{query}"));
    assert_eq!(targets("where=role=web").as_array().map(Vec::len), Some(1));
    assert_eq!(targets("where=dc=east")[0]["labels"]["__meta_serf_available"], "true");
    let labels = &targets("all=true")[1]["labels"];
    assert_eq!([&labels["__meta_serf_available"], &labels["__meta_serf_unreachable"]], ["false", "true"]);

    let servers = |by: &str, service: &str| {
        let document = cluster.get(&format!("/v1/sd/traefik?by={by}"));
        document["http"]["services"][service]["loadBalancer"]["servers"].as_array().map(Vec::len)
    };
    assert_eq!([servers("role", "web"), servers("dc", "east")], [Some(1), Some(1)]);

    let inventory = cluster.inventory("-list");
    assert_eq!(inventory["tag_role_web"]["hosts"], json!(["b"]));
    assert_eq!(inventory["tag_dc_east"]["hosts"], json!(["c"]));
    assert!(inventory["_meta"]["hostvars"]["c"].is_object());
    assert_eq!(cluster.inventory("-all")["tag_role_web"]["hosts"], json!(["b", "c"]));

    c.signal("-CONT");
    wait_file(a, "out", "a;b;c;");
    wait_file(a, "rendered", "a;b;c;");
    until("DNS follows", || (cluster.records("web.role.serf") == 2).then_some(()));
    wait_metric(a, "serf_member_failures_total 0");
}

#[test]
fn doctor_names_a_flapping_member_while_it_answers() {
    let Cluster { a, c, .. } = &Cluster::start(Program::Ours);
    for _ in 0..3 {
        c.signal("-STOP");
        wait_file(a, "out", "a;b;");
        c.signal("-CONT");
        wait_file(a, "out", "a;b;c;");
    }

    let (_, report) = run(a, "doctor", "c");
    assert!(report.contains("flapping: c (") && report.contains("outages in the last 5 minutes"), "{report}");
}

// Other systems have a `script` with other flags.
#[cfg(target_os = "linux")]
#[test]
fn watch_on_a_terminal_follows_reachability() {
    let cluster = Cluster::start(Program::Ours);
    let Cluster { a, c, .. } = &cluster;
    let watch = format!("exec '{}' members -watch", Program::Ours.path());
    let mut script = Command::new("script");
    script.args(["-qfc", &watch, "/dev/null"]).env("TERM", "dumb");
    let _watch = cluster.spawn(&mut script, "screen");
    let shows = |text: &str| until(text, || a.read("screen").contains(text).then_some(()));
    shows("3 members: 3 alive. Watching since");

    c.signal("-STOP");
    shows("3 members: 2 alive, 1 unreachable.");
    shows(", reported by ");

    c.signal("-CONT");
    shows("3 members: 3 alive. Last change");
}
