//! Start of the agent: the RPC socket, the banner, JSON logs, service manager notifications and errors.

use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use serde_json::{Value, json};

use crate::agents::{Agent, Program, cli};
use crate::harness::wait::{WAIT_MAX, uninterrupted, until};

/// Standard output, which must be a single line.
fn line(out: &std::process::Output) -> String {
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    assert_eq!(text.lines().count(), 1, "{text}");
    text.trim_end().to_owned()
}

#[test]
fn unix_socket_serves_all_commands_and_is_removed_at_exit() {
    let mut agent = Agent::new(Program::Ours, "local", &["-tag=a=b"]).at_socket();
    agent.start(&[]);
    let (rpc, path) = (agent.rpc.clone(), agent.socket());
    assert!(agent.log().contains(&format!("                       RPC addr: '{rpc}'\n")));
    let there = path.metadata().expect("a socket");
    assert!(there.file_type().is_socket() && there.permissions().mode() & 0o777 == 0o600);
    let monitor = agent.monitor();
    monitor.wait_for("agent: Serf agent starting");
    for (command, args, want) in [
        ("members", &["-format=text"][..], "a=b"),
        ("event", &["deploy"], "Event 'deploy' dispatched!"),
        ("query", &["-timeout=200ms", "load"], "Total Acks: 1"),
        ("tags", &["-set=c=d"], "Successfully updated agent tags"),
    ] {
        let out = agent.cli(command, args);
        assert!(out.status.success() && String::from_utf8_lossy(&out.stdout).contains(want), "{out:?}");
    }
    monitor.wait_for("\"deploy\"");
    // Clients of a Unix socket are logged with their user ID.
    agent.wait_log(&format!("Accepted client: unix:uid={}", owner(&path)));
    let from_environment = Command::new(Program::Ours.path())
        .arg("leave")
        .env("SERF_RPC_ADDR", &rpc)
        .output()
        .expect("the program starts");
    assert_eq!(String::from_utf8_lossy(&from_environment.stdout), "Graceful leave complete\n");
    assert_eq!(agent.exit_code(), Some(0));
    assert!(!path.exists());
}

/// The ID of the user that owns the file.
fn owner(path: &std::path::Path) -> u32 {
    std::os::unix::fs::MetadataExt::uid(&path.metadata().expect("a file"))
}

#[test]
fn stale_socket_is_replaced_and_live_socket_is_not() {
    let mut dead = Agent::new(Program::Ours, "dead", &[]).at_socket();
    dead.start(&[]);
    let path = dead.socket();
    dead.kill();
    assert!(path.exists());
    let rpc = format!("unix:{}", path.display());
    let prefix = format!("Error connecting to Serf agent: dial unix {}: connect: ", path.display());
    assert_eq!(
        line(&dead.cli("info", &[])),
        format!("{prefix}connection refused (the agent that created the socket has exited; start it again)")
    );
    let mut living = Agent::new(Program::Ours, "living", &[]);
    living.rpc.clone_from(&rpc);
    living.start(&[]);
    let mut late = Agent::new(Program::Ours, "late", &[]);
    late.rpc.clone_from(&rpc);
    late.spawn(&[]);
    assert_eq!(late.exit_code(), Some(1));
    let expected = format!(
        "==> Error starting RPC listener: listen unix {}: bind: address already in use\n    \
         (another agent listens there: stop it, or set another path with -rpc-addr or 'rpc_addr')\n",
        path.display()
    );
    assert!(late.log().ends_with(&expected), "{}", late.log());
    assert!(living.cli("info", &[]).status.success());
    living.signal("-TERM");
    assert_eq!(living.exit_code(), Some(1));
    let out = cli(Program::Ours, "info", &rpc, &[]);
    assert_eq!(
        line(&out),
        format!("{prefix}no such file or directory (is an agent running with -rpc-addr={rpc}?)")
    );
    assert_eq!(out.status.code(), Some(1));
}

/// A script may wait until the agent responds to RPC, then read its banner.
#[test]
fn banner_is_printed_before_rpc_opens() {
    for _ in 0..10 {
        let mut agent = Agent::started(Program::Ours, "prompt", &[]);
        let log = agent.log();
        assert!(log.contains("    Message Compression Enabled: true\n"), "{log}");
        agent.kill();
    }
}

