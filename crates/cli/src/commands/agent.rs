//! `serf agent`: runs an agent.

use serfdom_agent::config::{HostNames, Sources, load};

use super::*;

/// The configuration of an agent.
pub(super) const CONFIG_FLAGS: [Flag; 2] = [
    Flag::list("config-file", "PATH")
        .help("Read this configuration file in JSON, or a directory of such files."),
    Flag::list("config-dir", "PATH").help(
        "Read all files in this directory that end in .json, in the order of their names, or a single file.",
    ),
];

/// Optional, because HashiCorp's agent ignores variables such as `SERF_RPC_ADDR` that are set for commands.
pub(super) const CONFIG_ENV: Flag = Flag::switch("config-env")
    .env("SERF_CONFIG_ENV")
    .help("Read settings from environment variables, such as SERF_NODE_NAME for 'node_name'.");

pub(crate) const COMMAND: Command = Command {
    name: "agent",
    synopsis: "Runs a Serf agent",
    about: "Run an agent, which makes this machine a member of a cluster. The agent runs until it receives `serf \
        leave` or a signal.\n\
        SIGINT makes the agent leave the cluster and exit. SIGTERM makes it exit without a leave, so the other members \
        report it as failed. SIGHUP makes it reload its configuration.\n\
        Settings come from configuration files, in the given order, then from the environment if -config-env is set, \
        then from flags. Later sources override earlier ones.\n\
        An event handler is a shell command that runs for events: COMMAND for all events, TYPE=COMMAND for one type, \
        TYPE,TYPE=COMMAND for several. Types are member-join, member-leave, member-failed, member-update, member-reap, \
        user, user:NAME, query, query:NAME and *. The type kv:PREFIX stands for changes of shared values, which * does \
        not include.",
    #[rustfmt::skip]
    flags: &[
        Flag::text("bind", "ADDRESS").sets("bind")
            .help("Listen for other members on this address: HOST, HOST:PORT, IPV6 or [IPV6]:PORT."),
        Flag::text("iface", "NAME").sets("interface")
            .help("Bind to the address of this network interface. With -bind, the interface must have that address. \
                Also used for -discover."),
        Flag::text("advertise", "ADDRESS").sets("advertise")
            .help("Announce this address to other members. Default: the bound address."),
        CONFIG_FLAGS[0],
        CONFIG_FLAGS[1],
        CONFIG_ENV,
        Flag::switch("check-config")
            .help("Validate the configuration and exit. Prints every error with its file and line, or all settings if \
                there is none. Exits with 1 if the configuration is invalid. Needs no network and changes nothing."),
        Flag::text("discover", "CLUSTER").sets("discover")
            .help("Find members of the cluster with this name by multicast DNS, and join them."),
        Flag::text("mdns-iface", "NAME").sets("mdns.interface")
            .help("Use this network interface for -discover. Default: the interface of -iface."),
        Flag::switch("mdns-disable-ipv4").sets("mdns.disable_ipv4").help("Do not use IPv4 for -discover."),
        Flag::switch("mdns-disable-ipv6").sets("mdns.disable_ipv6").help("Do not use IPv6 for -discover."),
        Flag::text("encrypt", "KEY").sets("encrypt_key")
            .help("Encrypt traffic between members with this key, which `serf keygen` prints. Other users of this \
                machine can read it in the process list; use -encrypt-file to prevent that."),
        Flag::text("encrypt-file", "PATH")
            .help("Read the key for -encrypt from this file, which must contain nothing else."),
        Flag::text("keyring-file", "PATH").sets("keyring_file")
            .help("Read encryption keys from this file, and write changes to it. -encrypt is then allowed only with \
                'keyring_create'."),
        Flag::list("event-handler", "HANDLER").sets("event_handlers").help("Run this event handler; see above."),
        Flag::list("join", "ADDRESS").sets("start_join")
            .help("Join this member at startup. The agent exits if no given address answers."),
        Flag::switch("replay").sets("replay_on_join").help("Also deliver user events that were sent before the join."),
        Flag::list("retry-join", "ADDRESS").sets("retry_join")
            .help("Join this member in the background, and again after all other members have failed. \
                dnssrv+NAME joins the targets of SRV records, and exec=COMMAND the addresses that a command prints."),
        Flag::text("retry-interval", "DURATION").sets("retry_interval")
            .help("Wait this long between attempts of -retry-join, at least 1s."),
        Flag::integer("retry-max").sets("retry_max_attempts")
            .help("Exit if no address of -retry-join has answered after this many retries. Default: no limit."),
        Flag::switch("rejoin").sets("rejoin_after_leave")
            .help("Rejoin the cluster at startup, even after `serf leave`. Needs -data-dir or -snapshot."),
        Flag::text("log-level", "LEVEL").sets("log_level")
            .help("Print log lines of this level and above: trace, debug, info, warn or err."),
        Flag::text("log-format", "FORMAT").sets("log_format")
            .help("Print all output as text, or as json with one object per line."),
        Flag::text("node", "NAME").sets("node_name")
            .help("Use this name for the node. It must be unique in the cluster. Default: the host name."),
        Flag::text("profile", "PROFILE").sets("profile")
            .help("Use the timings for this network: lan, wan, local (one machine), or fast (one rack; detects \
                failures within a second; must be set on all nodes)."),
        Flag::integer("protocol").or("-1").sets("protocol")
            .help("Use this version of the Serf protocol, 2 to 5. Default: 5."),
        Flag::text("rpc-addr", "ADDRESS").sets("rpc_addr")
            .help("Listen for commands on this address: HOST:PORT, or unix:PATH for a socket that only the agent's own \
                user can use."),
        Flag::text("http-addr", "HOST:PORT").sets("http_addr")
            .help("Serve the HTTP API and Prometheus metrics on this address. HOST defaults to 127.0.0.1, PORT to \
                7374. Default: off."),
        Flag::text("dns-addr", "HOST:PORT").sets("dns_addr")
            .help("Answer DNS queries for names such as web.service.serf on this address. HOST defaults to 127.0.0.1, \
                PORT to 8600. Default: off."),
        Flag::text("consul-addr", "HOST:PORT").sets("consul_addr")
            .help("Serve Consul's API on this address, and Consul's names on the DNS server. HOST defaults to \
                127.0.0.1, PORT to 8500, so ':' is Consul's usual address. Default: off."),
        Flag::text("consul-config-dir", "PATH").sets("consul_config_dir")
            .help("Read services from Consul's JSON files in this directory."),
        Flag::text("consul-datacenter", "NAME").sets("consul_datacenter")
            .help("Use this name for the datacenter in Consul's API and DNS names."),
        Flag::text("data-dir", "PATH").sets("data_dir")
            .help("Keep the snapshot, drains, registered services and shared values in this directory, so that they \
                survive a restart. The agent creates it if it is missing."),
        Flag::text("snapshot", "PATH").sets("snapshot_path")
            .help("Save members and event times to this file. After a restart, the agent rejoins its cluster and \
                delivers no event twice. Default: a file in -data-dir."),
        Flag::list("tag", "KEY=VALUE").help("Set a tag of this node."),
        Flag::text("tags-file", "PATH").sets("tags_file")
            .help("Read tags from this file, and write changes to it. Cannot be combined with other tags."),
        Flag::text("role", "ROLE").sets("role").help("Set the role tag. Deprecated: use -tag role=ROLE."),
        Flag::switch("syslog").sets("enable_syslog").help("Also send the log to syslog."),
        Flag::switch("disable-compression").help("Do not compress messages to other members."),
        Flag::text("broadcast-timeout", "DURATION").sets("broadcast_timeout")
            .help("Wait at most this long until a leave or a change of tags has reached other members, at least 1s."),
    ],
    connects: false,
    prefix: "==> ",
    failure: "The agent could not start, or exited without leaving the cluster.",
    examples: &[
        ("serf agent -node=web-1 -tag role=web -join=10.0.0.7", "Run a node with a tag and join a cluster."),
        ("serf agent -config-dir=/etc/serf", "Run as a service."),
        ("serf agent -check-config -config-dir=/etc/serf", "Validate a new configuration before a restart."),
    ],
    run,
    ..Command::PLAIN
};

