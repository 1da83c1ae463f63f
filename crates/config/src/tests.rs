//! Loads whole configurations, and checks the diagnostics and the resulting settings.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use serfdom::duration::GoDuration;
use serfdom::settings_table as table;
use serfdom_testing::Directory;

use crate::{HostNames, Loaded, Settings, Sources, cluster_config, keys, load};

fn flag(
    flag: &'static str,
    key: &'static str,
    value: impl Into<Value>,
) -> (&'static str, &'static str, Value) {
    (flag, key, value.into())
}

fn sources(files: &[&Path], flags: Vec<(&'static str, &'static str, Value)>) -> Sources {
    Sources { files: files.iter().map(|path| path.to_path_buf()).collect(), flags, ..Sources::default() }
}

/// Loads a configuration of these files. Returns the lines of `-check-config`, with paths relative to the
/// directory.
fn checked(files: &[(&str, &str)], flags: Vec<(&'static str, &'static str, Value)>) -> (Vec<String>, Loaded) {
    let directory = Directory::private();
    let base = format!("{}/", directory.path().display());
    let write = |(name, text): &(&str, &str)| directory.write(name, &text.replace("DIR/", &base));
    let files: Vec<PathBuf> = files.iter().map(write).collect();
    let loaded = load(&Sources { files, flags, ..Sources::default() }, HostNames::Skip);
    (loaded.to_string().lines().map(|line| line.replace(&base, "")).collect(), loaded)
}

fn first_line(text: &str) -> String {
    checked(&[("a.json", text)], Vec::new()).0.remove(0)
}

/// The settings of a valid file.
fn settings(text: &str) -> Settings {
    let (lines, loaded) = checked(&[("a.json", text)], Vec::new());
    assert_eq!(loaded.error(), None, "{text}: {lines:?}");
    loaded.config.settings
}