/// The output of an agent. Each line must be a JSON object.
fn objects(agent: &Agent) -> Vec<Value> {
    let objects = agent.log().lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>();
    let objects = objects.unwrap_or_else(|error| panic!("{error} in {}", agent.log()));
    for object in &objects {
        assert!(object["time"].as_str().is_some_and(|time| time.ends_with('Z')), "{object}");
        assert!(["level", "target", "message"].iter().all(|name| object[name].is_string()), "{object}");
    }
    objects
}

/// The level, target and message of a log object.
fn log_fields(object: &Value) -> (&str, &str, &str) {
    let text = |name: &str| object[name].as_str().unwrap_or_default();
    (text("level"), text("target"), text("message"))
}

#[test]
fn all_output_is_json_if_configured() {
    let other = Agent::started(Program::Ours, "other", &[]);
    let join = format!("-join={}", other.gossip);
    let mut agent = Agent::new(Program::Ours, "collected", &["-config-file=a.json", &join, "-role=x", "end"]);
    agent.write("a.json", r#"{"log_format": "json", "event_handlers": ["query:odd=printf 'a\\n\"b\"'"]}"#);
    agent.start(&[]);
    let monitor = agent.monitor();
    monitor.wait_for(" [INFO] agent: Serf agent starting\n");
    assert!(agent.cli("query", &["-timeout=200ms", "odd"]).status.success());
    agent.wait_log("script output");
    agent.write("a.json", "{");
    agent.signal("-HUP");
    agent.wait_log("Failed to reload configs");
    agent.signal("-INT");
    assert_eq!(agent.exit_code(), Some(0));
    let objects = objects(&agent);
    let position = |what: (&str, &str, &str)| {
        let found = objects.iter().position(|object| log_fields(object) == what);
        found.unwrap_or_else(|| panic!("{what:?} is missing in {}", agent.log()))
    };
    let order = [
        ("warn", "console", "Warning: ignoring 'end' and everything after it"),
        ("warn", "console", "Deprecation warning: 'Role' has been replaced with 'Tags'"),
        ("info", "console", "Starting Serf agent..."),
        ("info", "agent", "Serf agent starting"),
        ("info", "console", "Serf agent running!"),
        ("info", "console", "Joining cluster...(replay: false)"),
        ("info", "console", "Join completed. Synced with 1 initial agents"),
        ("debug", "agent", "Event 'query' script output: a\n\"b\""),
        ("info", "console", "Caught signal: hangup"),
        ("error", "console", "Error decoding 'a.json': EOF while parsing an object\n    (a.json:1:1)"),
        ("error", "console", "Failed to reload configs"),
        ("info", "console", "Gracefully shutting down agent..."),
        ("info", "agent", "shutdown complete"),
    ]
    .map(position);
    assert!(order.is_sorted(), "{}", agent.log());
    let banner = &objects[order[4]];
    assert_eq!(
        (&banner["node_name"], &banner["bind_addr"]),
        (&"collected".into(), &agent.gossip.clone().into())
    );
    assert_eq!((&banner["advertise_addr"], &banner["encrypted"]), (&Value::Null, &false.into()));
}

#[test]
fn start_errors_use_the_configured_log_format() {
    for (flags, file, message) in [
        (&["-log-format=JSON", "-profile=odd"][..], "{}", "Unknown profile: odd"),
        (&["-config-file=none.json"], r#"{"log_format": "json"}"#, "Error reading 'none.json': "),
        (&["-log-format=json", "-config-file=a.json"], r#"{"rpc_addr": 1}"#, "Error decoding 'a.json': "),
        (
            &["-log-format=json", "-rpc-addr=unix:"],
            "{}",
            "Error starting RPC listener: listen unix: missing path",
        ),
    ] {
        let mut agent = Agent::new(Program::Ours, "failing", &["-config-file=a.json"]);
        agent.write("a.json", file);
        agent.spawn(flags);
        assert_eq!(agent.exit_code(), Some(1));
        let objects = objects(&agent);
        let (level, target, text) = log_fields(objects.last().expect("a line"));
        assert_eq!((level, target), ("error", "console"));
        assert!(text.starts_with(message), "{text}");
    }
    let mut agent = Agent::new(Program::Ours, "failing", &["-log-format=xml"]);
    agent.spawn(&[]);
    assert_eq!(agent.exit_code(), Some(1));
    assert_eq!(agent.log(), "==> Invalid log format: xml. Valid log formats are: [text json]\n");
}

/// The socket on which a service manager receives notifications (`sd_notify`).
struct Manager(UnixDatagram);

impl Manager {
    /// Sets `NOTIFY_SOCKET` for an agent that has not started yet.
    fn of(agent: &mut Agent) -> Self {
        let path = agent.socket().with_file_name("notify.sock");
        let socket = UnixDatagram::bind(&path).expect("a free path");
        socket.set_read_timeout(Some(WAIT_MAX)).expect("it can be set");
        agent.environment.push(("NOTIFY_SOCKET", path.display().to_string()));
        Self(socket)
    }

    fn next(&self) -> String {
        let mut buffer = [0; 1000];
        let len = uninterrupted(|| self.0.recv(&mut buffer)).expect("a notification");
        String::from_utf8_lossy(&buffer[..len]).trim_end().to_owned()
    }

    fn discard_queued(&self) {
        self.0.set_nonblocking(true).expect("it can be set");
        while self.0.recv(&mut [0]).is_ok() {}
        self.0.set_nonblocking(false).expect("it can be set");
    }

    /// Receives messages up to and including one that begins with `start`.
    fn up_to(&self, start: &str) -> Vec<String> {
        let mut notifications = vec![self.next()];
        while !notifications.last().is_some_and(|last| last.starts_with(start)) {
            notifications.push(self.next());
        }
        notifications
    }
}

#[test]
fn service_manager_is_notified_of_state_changes() {
    let other = Agent::started(Program::Ours, "other", &[]);
    let join = format!("-join={}", other.gossip);
    let handler = "-event-handler=user:who=echo ${NOTIFY_SOCKET:-absent} >who";
    let mut agent = Agent::new(Program::Ours, "managed", &[&join, handler]);
    let manager = Manager::of(&mut agent);
    agent.start(&[]);
    assert_eq!(manager.next(), "READY=1\nSTATUS=Members: 2 alive, 0 failed, 0 left");
    assert!(agent.cli("event", &["who"]).status.success());
    // Event handlers do not inherit `NOTIFY_SOCKET`.
    until("the handler runs", || (agent.read("who") == "absent\n").then_some(()));
    agent.signal("-HUP");
    let reload = manager.up_to("READY=1");
    let reloading: Vec<_> =
        reload.iter().filter(|it| it.starts_with("RELOADING=1\nMONOTONIC_USEC=")).collect();
    assert_eq!(reloading.len(), 1, "{reload:?}");
    assert!(other.cli("leave", &[]).status.success());
    manager.up_to("STATUS=Members: 1 alive, 0 failed, 1 left");
    agent.signal("-INT");
    manager.up_to("STOPPING=1");
    assert_eq!(agent.exit_code(), Some(0));
}

#[test]
fn agent_is_not_ready_until_it_has_joined() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let join = format!("-join={}", silent.local_addr().expect("it is bound"));
    let mut agent = Agent::new(Program::Ours, "waiting", &[&join, "-profile=wan"]);
    let manager = Manager::of(&mut agent);
    agent.start(&[]);
    agent.signal("-HUP");
    agent.wait_log("Reloading configuration...");
    agent.signal("-TERM");
    assert_eq!(agent.exit_code(), Some(1));
    assert_eq!(manager.next(), "STOPPING=1");
}

#[test]
fn start_waits_for_the_cluster_with_a_status_but_not_for_good() {
    let seed = crate::harness::host::free_address();
    let mut agent = Agent::new(Program::Ours, "first", &[&format!("-retry-join={seed}")]);
    let manager = Manager::of(&mut agent);
    agent.start(&[]);

    let status = manager.next();
    assert!(status.starts_with("STATUS=Waiting: the agent has not reached its cluster"), "{status}");
    let ready = manager.next();
    assert!(ready.starts_with("READY=1\n") && ready.contains("; not ready: "), "{ready}");

    let other = Agent::started(Program::Ours, "other", &[]);
    other.join(&agent);
    while manager.next() != "STATUS=Members: 2 alive, 0 failed, 0 left" {}
}

#[test]
fn watchdog_is_notified_repeatedly() {
    let mut agent = Agent::new(Program::Ours, "watched", &[]);
    let manager = Manager::of(&mut agent);
    agent.environment.push(("WATCHDOG_USEC", "200000".into()));
    agent.start(&[]);
    manager.up_to("READY=1\n");
    (0..3).for_each(|_| drop(manager.up_to("WATCHDOG=1")));
}

/// With `Type=simple`, the watchdog runs from the start of the process. After `serf restart`, it has never stopped.
#[test]
fn watchdog_is_notified_while_a_seed_is_silent() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let with_seed = json!({"start_join": [silent.local_addr().expect("it is bound")]}).to_string();

    for is_restart in [false, true] {
        let mut agent = Agent::new(Program::Ours, "watched", &["-config-file=config.json", "-profile=wan"]);
        let manager = Manager::of(&mut agent);
        agent.environment.push(("WATCHDOG_USEC", "1000000".into()));
        agent.write("config.json", if is_restart { "{}" } else { &with_seed });
        agent.start(&[]);
        if is_restart {
            manager.up_to("READY=1\n");
            agent.write("config.json", &with_seed);
            agent.cli("restart", &["-timeout=1s"]);
        }

        manager.up_to("EXTEND_TIMEOUT_USEC=");
        assert_eq!([manager.next(), manager.next()], ["WATCHDOG=1"; 2], "restart: {is_restart}");
    }
}

#[test]
fn watchdog_is_notified_while_a_stop_waits_for_a_handler() {
    let handler = "-event-handler=user=touch started; while [ -e started ]; do sleep 0.1; done";
    let mut agent = Agent::new(Program::Ours, "watched", &[handler]);
    let manager = Manager::of(&mut agent);
    agent.environment.push(("WATCHDOG_USEC", "1000000".into()));
    agent.start(&[]);
    assert!(agent.cli("event", &["-coalesce=false", "job"]).status.success());
    until("the handler runs", || agent.path("started").exists().then_some(()));

    agent.signal("-INT");
    agent.wait_log("waiting for 1 running event handlers");
    manager.discard_queued();
    (0..2).for_each(|_| drop(manager.up_to("WATCHDOG=1")));

    std::fs::remove_file(agent.path("started")).expect("it exists");
    assert_eq!(agent.exit_code(), Some(0));
}

#[test]
fn service_manager_gets_the_sockets_only_if_the_next_agent_would_start() {
    for (config, is_kept) in [
        ("{}", true),
        ("{", false),
        (r#"{"encrypt_key_file": "absent"}"#, false),
        (r#"{"data_dir": "config.json"}"#, false),
    ] {
        let mut agent = Agent::new(Program::Ours, "paused", &["-config-file=config.json"]);
        // An unread message holds its descriptors, as the store of systemd does.
        let manager = Manager::of(&mut agent);
        agent.write("config.json", "{}");
        agent.start(&[]);
        manager.up_to("READY=1\n");

        agent.write("config.json", config);
        agent.signal("-ALRM");
        assert_eq!(agent.exit_code(), Some(0), "{config}");

        for address in [&agent.rpc, &agent.gossip] {
            assert_eq!(TcpStream::connect(address).is_ok(), is_kept, "{config}");
        }
        manager.up_to("FDSTORE=1\n");
    }
}

#[test]
fn hung_service_manager_holds_one_notification_at_a_time() {
    let mut agent = Agent::new(Program::Ours, "unheard", &[]);
    let _manager = Manager::of(&mut agent);
    agent.environment.push(("WATCHDOG_USEC", "2000".into()));
    agent.start(&[]);
    let files_after = |failures: usize| {
        until("failed notifications", || {
            (agent.log().matches("failed to send WATCHDOG=1").count() >= failures).then_some(())
        });
        agent.open_files()
    };
    // Each call that blocks has a socket.
    assert_eq!(files_after(1), files_after(4));
}

/// Starts an agent, which must exit with 1. Returns its last message.
fn failure(agent: &mut Agent, flags: &[&str]) -> String {
    agent.spawn(flags);
    assert_eq!(agent.exit_code(), Some(1), "{flags:?}");
    let log = agent.log();
    let at = log.rfind("==> ").expect("a message");
    log[at + 4..].trim_end().to_owned()
}

/// The first line of each error is the same as in HashiCorp's agent. The second line is a remedy.
#[test]
fn failed_start_reports_cause_and_remedy() {
    const SETUP: &str = "Failed to setup the Serf agent: ";
    const START: &str = "Failed to start the Serf agent: Error creating Serf: ";
    let mut agent = Agent::new(Program::Ours, "failing", &[]);
    agent.write("none.json", "[]");
    agent.write("three.json", "3");
    agent.write("short.json", r#"["YWJj"]"#);
    agent.write("key.json", r#"["MDEyMzQ1Njc4OWFiY2RlZg=="]"#);
    agent.write("facility.json", r#"{"enable_syslog": true, "syslog_facility": "moon"}"#);
    let long = format!("-tag=a={}", "x".repeat(600));
    let keyring = |file| {
        format!("(-keyring-file: {file} must be a readable file with a JSON list of keys from `serf keygen`")
    };
    for (flags, reason, what) in [
        (
            &["-iface=nope0"][..],
            "Invalid network interface: route ip+net: no such network interface",
            "(-iface: this machine has ",
        ),
        (
            &["-bind=[::"],
            "Invalid bind address: address [::: missing ']' in address",
            "(-bind: write HOST, HOST:PORT, IPV6 or [IPV6]:PORT)",
        ),
        (
            &["-advertise=1.2.3.4:x"],
            "Invalid advertise address: lookup tcp/x: unknown port",
            "(-advertise: write HOST, HOST:PORT, IPV6 or [IPV6]:PORT)",
        ),
        (
            &["-profile=moon"],
            "Unknown profile: moon",
            "(-profile: valid profiles are lan, wan, local and fast)",
        ),
        (
            &["-mdns-iface=lo"],
            "mDNS interface specified without enabling mDNS discovery",
            "(-mdns-iface: name the cluster with -discover or 'discover')",
        ),
        (
            &[&long],
            &format!("{START}Encoded length of tags exceeds limit of 512 bytes"),
            "(-tag: every member stores all tags: shorten or remove some)",
        ),
        (
            &["-keyring-file=missing.json"],
            &format!("{SETUP}stat missing.json: no such file or directory"),
            &keyring("missing.json"),
        ),
        (
            &["-keyring-file=none.json"],
            &format!("{SETUP}Keyring file contains no keys"),
            &keyring("none.json"),
        ),
        (
            &["-keyring-file=three.json"],
            &format!(
                "{SETUP}Failed to decode keyring file: invalid type: integer `3`, expected a sequence at line 1 column 1"
            ),
            &keyring("three.json"),
        ),
        (
            &["-keyring-file=short.json"],
            &format!("{SETUP}Failed to restore keyring: key size must be 16, 24 or 32 bytes"),
            &keyring("short.json"),
        ),
        (
            &["-keyring-file=key.json", "-encrypt=MDEyMzQ1Njc4OWFiY2RlZg=="],
            &format!("{SETUP}Encryption key not allowed while using a keyring"),
            "(-keyring-file: the file stores the keys: remove the encryption key, or do not set a keyring file)",
        ),
        (
            &["-tags-file=three.json"],
            &format!(
                "{SETUP}Failed to decode tags file: invalid type: integer `3`, expected a map at line 1 column 1"
            ),
            "(-tags-file: three.json must be a readable file with an object of strings, such as {\"role\": \"web\"})",
        ),
        (
            &["-tags-file=three.json", "-tag=a=b"],
            &format!("{SETUP}Tags config not allowed while using tag files"),
            "(-tags-file: the file stores the tags: remove all other tags, or do not set a tags file)",
        ),
        (
            &["-config-file=facility.json"],
            "Syslog setup failed: invalid syslog facility: MOON",
            "(facility.json:1:44: 'syslog_facility': name one of KERN, USER, ",
        ),
        (
            &["-snapshot=no/snapshot"],
            &format!(
                "{START}Failed to setup snapshot: failed to open snapshot: open no/snapshot: no such file or directory"
            ),
            "(-snapshot: create its directory, or set another file)",
        ),
        (
            &["-rpc-addr=nowhere"],
            "Error starting RPC listener: listen tcp: address nowhere: missing port in address",
            "(-rpc-addr: write HOST:PORT, or unix:PATH with an existing directory)",
        ),
        (
            &["-rpc-addr=192.0.2.1:1"],
            "Error starting RPC listener: listen tcp 192.0.2.1:1: bind: cannot assign requested address",
            "(no interface of this machine has that address: set another with -rpc-addr or 'rpc_addr')",
        ),
        (
            &["-rpc-addr=unix:no/rpc.sock"],
            "Error starting RPC listener: listen unix no/rpc.sock: bind: no such file or directory",
            "(-rpc-addr: write HOST:PORT, or unix:PATH with an existing directory)",
        ),
    ] {
        let error = failure(&mut agent, flags);
        let (line, remedy) = error.split_once("\n    ").unwrap_or_else(|| panic!("{error}: no remedy"));
        assert_eq!(line, reason);
        assert!(remedy.starts_with(what) && remedy.ends_with(')') && remedy.lines().count() == 1, "{remedy}");
    }
}

#[test]
fn mistyped_ipv4_address_is_reported_for_every_option() {
    // The system's resolver reads the last number as octal: 127.0.0.8.
    const ERROR: &str =
        r#"invalid address "127.0.0.010": the numbers of an IPv4 address have no leading zeros"#;
    const FLAGS: [&str; 6] = ["-bind", "-advertise", "-rpc-addr", "-http-addr", "-join", "-retry-join"];
    let mut agent = Agent::new(Program::Ours, "mistyped", &[]);
    for flag in &FLAGS[..5] {
        agent.spawn(&[&format!("{flag}=127.0.0.010:7946")]);
        assert_eq!(agent.exit_code(), Some(1), "{flag}");
        assert!(agent.log().contains(ERROR), "{flag}: {}", agent.log());
    }
    agent.write(
        "collectors.json",
        r#"{"statsd_addr": "127.0.0.010:8125", "statsite_addr": "127.0.0.010:8125"}"#,
    );
    agent.start(&["-retry-join=127.0.0.010", "-config-file=collectors.json"]);
    agent.wait_log(&format!("Join failed: 1 error occurred: failed to resolve 127.0.0.010: {ERROR}"));
    for collector in ["statsd", "statsite"] {
        agent.wait_log(&format!("failed to send metrics to {collector} at '127.0.0.010:8125': {ERROR}"));
    }
    for out in [
        agent.cli("join", &["127.0.0.010"]),
        agent.cli("join", &["node/127.0.0.010:7946"]),
        cli(Program::Ours, "members", "127.0.0.010:7373", &[]),
    ] {
        assert_eq!(out.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&out.stdout).contains(ERROR), "{out:?}");
    }
    agent.kill();
    let flags = FLAGS.map(|flag| format!("{flag}=127.0.0.010:80"));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    agent.spawn(&[&["-check-config", "-config-file=collectors.json"], &flags[..]].concat());
    assert_eq!(agent.exit_code(), Some(1));
    let log = agent.log();
    for flag in ["bind", "advertise", "rpc-addr", "http-addr"] {
        let line = log.lines().find(|line| line.starts_with(&format!("-{flag}: ")));
        assert!(line.is_some_and(|line| line.contains(ERROR)), "{flag}: {log}");
    }
    // These are only warnings: the agent can run without these addresses.
    for place in ["-join: ", "-retry-join: ", "collectors.json:1:17: ", "collectors.json:1:54: "] {
        let line = log.lines().find(|line| line.starts_with(&format!("{place}warning: ")));
        assert!(line.is_some_and(|line| line.contains(ERROR)), "{place}: {log}");
    }
}

#[test]
fn join_to_an_rpc_port_is_explained_on_both_sides() {
    // `serf join` gives its hint only for 7373, the default RPC port.
    let rpc = format!("127.{}.{}.3:7373", 64 + std::process::id() % 128, std::process::id() / 128 % 250 + 1);
    let mut agent = Agent::new(Program::Ours, "called", &[]);
    agent.rpc = rpc.clone();
    agent.start(&[]);
    let out = agent.cli("join", &[&rpc]);
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    assert!(text.contains("EOF (7373 is the RPC port; "), "{text}");
    agent.wait_log("(a member may be joining at this RPC port; ");
}

#[test]
fn gossip_port_conflict_is_reported_first() {
    let mut agent = Agent::new(Program::Ours, "failing", &[]);
    let (gossip, rpc) = (agent.gossip.clone(), agent.rpc.clone());
    let rpc_taken = TcpListener::bind(&rpc).expect("a free port");
    let message = format!(
        "Error starting RPC listener: listen tcp {rpc}: bind: address already in use\n    (another program"
    );
    assert!(failure(&mut agent, &[]).starts_with(&message));
    // HashiCorp's agent has already joined the cluster by then, and loses the first log lines.
    let log = agent.log();
    assert!(log.contains("agent: Serf agent starting\n") && !log.contains("EventMemberJoin"), "{log}");
    let words = "Failed to start the Serf agent: Error creating Serf: Failed to create memberlist: ";
    let taken = UdpSocket::bind(&gossip).expect("a free port");
    let error = failure(&mut agent, &[]);
    assert!(error.starts_with(words), "{error}");
    assert!(
        error.contains(&format!("listen udp {gossip}: bind: address already in use\n    (another program")),
        "{error}"
    );
    drop((taken, rpc_taken));
    agent.start(&[]);
}
