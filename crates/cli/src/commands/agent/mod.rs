//! `serf agent`: runs an agent.

mod setting_flags;

use serde_json::{Value, json};
use serfdom_agent::config::duration::GoDuration;
use serfdom_agent::config::{HostNames, Sources, load};
use serfdom_agent::{restart_report, run_program};
use serfdom_agent_core::core::data_dir::check_data_dir;
use serfdom_agent_core::core::rendering::check_templates;

use self::setting_flags::{FlagTable, sets};
use crate::command::{Command, Failure, Result, exit_code, failed};
use crate::flags::{Flag, Flags};
use crate::input::{parse_tags, read_secret};
use crate::output::{Output, trimmed};

/// The configuration of an agent.
pub(super) const CONFIG_FLAGS: [Flag; 2] = [
    Flag::list("config-file", "PATH").help("Read this JSON configuration file, or a directory of them."),
    Flag::list("config-dir", "PATH")
        .help("Read every .json file in this directory, in alphabetical order. A single file works too."),
];

/// Optional, because HashiCorp's agent ignores variables such as `SERF_RPC_ADDR` that are set for commands.
pub(super) const CONFIG_ENV: Flag = Flag::switch("config-env")
    .env("SERF_CONFIG_ENV")
    .help("Read settings from environment variables, such as SERF_NODE_NAME for 'node_name'.");

/// The order of the help. The flag of a setting without an entry follows these.
#[rustfmt::skip]
const FLAGS: FlagTable = FlagTable::starting_with(&[
    CONFIG_FLAGS[0],
    CONFIG_FLAGS[1],
    CONFIG_ENV,
    Flag::switch("check-config")
        .help("Validate the configuration and exit, without changing anything or using the network. Prints \
            the resulting settings, or lists each error with its file and line and exits with 1."),

    sets("node_name"),
    Flag::list("tag", "KEY=VALUE").help("Set a tag on this node."),
    sets("role"),
    sets("site"),
    sets("zone"),

    sets("bind"),
    sets("interface"),
    sets("advertise"),
    sets("profile"),
    sets("protocol"),
    sets("broadcast_timeout"),
    Flag::switch("disable-compression").help("Do not compress messages to other members."),

    sets("start_join"),
    sets("replay_on_join"),
    sets("retry_join"),
    sets("retry_interval"),
    sets("retry_max_attempts"),
    sets("rejoin_after_leave"),
    sets("discover"),
    sets("mdns.interface"),
    sets("mdns.disable_ipv4"),
    sets("mdns.disable_ipv6"),

    sets("encrypt_key"),
    Flag::text("encrypt-file", "PATH")
        .help("Read the key for -encrypt from this file, which must contain nothing else."),
    sets("keyring_file"),
    sets("open_network"),
    sets("disable_remote_maintenance"),

    sets("rpc_addr"),
    sets("http_addr"),
    sets("dns_addr"),
    sets("consul_addr"),
    sets("consul_config_dir"),
    sets("consul_datacenter"),
    sets("site_failover"),
    sets("local_minimum"),

    sets("data_dir"),
    sets("snapshot_path"),
    sets("tags_file"),

    sets("event_handlers"),
    sets("log_level"),
    sets("log_format"),
    sets("enable_syslog"),
]);

pub(crate) const COMMAND: Command = Command {
    name: "agent",
    synopsis: "Runs a Serf agent",
    about: "Run the agent, which makes this machine a member of a cluster. It detects failures, runs your \
        health checks and answers service lookups until you stop it with `serf leave` or a signal.\n\
        Ctrl-C (SIGINT) leaves the cluster cleanly. SIGTERM exits without leaving, so the other members \
        report this one as failed. SIGHUP reloads the configuration. SIGALRM exits so that a service \
        manager can restart the agent, and the other members keep it in rotation for 15 seconds.\n\
        Settings are read from configuration files in the order you give them, then from the environment \
        if you pass -config-env, and finally from flags. Later sources override earlier ones.\n\
        An event handler is a shell command that runs when something happens. Write COMMAND to handle all \
        events, TYPE=COMMAND for one type, or TYPE,TYPE=COMMAND for several. The types are member-join, \
        member-leave, member-failed, member-update, member-reap, user, user:NAME, query, query:NAME and *. \
        To handle changes in the key-value store, use kv:PREFIX, which * does not include.",
    flags: FLAGS.as_slice(),
    flag_groups: &[
        ("Read a configuration", "config-file"),
        ("Describe this node", "node"),
        ("Reach other members", "bind"),
        ("Join a cluster", "join"),
        ("Protect the cluster", "encrypt"),
        ("Serve commands and service discovery", "rpc-addr"),
        ("Keep state across restarts", "data-dir"),
        ("Handle events and write the log", "event-handler"),
    ],
    connects: false,
    prefix: "==> ",
    failure: "The agent could not start, exited without leaving the cluster, or may have lost writes to \
        the key-value store.",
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
        if let Some(report) = restart_report(&sources) {
            out.line(report);
            return Ok(());
        }
        let mut loaded = load(&sources, HostNames::Skip);
        check_data_dir(&mut loaded);
        check_templates(&mut loaded);
        out.line(trimmed(&out.escape_block(loaded.to_string().as_bytes())));
        return exit_code(loaded.error().is_none());
    }
    match run_program(&sources) {
        0 => Ok(()),
        code => Err(Failure::Exit(code)),
    }
}

fn sources(flags: &Flags) -> Result<Sources> {
    let given = |name| flags.given_text(name).filter(|text| !text.is_empty());
    let tags = parse_tags(flags.list(&["tag"]))?;
    for text in ["retry-interval", "broadcast-timeout"].into_iter().filter_map(given) {
        serfdom::text::clean(&text).parse::<GoDuration>().map_err(failed("Error"))?;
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
    sources.lost_key = lost_key(flags);
    Ok(sources)
}

/// Why a flag for the key has no effect. It repeats no value, because that may be the key.
fn lost_key(flags: &Flags) -> Option<String> {
    let is_for_key = |name: &str| name.starts_with("encrypt") || name.starts_with("keyring-file");
    let is_key_flag = |word: &str| {
        word.starts_with('-') && is_for_key(word.trim_start_matches('-')) && !word.ends_with("-encrypt=")
    };

    if let Some((flag, next)) = flags.taken_as_values.iter().find(|(_, next)| is_for_key(next.name)) {
        Some(format!(
            "-{0} has no value, so it has taken -{1} as one; write -{0}={2}",
            flag.name, next.name, flag.value
        ))
    } else if flags.arguments.iter().any(|word| is_key_flag(&word.to_string())) {
        Some(format!(
            "its flag is ignored, because it follows '{}', which is no flag; remove that word",
            flags.arguments[0]
        ))
    } else {
        let is_empty = flags.given_text("encrypt-file").is_some_and(|path| path.is_empty());
        is_empty.then(|| "-encrypt-file is empty; write -encrypt-file=PATH".to_owned())
    }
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
    use crate::testing;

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
                ("node", "node_name", json!("n")),
                ("iface", "interface", json!("")),
                ("join", "start_join", json!(["x", "y"])),
                ("retry-interval", "retry_interval", json!("1m")),
                ("retry-max", "retry_max_attempts", json!(3)),
                ("rejoin", "rejoin_after_leave", json!(false)),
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