fn run(flags: &Flags, out: &mut Output) -> Result {
    let sources = sources(flags)?;
    if flags.is_on("check-config") {
        let loaded = load(&sources, HostNames::Skip);
        out.line(trimmed(&out.escape_block(loaded.to_string().as_bytes())));
        return exit_code(loaded.error().is_none());
    }
    match serfdom_agent::run(&sources) {
        0 => Ok(()),
        code => Err(Failure::Exit(code)),
    }
}

fn sources(flags: &Flags) -> Result<Sources> {
    let given = |name| flags.given_text(name).filter(|text| !text.is_empty());
    let tags = parse_tags(flags.list(&["tag"]))?;
    for text in ["retry-interval", "broadcast-timeout"].into_iter().filter_map(given) {
        text.parse::<GoDuration>().map_err(failed("Error"))?;
    }
    let mut sources = config_sources(flags);
    if !flags.is_on("config-env") {
        sources.environment = std::env::vars_os().collect();
        sources.flags.push(Sources::IGNORE_ENVIRONMENT);
    }
    sources.flags.extend(COMMAND.flags().filter_map(|it| Some((it.name, it.key?, flags.given(it.name)?))));
    if !tags.is_empty() {
        sources.flags.push(("tag", "tags", json!(tags)));
    }
    if let Some(Value::Bool(disabled)) = flags.given("disable-compression") {
        sources.flags.push(("disable-compression", "enable_compression", json!(!disabled)));
    }
    if let (Some(path), None) = (given("encrypt-file"), given("encrypt")) {
        sources.warnings.extend(serfdom_agent::exposure_warning(path.as_ref()));
        sources.flags.push(("encrypt-file", "encrypt_key", json!(read_secret("key", &path)?.text)));
    }
    // Flags after this argument were not parsed, which is rarely intended.
    sources
        .warnings
        .extend(flags.arguments.first().map(|it| format!("ignoring '{it}' and everything after it")));
    Ok(sources)
}