#[test]
fn private_key_of_serde_json_causes_an_error_and_no_panic() {
    let line = first_line(r#"{"start_join": {"$serde_json::private::RawValue": "[\"a\", 1]"}}"#);
    assert!(line.starts_with("a.json:1:") && line.contains("RawValue"), "{line}");
}

#[test]
fn consul_api_is_off_or_at_consuls_address() {
    let address = |file| checked(&[("a.json", file)], Vec::new()).1.config.consul_addr;
    assert_eq!(address("{}"), None);
    assert_eq!(address(r#"{"consul_addr": ":"}"#), Some(([127, 0, 0, 1], 8500).into()));
}

#[test]
fn http_and_dns_have_default_ports() {
    let config = checked(&[("a.json", r#"{"http_addr": ":", "dns_addr": ":"}"#)], Vec::new()).1.config;
    assert_eq!(
        [config.http_addr, config.dns_addr].map(|it| it.map(|it| it.port())),
        [Some(7374), Some(8600)]
    );
}

#[test]
fn files_and_directories_are_read_in_order() {
    let directory = Directory::new();
    let name = |name: &str| format!("{{\"node_name\": \"{name}\", \"start_join\": [\"{name}\"]}}");
    let first = directory.write("first", &name("first"));
    for file in ["d/10.json", "d/9.json", "d/B.json", "d/a.json"] {
        directory.write(file, &name(file));
    }
    directory.write("d/ignored.txt", "not json");
    directory.write("d/sub.json/inner.json", "not json either");
    let loaded = load(&sources(&[&first, &directory.path().join("d")], Vec::new()), HostNames::Skip);
    let settings = loaded.config.settings;
    assert_eq!(settings.start_join, ["first", "d/10.json", "d/9.json", "d/B.json", "d/a.json"]);
    assert_eq!(settings.node_name, "d/a.json");
}

#[test]
fn unreadable_paths_are_errors() {
    let directory = Directory::new();
    let link = directory.path().join("link.json");
    std::os::unix::fs::symlink(directory.path(), &link).expect("linked");
    let message = |path: &Path| {
        let loaded = load(&sources(&[path], Vec::new()), HostNames::Skip);
        loaded.error().expect("an error").startup_message()
    };
    assert_eq!(
        message(Path::new("nope.json")),
        "Error reading 'nope.json': open nope.json: no such file or directory"
    );
    let (error, link) = (message(directory.path()), link.display());
    assert_eq!(error, format!("Error decoding '{link}': read {link}: is a directory"));
}

#[test]
fn later_values_win_unless_empty_or_zero() {
    let a = r#"{"node_name": "a", "retry_interval": "7s", "protocol": 3, "leave_on_terminate": true,
                "event_handler_patience": "1s", "tags": {"x": "1", "y": "1"}, "gossip": {"cidrs_allowed": ["::/0"]}}"#;
    let b = r#"{"node_name": "", "retry_interval": "0s", "protocol": -1, "leave_on_terminate": false,
                "event_handler_patience": "0s", "tags": {"y": "2"}, "gossip": {"cidrs_allowed": ["0.0.0.0/0"]}}"#;
    let (_, loaded) = checked(&[("a.json", a), ("b.json", b)], vec![flag("tag", "tags", json!({"z": "3"}))]);
    let config = loaded.config;
    assert_eq!((config.settings.node_name.as_str(), config.node.protocol_version), ("a", 3));
    assert_eq!(config.settings.retry_interval.to_string(), "7s");
    assert!(!config.settings.leave_on_terminate && config.event_handlers.patience.is_zero());
    assert_eq!(json!(config.node.tags), json!({"x": "1", "y": "2", "z": "3"}));
    assert_eq!(config.node.gossip.allowed_networks.len(), 2);
}

#[test]
fn keys_match_in_any_case_but_only_once() {
    let name = |text| settings(text).node_name;
    assert_eq!(name(r#"{"Node_Name": "x"}"#), "x");
    assert_eq!(name(r#"{"node_name": "x", "node_name": "y"}"#), "y");
    assert_eq!(name(r#"{"node_name": 5, "node_name": "y"}"#), "y");
    assert_eq!(
        first_line(r#"{"NODE_NAME": "x", "node_name": "y"}"#),
        "a.json:1:2: 'NODE_NAME' is the same key as 'node_name'; remove one of them"
    );
}

#[test]
fn every_key_is_known_to_agent_and_library_and_can_be_null() {
    let plain = keys::all().filter(|key| !key.contains('.'));
    for key in plain.chain(table::objects()) {
        let text = format!("{{\"{key}\": null}}");
        assert_eq!(first_line(&text), "Configuration is valid!", "{key}");
        serfdom::Settings::new().json(&text).expect(key);
    }
    assert_eq!(first_line("null"), "Configuration is valid!");
    let settings = settings(r#"{"retry_join": [null], "tags": {"a": null}, "retry_max_attempts": 3.9}"#);
    assert_eq!((settings.retry_join, settings.retry_max_attempts), (vec![String::new()], 3));
    assert_eq!(settings.tags["a"], "");
}

#[test]
fn log_format_is_parsed_in_any_case() {
    let with = |format| checked(&[], vec![flag("log-format", "log_format", format)]);
    assert!(with("JSON").1.config.is_log_json && !with("Text").1.config.is_log_json);
    assert_eq!((with("JSON").1.error(), with("Text").1.error()), (None, None));
    assert_eq!(with("xml").0[0], "-log-format: Invalid log format: xml. Valid log formats are: [text json]");
}

#[test]
fn empty_configuration_is_valid() {
    let (lines, _) = checked(&[], Vec::new());
    assert_eq!(lines, ["Configuration is valid!", "No settings: all defaults apply."]);
}

#[test]
fn valid_configuration_is_shown_with_locations_and_without_secrets() {
    let a = "{\"node_name\": \"a\",\n\"rpc_auth\": \"sixteen-s3crets!\", \"tags\": {\"x\": \"1\"}, \"protocol\": 4}";
    let b = r#"{"node_name": "b", "protocol": 0, "gossip": {"push_pull_interval": "0s"}, "reconnect_timeout": "0s"}"#;
    let flags = vec![flag("tag", "tags", json!({"y": "2"})), flag("join", "start_join", json!(["a", "b"]))];
    let (lines, loaded) = checked(&[("a.json", a), ("b.json", b)], flags);
    assert_eq!(
        lines,
        [
            "b.json:1:15: note: 'node_name': overrides the value of a.json:1:15",
            "Configuration is valid!",
            "",
            "Settings, with their sources; all others have their defaults:",
            "    gossip.push_pull_interval = \"0s\"  (b.json:1:68)",
            "    node_name = \"b\"  (b.json:1:15)",
            "    protocol = 4  (a.json:2:65)",
            "    reconnect_timeout = \"0s\"  (b.json:1:96; the default applies)",
            "    rpc_auth = (not shown)  (a.json:2:13)",
            "    start_join = [\"a\",\"b\"]  (-join)",
            "    tags = {\"x\":\"1\",\"y\":\"2\"}  (a.json:2:41, -tag)",
        ]
    );
    assert!(!format!("{loaded:?}").contains("s3cret"));
}

#[test]
fn seed_command_stays_whole_and_is_shown_without_its_arguments() {
    let text = r#"{"retry_join": ["dns+a:1, dnssrv+_serf._tcp.b", "exec=TOKEN=s3cret ./list s3cret,b c"]}"#;
    let (lines, loaded) = checked(&[("a.json", text)], Vec::new());

    let entries = ["a:1", "dnssrv+_serf._tcp.b", "exec=TOKEN=s3cret ./list s3cret,b c"];
    assert_eq!(loaded.config.settings.retry_join, entries);
    assert_eq!(lines[0], "Configuration is valid!");
    assert!(lines[3].contains(r#"["a:1","dnssrv+_serf._tcp.b","exec=./list ..."]"#), "{lines:?}");
    assert!(!format!("{loaded} {loaded:?}").contains("s3cret"));
}

#[test]
fn mistakes_in_seed_sources_are_reported() {
    for (text, message) in [
        (
            r#"{"start_join": ["exec=list s3cret"]}"#,
            "'start_join[0]': exec= and dnssrv+ work only in 'retry_join'",
        ),
        (r#"{"start_join": ["dnssrv+a"]}"#, "use 'retry_join' or -retry-join"),
        (r#"{"retry_join": ["a", "exec= "]}"#, "'retry_join[1]': the command is missing"),
        (r#"{"retry_join": ["dnssrv+"]}"#, "is not a domain name"),
        (r#"{"retry_join": ["dnssrv+a..b"]}"#, "is not a domain name"),
        (r#"{"retry_join": ["dnssrv+a:79460"]}"#, "a port from 1 to 65535"),
        (r#"{"retry_join": ["provider=aws tag_key=a"]}"#, "exec=discover -q addrs provider="),
        (r#"{"retry_join": "exec=list s3cret"}"#, r#"invalid type: string "exec=list ...""#),
    ] {
        let line = first_line(text);
        assert!(line.contains(message) && !line.contains("s3cret"), "{text}: {line}");
    }
}

#[test]
fn arguments_of_a_cloud_provider_are_neither_shown_nor_joined() {
    let text = r#"{"retry_join": ["provider=aws secret_access_key=s3cret, 10.0.0.1"]}"#;
    let (_, loaded) = checked(&[("a.json", text)], Vec::new());

    assert_eq!(loaded.config.settings.retry_join, ["provider=aws", "10.0.0.1"]);
    assert!(!format!("{loaded} {loaded:?}").contains("s3cret"));
}

#[test]
fn each_error_is_reported_with_location_and_remedy() {
    for (text, line) in [
        (
            "{\n  \"node_nmae\": \"x\"\n}",
            "a.json:2:3: 'node_nmae' is not a known key; did you mean 'node_name'?",
        ),
        (r#"{"é": 1, "zz": 1}"#, "a.json:1:2: 'é' is not a known key"),
        (r#"{"mdns": {"iface": ""}}"#, "a.json:1:11: 'mdns.iface' is not a known key"),
        (r#"{"\u001b[2J": 1}"#, "a.json:1:2: '\\x1b[2J' is not a known key"),
        (r#"{"mdns.interface": ""}"#, "a.json:1:2: 'mdns.interface' is not a known key"),
        (
            r#"{"mdns": 5}"#,
            "a.json:1:10: 'mdns': invalid type: integer `5`, expected an object with settings",
        ),
        (
            r#"{"start_join": "x"}"#,
            "a.json:1:16: 'start_join': invalid type: string \"x\", expected a sequence",
        ),
        (r#"{"retry_interval": "5"}"#, "a.json:1:20: 'retry_interval': time: missing unit in duration \"5\""),
        (r#"{"tags": {"a": 1}}"#, "a.json:1:10: 'tags[a]': invalid type: integer `1`, expected a string"),
        (
            r#"{"retry_join": ["a", 5]}"#,
            "a.json:1:22: 'retry_join[1]': invalid type: integer `5`, expected a string",
        ),
        (r#"{"bind": ["a"]}"#, "a.json:1:10: 'bind': invalid type: sequence, expected a string"),
        (
            r#"{"retry_max_attempts": "3"}"#,
            "a.json:1:24: 'retry_max_attempts': invalid type: string \"3\", expected a JSON number",
        ),
        (r#"{"bind": []}"#, "a.json:1:10: 'bind': invalid type: sequence, expected a string"),
        (r#"{"protocol": 1e30}"#, "a.json:1:14: 'protocol': is out of range"),
        (r#"{"protocol": 1e999}"#, "a.json:1:14: 'protocol': number out of range"),
        ("[1]", "a.json:1:1: invalid type: sequence, expected an object with settings"),
        ("[\n 1]", "a.json:1:1: invalid type: sequence, expected an object with settings"),
        ("", "a.json:1:1: EOF while parsing a value"),
        ("{bind}", "a.json:1:2: key must be a string"),
        ("{\n \"a\"}", "a.json:2:5: expected `:`"),
        (r#"{"bind": "1:2:3"}"#, "a.json:1:10: 'bind': Invalid bind address: address 1:2:3: too many colons"),
        (
            r#"{"bind": "[fe80::1%eth0]:7946"}"#,
            "a.json:1:10: 'bind': Invalid bind address: fe80::1: link-local addresses cannot be member addresses; set ",
        ),
        (
            r#"{"advertise": "a:99999"}"#,
            "a.json:1:15: 'advertise': Invalid advertise address: address 99999: ",
        ),
        (r#"{"rpc_addr": "x"}"#, "a.json:1:14: 'rpc_addr': listen tcp: address x: missing port in address; "),
        (
            r#"{"rpc_addr": "unix:DIR/no/s"}"#,
            "a.json:1:14: 'rpc_addr': listen unix no/s: bind: no such file ",
        ),
        (
            r#"{"http_addr": "a:b:c"}"#,
            "a.json:1:15: 'http_addr': address a:b:c: too many colons in address; ",
        ),
        (r#"{"log_format": "xml"}"#, "a.json:1:16: 'log_format': "),
        (r#"{"log_level": "loud"}"#, "a.json:1:15: 'log_level': Invalid log level: LOUD"),
        (r#"{"profile": "moon"}"#, "a.json:1:13: 'profile': Unknown profile: moon; valid profiles are lan, "),
        (r#"{"interface": "nope0"}"#, "a.json:1:15: 'interface': Invalid network interface: "),
        (r#"{"protocol": 9}"#, "a.json:1:14: 'protocol': Protocol version '9' too high."),
        (
            r#"{"reconnect_interval": "-1s"}"#,
            "a.json:1:24: 'reconnect_interval': reconnect_interval must not be 0",
        ),
        (r#"{"user_event_size_limit": 9999}"#, "a.json:1:27: 'user_event_size_limit': user event size "),
        (
            r#"{"encrypt_key": "foo"}"#,
            "a.json:1:17: 'encrypt_key': Invalid encryption key: illegal base64 data ",
        ),
        (
            r#"{"encrypt_key": "Zm9v"}"#,
            "a.json:1:17: 'encrypt_key': Failed to create memberlist: key size must ",
        ),
        (r#"{"keyring_file": "DIR/none"}"#, "a.json:1:18: 'keyring_file': stat none: no such file"),
        (
            r#"{"snapshot_path": "/dev"}"#,
            "a.json:1:19: 'snapshot_path': Failed to setup snapshot: failed to open snapshot: open /dev: is a ",
        ),
        (
            r#"{"snapshot_path": "/dev/null"}"#,
            "a.json:1:19: 'snapshot_path': Failed to setup snapshot: failed to open snapshot: open /dev/null: not ",
        ),
        (
            r#"{"keyring_file": "DIR/no/k", "keyring_create": true, "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg=="}"#,
            "a.json:1:18: 'keyring_file': Failed to write keyring file: open no/k: no such file or directory; ",
        ),
        (
            r#"{"snapshot_path": "DIR/no/s"}"#,
            "a.json:1:19: 'snapshot_path': Failed to setup snapshot: failed to ",
        ),
        (
            r#"{"tags_file": "DIR/t", "tags": {"a": "b"}}"#,
            "a.json:1:15: 'tags_file': Tags config not allowed ",
        ),
        (r#"{"event_handlers": ["", "a=b"]}"#, "a.json:1:25: 'event_handlers[1]': Invalid event script: "),
        (r#"{"discover": "a..b"}"#, "a.json:1:14: 'discover': Invalid mDNS cluster name 'a..b'; "),
        (
            r#"{"mdns": {"interface": "lo"}}"#,
            "a.json:1:24: 'mdns.interface': mDNS interface specified without ",
        ),
        (
            r#"{"discover": "c", "mdns": {"disable_ipv4": true, "disable_ipv6": true}}"#,
            "a.json:1:66: 'mdns.disable_ipv6': Invalid mDNS configuration: both IPv4 and IPv6 are disabled",
        ),
        (
            r#"{"enable_syslog": true, "syslog_facility": "X"}"#,
            "a.json:1:44: 'syslog_facility': Syslog setup ",
        ),
        (
            r#"{"gossip": {"probe_interval": "100ms"}}"#,
            "a.json:1:31: 'gossip.probe_interval': Invalid gossip settings: 'gossip.probe_timeout' must be shorter",
        ),
        (
            r#"{"rpc_addr": "127.0.0.1:99", "http_addr": "127.0.0.1:99"}"#,
            "a.json:1:43: 'http_addr': 127.0.0.1:99 is already used by the RPC listener; set another port",
        ),
        (
            r#"{"rpc_addr": "unix:DIR/"}"#,
            "a.json:1:14: 'rpc_addr': listen unix : bind: address already in use",
        ),
    ] {
        let shown = first_line(text);
        assert!(shown.starts_with(line), "{text}: {shown}");
    }
}

#[test]
fn misplaced_key_gets_hint_with_right_object() {
    for (text, hint) in [
        (r#"{"probe_interval": "1s"}"#, "gossip.probe_interval"),
        (r#"{"gossip": {"reconnect_timeout": "1s"}}"#, "reconnect_timeout"),
        (r#"{"gossip": {"prob_interval": "1s"}}"#, "probe_interval"),
        (r#"{"disable_ipv4": true}"#, "mdns.disable_ipv4"),
        (r#"{"suspicion_mul": 3}"#, "gossip.suspicion_mult"),
        (r#"{"gosip": {}}"#, "gossip"),
    ] {
        let line = first_line(text);
        assert!(line.ends_with(&format!("; did you mean '{hint}'?")), "{line}");
    }
}

#[test]
fn settings_without_effect_are_warnings() {
    for (text, line) in [
        (
            r#"{"role": "x"}"#,
            "a.json:1:10: note: 'role': Deprecation warning: 'Role' has been replaced with 'Tags'",
        ),
        (
            r#"{"retry_interval": "1ms"}"#,
            "a.json:1:20: warning: 'retry_interval': 'RetryInterval' is too low.",
        ),
        (
            r#"{"rejoin_after_leave": true}"#,
            "a.json:1:24: warning: 'rejoin_after_leave': 'RejoinAfterLeave' enabled ",
        ),
        (r#"{"keyring_create": true}"#, "a.json:1:20: warning: 'keyring_create': has no effect without "),
        (
            r#"{"tags_file": "DIR/no/t"}"#,
            "a.json:1:15: warning: 'tags_file': the file cannot be created: no such file",
        ),
        (r#"{"statsd_addr": "x"}"#, "a.json:1:17: warning: 'statsd_addr': address x: missing port"),
        (r#"{"start_join": ["a", "[::1"]}"#, "a.json:1:22: warning: 'start_join[1]': misplaced bracket"),
        (
            r#"{"bind": "a", "bind": "b"}"#,
            "a.json:1:2: warning: duplicate key 'bind'; the last value is used",
        ),
        ("{}\n {}", "a.json:2:2: warning: text after the configuration object is ignored"),
        ("\u{feff}{}", "a.json: warning: the file begins with a byte order mark"),
    ] {
        let (lines, _) = checked(&[("a.json", text)], Vec::new());
        assert!(lines[0].starts_with(line), "{text}: {lines:?}");
        assert_eq!(lines[1], "Configuration is valid!", "{text}");
    }
}

#[test]
fn errors_of_all_files_are_reported() {
    let files = [("a.json", "{"), ("b.json", r#"{"x": 1, "bind": 5, "protocol": 1}"#), ("d.json", "{}")];
    let (lines, loaded) = checked(&files, vec![flag("profile", "profile", "moon")]);
    assert_eq!(
        lines,
        [
            "a.json:1:1: EOF while parsing an object",
            "b.json:1:2: 'x' is not a known key",
            "b.json:1:18: 'bind': invalid type: integer `5`, expected a string",
            "-profile: Unknown profile: moon; valid profiles are lan, wan, local and fast",
            "b.json:1:33: 'protocol': Protocol version '1' too low. Must be in range: [2, 5]",
            "Configuration is not valid: 5 problems",
        ]
    );
    let message = loaded.error_message().expect("errors");
    assert!(message.contains("a.json': EOF while parsing an object\n    ("), "{message}");
    assert!(message.ends_with("\n    (`serf agent -check-config` shows all 5 errors)"), "{message}");
}

#[test]
fn damaged_files_are_errors() {
    let directory = Directory::new();
    for (bytes, text) in [
        (&b"\xff\xfe{\0"[..], "EOF while parsing an object"),
        (b"{\"bind\": \"\\ud800\"}", "unexpected end of hex escape"),
        (b"\0\0", "expected value"),
        ("[".repeat(1 << 20).as_bytes(), "invalid type: sequence, expected an object with settings"),
        (format!("{{\"tags\": {}", "[".repeat(1 << 20)).as_bytes(), "EOF while parsing a list"),
        (
            format!("{{\"tags\": {}{}}}", "[".repeat(999), "]".repeat(999)).as_bytes(),
            "recursion limit exceeded",
        ),
        (format!("{{{}\"x\": 1}}", "\"x\": 1,".repeat(1 << 14)).as_bytes(), "'x' is not a known key"),
        (format!("{{\"{}\": 1}}", "x".repeat(1 << 20)).as_bytes(), "'xxx"),
        (
            format!("{{{}{}\"x\": 1}}", "\"bind\": \"\",".repeat(1 << 14), "\"role\": \"\",".repeat(1 << 14))
                .as_bytes(),
            "'x' is not a known key",
        ),
    ] {
        let path = directory.path().join("a.json");
        fs::write(&path, bytes).expect("written");
        let loaded = load(&sources(&[&path], Vec::new()), HostNames::Skip);
        let error = loaded.error().unwrap_or_else(|| panic!("{text}"));
        assert!(error.text.starts_with(text), "{error}");
        assert!(loaded.diagnostics.len() <= 101, "{}", loaded.diagnostics.len());
    }
}

#[test]
fn secret_that_all_users_can_read_is_a_warning() {
    let directory = Directory::new();
    let ring = directory.write("ring", r#"["MDEyMzQ1Njc4OWFiY2RlZg=="]"#);
    let token = directory.write("token.json", r#"{"rpc_auth": "a long random token"}"#);
    let set =
        |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is ours");
    set(directory.path(), 0o755);
    let flags = vec![flag("keyring-file", "keyring_file", ring.display().to_string())];
    for (mode, expected) in [(0o644, vec!["rpc_auth", "keyring_file"]), (0o640, Vec::new())] {
        set(&ring, mode);
        set(&token, mode);
        let loaded = load(&sources(&[&token], flags.clone()), HostNames::Skip);
        let keys: Vec<_> = loaded.diagnostics.iter().map(|warning| warning.key.as_str()).collect();
        assert_eq!(keys, expected);
    }
}

/// The help text of `-check-config` promises this.
#[test]
fn check_creates_no_files() {
    let directory = Directory::new();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let flags = vec![
        flag("snapshot", "snapshot_path", path("snap")),
        flag("tags-file", "tags_file", path("tags")),
        flag("keyring-file", "keyring_file", path("keyring")),
        flag("", "keyring_create", true),
        flag("encrypt", "encrypt_key", "MDEyMzQ1Njc4OWFiY2RlZg=="),
    ];
    let loaded = load(&sources(&[], flags), HostNames::Skip);
    assert_eq!((loaded.error(), loaded.config.node.gossip.keys.len()), (None, 1));
    assert_eq!(fs::read_dir(directory.path()).expect("a directory").count(), 0);
}

#[test]
fn invalid_checks_templates_and_handlers_are_reported_with_their_place() {
    let (check, template) = (json!({"name": "a", "run": "x"}), json!({"from": "DIR/a.json", "to": "x"}));
    for (settings, wanted) in [
        (json!({"checks": [{"name": "a,b", "run": "x"}]}), "'checks[0]': Invalid check: 'name' is \"a,b\""),
        (json!({"checks": [{"name": "a"}]}), "exactly one of"),
        (json!({"checks": [{"name": "a", "http": "ftp://x"}]}), "write http:// or https://"),
        (json!({"checks": [{"name": "a", "tcp": "80"}]}), "write HOST:PORT"),
        (json!({"checks": [{"name": "a", "run": "x", "every": "0s"}]}), "at least 100ms"),
        (json!({"checks": [check, {"interval": "1s"}]}), "'checks[1]': unknown field `interval`"),
        (json!({"checks": [check, check]}), "another check has the name 'a'"),
        (json!({"checks": [check], "tags": {"a": "x".repeat(500)}}), "leave no room"),
        (json!({"templates": [{"from": "x"}]}), "set 'to'"),
        (json!({"templates": [{"from": "x", "to": "./x"}]}), "the template itself"),
        (json!({"templates": [{"from": "x", "to": "y", "needs": {"web": 1}}]}), "invalid selector \"web\""),
        (
            json!({"templates": [template, template]}),
            "'templates[1]': Invalid template: another template writes x",
        ),
        (json!({"templates": [{"from": "x", "to": "y"}]}), "warning: 'templates[0]': the template cannot"),
        (json!({"event_handlers": [{"on": "member-faild", "run": "x"}]}), "did you mean 'member-failed'?"),
        (json!({"event_handlers": [{"on": "*", "run": "x", "oneof": {}}]}), "unknown field `oneof`"),
        (json!({"dns_domain": "a..b"}), "Invalid DNS domain"),
        (json!({"dns_address_limit": -1}), "Invalid DNS address limit"),
        (json!({"dns_addr": ":7373"}), "already used by the RPC listener"),
        (json!({"consul_addr": ":7373"}), "already used by the RPC listener"),
        (json!({"consul_datacenter": "East.1"}), "Invalid datacenter"),
        (json!({"site": "Ams"}), "Invalid site \"Ams\""),
        (json!({"site": "ams", "zone": "a.2"}), "Invalid zone \"a.2\""),
        (json!({"site": "ams", "site_failover": ["fra", "lon-"]}), "Invalid site \"lon-\""),
        (json!({"site": "ams", "local_minimum": -1}), "Invalid local minimum -1"),
        (json!({"site": "ams", "tags": {"site": "fra"}}), "contradicts the setting 'site'"),
        (json!({"zone": "ams-2"}), "'zone' needs a site"),
        (json!({"site_failover": ["fra"]}), "'site_failover' needs a site"),
        (json!({"local_minimum": 2}), "'local_minimum' needs a site"),
    ] {
        let line = first_line(&settings.to_string());
        assert!(line.starts_with("a.json:1:") && line.contains(wanted), "{line}");
    }
}

#[test]
fn setting_has_the_default_of_its_row_and_is_read_from_all_sources() {
    let directory = Directory::private();
    let file = directory.write("a.json", r#"{"Event_Handler_Patience": "0s", "rpc_auth": " s3cret"}"#);
    let secret = directory.write("secret", "from a file\n");
    let values = |sources: &Sources| load(sources, HostNames::Skip).into_config().expect("valid").values;
    let patience =
        |sources: &Sources| values(sources).get::<GoDuration>("event_handler_patience").to_string();
    let token = |sources: &Sources| values(sources).get::<String>("rpc_auth");

    let mut sources = Sources::default();
    assert_eq!(patience(&sources), "30s");
    assert_eq!(token(&sources), "");

    sources.files.push(file);
    assert_eq!(patience(&sources), "0s");
    assert_eq!(token(&sources), " s3cret");

    sources.environment.push(("SERF_EVENT_HANDLER_PATIENCE".into(), "8s".into()));
    sources.environment.push(("SERF_RPC_AUTH_FILE".into(), secret.into()));
    assert_eq!(patience(&sources), "8s");
    assert_eq!(token(&sources), "from a file");

    sources.flags.push(flag("patience", "event_handler_patience", "9s"));
    assert_eq!(patience(&sources), "9s");
}

#[test]
fn setting_in_an_object_is_validated_and_shown_with_its_parent() {
    let (lines, _) =
        checked(&[("a.json", r#"{"MDNS": {"disable_ipv4": true}, "discover": "c"}"#)], Vec::new());
    assert_eq!(
        lines[3..],
        ["    discover = \"c\"  (a.json:1:46)", "    mdns.disable_ipv4 = true  (a.json:1:27)"]
    );

    assert_eq!(
        first_line(r#"{"mdns": {"interface": true}}"#),
        "a.json:1:24: 'mdns.interface': invalid type: boolean `true`, expected a string"
    );
    assert!(first_line(r#"{"mdns": {"interfce": ""}}"#).ends_with("did you mean 'interface'?"));
}

#[test]
fn keys_of_the_library_reach_the_node_and_joins_stay_with_the_agent() {
    let text = r#"{"role": "web", "snapshot_path": "DIR/s", "bind": "web-1:80", "replay_on_join": true,
                   "retry_join": ["a"], "gossip": {"gossip_nodes": 9}}"#;
    let config = checked(&[("a.json", text)], Vec::new()).1.into_config().expect("valid");

    assert_eq!(config.node.tags["role"], "web");
    assert!(config.node.snapshot_path.is_some());
    assert_eq!(config.node.gossip.gossip_nodes, 9);
    assert_eq!(config.node.bind.port(), 80);
    assert!(config.node.replay_events);
    assert!(config.node.join.retry.is_empty());
}

#[test]
fn simulation_accepts_addresses_and_keys_of_another_machine() {
    let flags = vec![
        flag("bind", "bind", "10.0.0.1:80"),
        flag("advertise", "advertise", "web-1"),
        flag("iface", "interface", "nope0"),
        flag("keyring-file", "keyring_file", "no.keyring"),
    ];
    let (_, node) = cluster_config(&sources(&[], flags)).expect("valid");
    assert_eq!(node.bind.to_string(), "10.0.0.1:80");
    assert_eq!(node.advertise, None);
    assert_eq!(node.gossip.keys.len(), 1);

    let unknown = sources(&[], vec![flag("profile", "profile", "moon")]);
    assert_eq!(cluster_config(&unknown).expect_err("unknown").key, "profile");
}

/// The first line of `-check-config` for a file with this service on its second line.
fn service_error(service: &Value) -> String {
    first_line(&format!("{{\"services\": [{{\"name\": \"db\", \"port\": 1}},\n{service}]}}"))
}

#[test]
fn invalid_service_is_rejected_with_its_line() {
    let with = |key: &str, value: Value| json!({"name": "web", "port": 80, key: value});
    let check = |check: Value| with("checks", json!([check]));
    for (service, wanted) in [
        (with("port", json!(0)), "'port' is 0; set a number from 1 to 65535"),
        (with("port", json!(70000)), "'port' is 70000; set a number"),
        (with("port", json!("80")), "'port' is \"80\"; set a number from 1 to 65535, without quotes"),
        (json!({"name": "web"}), "missing field `port`"),
        (with("name", json!("my.web")), "'name' is 'my.web', which is not valid in DNS"),
        (with("id", json!("db")), "the service at a.json:1:15 has the ID 'db' too"),
        (with("weight", json!(-1)), "'weight' is -1"),
        (with("address", json!("db.example")), "'address' is \"db.example\"; set an IP address"),
        (with("prot", json!(1)), "unknown field `prot`"),
        (with("meta", json!({"a": "x".repeat(70_000)})), "the limit is 65536"),
        (check(json!({})), "checks[0]: set exactly one of 'http', 'tcp', 'grpc', 'run' and 'ttl'"),
        (check(json!({"ttl": "1s", "tcp": "a:1"})), "set exactly one"),
        (check(json!({"ttl": "-1s"})), "'ttl' is -1s; set at least 100ms"),
        (check(json!({"ttl": "1s", "falls": 1})), "makes no attempts"),
        (check(json!({"ttl": "1s", "remove_after": "1m"})), "only a registered service"),
        (with("checks", json!([{"name": "a", "ttl": "1s"}, {"name": "a", "ttl": "1s"}])), "another check"),
    ] {
        let line = service_error(&service);
        assert!(line.starts_with("a.json:2:1: 'services[1]': ") && line.contains(wanted), "{wanted}: {line}");
    }
}

#[test]
fn services_of_several_files_add_up_and_need_their_own_ids() {
    let web = r#"{"services": [{"name": "web", "port": 80}]}"#;
    let second =
        r#"{"Services": [{"Name": "web", "id": "b", "port": 81, "Checks": [{"TTL": "1s", "name": null}]}]}"#;
    let loaded = checked(&[("a.json", web), ("b.json", second)], Vec::new()).1;
    assert_eq!((loaded.error(), loaded.config.services.len()), (None, 2));

    let lines = checked(&[("a.json", web), ("b.json", web)], Vec::new()).0;
    assert!(lines[0].starts_with("b.json:1:15: ") && lines[0].contains("at a.json:1:15"), "{lines:?}");
}

#[test]
fn checks_of_a_service_are_named_after_their_kind() {
    let checks = json!([{"http": "a"}, {"http": "b"}, {"ttl": "1s"}, {"name": "http-2", "tcp": "a:1"}]);
    let text = json!({"services": [{"name": "web", "port": 80, "checks": checks}]}).to_string();
    let config = checked(&[("a.json", &text)], Vec::new()).1.config;

    let names: Vec<_> = config.services[0].checks.iter().map(|check| check.name.as_str()).collect();
    assert_eq!(names, ["http", "http-3", "ttl", "http-2"]);
}

#[test]
fn check_of_the_node_needs_a_name_and_has_no_ttl() {
    assert!(first_line(r#"{"checks": [{"tcp": "a:1"}]}"#).contains("'name' is \"\""));
    for check in [json!({"name": "a", "ttl": "1s"}), json!({"name": "a", "tcp": "a:1", "remove_after": "1s"})]
    {
        assert!(first_line(&json!({"checks": [check]}).to_string()).contains("only a service's check"));
    }
}

#[test]
fn services_need_a_node_that_exchanges_state() {
    let line = |mut settings: Value| {
        settings["services"] = json!([{"name": "web", "port": 80}]);
        first_line(&settings.to_string())
    };
    let tags = |length| json!({"a": "x".repeat(length)});

    assert!(line(json!({"protocol": 2})).contains("protocol 2 cannot announce services"));
    assert_eq!(line(json!({"tags": tags(502)})), "Configuration is valid!");
    assert!(line(json!({"tags": tags(503)})).contains("509 bytes"));
    assert!(line(json!({"tags": tags(493), "checks": [{"name": "a", "run": "true"}]})).contains("509 bytes"));
}

#[test]
fn passwords_in_the_checks_of_services_are_not_shown() {
    let checks = json!([{"http": "http://user:hunter2@web/"}, {"HTTP": "user:hunter2@web/?to=http://a"}]);
    let text = json!({"services": [{"name": "web", "port": 80, "checks": checks}]}).to_string();
    let output = checked(&[("a.json", &text)], Vec::new()).0.join("\n");
    assert!(output.contains("http://(not shown)@web/") && !output.contains("hunter2"), "{output}");
}

#[test]
fn headers_of_checks_are_not_shown_even_if_they_are_invalid() {
    for (headers, wanted) in [
        (json!({"Authorization": "Bearer hunter2"}), r#""headers":"(not shown)""#),
        (json!("Authorization: Bearer hunter2"), "'headers' is not valid"),
        (json!({"Authorization: hunter2": ""}), "a character that HTTP does not allow"),
        (json!({"Authorization": "hunter2\r\nHost: a"}), "a character that HTTP does not allow"),
    ] {
        let checks = json!([{"name": "up", "http": "http://web/", "headers": headers}]);
        let services = json!([{"name": "web", "port": 80, "checks": checks}]);

        for settings in [json!({"checks": checks}), json!({"services": services})] {
            let output = checked(&[("a.json", &settings.to_string())], Vec::new()).0.join("\n");
            assert!(output.contains(wanted) && !output.contains("hunter2"), "{output}");
        }
    }
}

#[test]
fn data_dir_has_the_snapshot_unless_it_has_its_own_path_and_is_not_created() {
    let directory = Directory::private();
    let data_dir = directory.path().join("missing/data");
    let node = |more: &[_]| {
        let flags = [&[flag("data-dir", "data_dir", json!(data_dir))], more].concat();
        load(&sources(&[], flags), HostNames::Skip).into_config().expect("valid").node
    };

    assert_eq!(node(&[]).data_dir.as_ref(), Some(&data_dir));
    assert_eq!(node(&[]).snapshot_path, Some(data_dir.join("snapshot")));
    let own = directory.path().join("own");
    assert_eq!(node(&[flag("snapshot", "snapshot_path", json!(own))]).snapshot_path, Some(own));
    assert!(!directory.path().join("missing").exists());

    let line = first_line(r#"{"data_dir": "DIR/a.json/data"}"#);
    assert!(line.starts_with("a.json:1:14: 'data_dir': cannot use a.json/data"), "{line}");
}