/// The files of [`CONFIG_FLAGS`], and the variables if [`CONFIG_ENV`] is set.
pub(super) fn config_sources(flags: &Flags) -> Sources {
    // One list keeps the order of both flags. Directories are detected when the paths are read.
    let files = flags.list(&["config-file", "config-dir"]).into_iter().map(Into::into).collect();
    let environment = if flags.is_on("config-env") { std::env::vars_os().collect() } else { Vec::new() };
    Sources { files, environment, ..Sources::default() }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::flags::Kind;

    fn read(line: &str) -> Result<Sources, Failure> {
        let mut sources = sources(&testing::flags(&COMMAND, line))?;
        sources.flags.retain(|flag| *flag != Sources::IGNORE_ENVIRONMENT);
        sources.environment.clear();
        Ok(sources)
    }

    #[test]
    fn missing_flags_leave_default_settings() {
        let sources = read("").expect("valid flags");
        assert!(sources.files.is_empty() && sources.flags.is_empty());
    }

    #[test]
    fn every_flag_sets_its_key() {
        let sources = read(
            "-node=n -config-dir=d -tag a=b -config-file f -rejoin=false -disable-compression -retry-max=3 \
             -retry-interval=1m -join x -join y -iface= -config-dir=e",
        )
        .expect("valid flags");
        assert_eq!(sources.files, ["d", "f", "e"].map(PathBuf::from));
        assert_eq!(
            sources.flags,
            [
                ("iface", "interface", json!("")),
                ("join", "start_join", json!(["x", "y"])),
                ("retry-interval", "retry_interval", json!("1m")),
                ("retry-max", "retry_max_attempts", json!(3)),
                ("rejoin", "rejoin_after_leave", json!(false)),
                ("node", "node_name", json!("n")),
                ("tag", "tags", json!({"a": "b"})),
                ("disable-compression", "enable_compression", json!(false)),
            ]
        );
        for (flag, key, kind) in COMMAND.flags().filter_map(|it| Some((it.name, it.key?, it.kind))) {
            let value = match kind {
                Kind::Integer => "4",
                Kind::Switch => "true",
                _ if flag.ends_with("-interval") || flag.ends_with("-timeout") => "7s",
                _ => "lan",
            };
            let loaded = load(&read(&format!("-{flag}={value}")).expect(flag), HostNames::Skip);
            let unknown = loaded
                .diagnostics
                .iter()
                .find(|it| it.text.contains("unknown key") || it.text.contains("invalid type"));
            assert_eq!(unknown, None, "{flag}: {key}");
        }
    }

    #[test]
    fn default_in_the_help_has_the_same_effect_as_no_flag() {
        let effect = |line: &str| {
            let config = load(&read(line).expect(line), HostNames::Skip).into_config().expect(line);
            format!("{config:?} {}", config.settings.retry_interval)
        };
        let without_flags = effect("");

        for flag in COMMAND.flags().filter(|flag| flag.key.is_some() && flag.kind != Kind::List) {
            assert_eq!(effect(&format!("-{}={}", flag.name, flag.default)), without_flags, "{}", flag.name);
        }
        assert_eq!(COMMAND.flag("bind").expect("a flag").default, "0.0.0.0:7946");
    }

    #[test]
    fn encrypt_flag_overrides_encrypt_file() {
        use std::os::unix::fs::PermissionsExt;
        let path = std::env::temp_dir().join(format!("serf-cli-key-{}", std::process::id()));
        let shown = path.display();
        std::fs::write(&path, "MDEyMzQ1Njc4OWFiY2RlZg==\n").expect("written");
        for (mode, warnings) in [(0o644, 1), (0o640, 0)] {
            std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).expect("permissions are set");
            let sources = read(&format!("-encrypt-file={shown}")).expect("valid flags");
            let flag = ("encrypt-file", "encrypt_key", json!("MDEyMzQ1Njc4OWFiY2RlZg=="));
            assert_eq!(sources.flags, [flag]);
            assert_eq!(sources.warnings.len(), warnings, "{:?}", sources.warnings);
        }
        let sources = read(&format!("-encrypt-file={shown} -encrypt=given")).expect("valid flags");
        assert_eq!(sources.flags, [("encrypt", "encrypt_key", json!("given"))]);
        std::fs::remove_file(&path).expect("removed");
        let missing = format!("Error reading the key in '{shown}': no such file or directory");
        assert_eq!(read(&format!("-encrypt-file={shown}")).map(drop), Err(Failure::Message(missing)));
    }

    #[test]
    fn tags_are_checked_before_durations() {
        let message = |text: &str| Err(Failure::Message(text.to_owned()));
        assert_eq!(read("-retry-interval=x -tag foo").map(drop), message("Error: Invalid tag: 'foo'"));
        assert_eq!(
            read("-broadcast-timeout=5").map(drop),
            message("Error: time: missing unit in duration \"5\"")
        );
    }
}
