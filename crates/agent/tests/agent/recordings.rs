//! Compares the parsers for configurations, keyrings and event handlers with recordings of HashiCorp's agents
//! that read the same input.

#![allow(deprecated, reason = "the banner and the levels of the log have no other public path")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde_json::Value;
use serfdom_agent::config::keyring::load_keyring;
use serfdom_agent::config::{Config, HostNames, Sources, load};
use serfdom_agent::events::{EventFilter, EventHandler};
use serfdom_agent::logging::console::banner;
use serfdom_agent::logging::parse_level;
use serfdom_testing::Directory;

fn entries(file: &str) -> Vec<Value> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(file);
    serde_json::from_slice(&fs::read(path).expect("test data")).expect("a list")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Starts as far as possible without a node. Returns what an agent prints before its log, and the
/// configuration if it is valid.
fn start(directory: &Directory, config_text: &str) -> (String, Option<Config>) {
    let path = directory.write("CONFIG", config_text);
    // Relative paths in the configurations are relative to the directory.
    let written: Value = serde_json::from_str(config_text).unwrap_or_default();
    let inside = |key: &'static str| {
        let path = directory.path().join(written[key].as_str()?).display().to_string();
        Some(("", key, path.into()))
    };
    let flags = ["keyring_file", "tags_file"].into_iter().filter_map(inside).collect();
    let loaded = load(&Sources { files: vec![path], flags, ..Sources::default() }, HostNames::Resolve);
    let mut output = String::new();
    for warning in loaded.diagnostics.iter().filter(|diagnostic| !diagnostic.is_error()) {
        output += &format!("==> {}\n", warning.startup_message());
    }
    if let Some(error) = loaded.error() {
        return (output + &format!("==> {}\n", error.startup_message()), None);
    }
    let config = loaded.config;
    output += &banner(&config, config.node.bind, None);
    (output, Some(config))
}

/// Intended differences, with the expected output. HashiCorp's agent rejects comments, and ignores the two keys.
const DIFFERENT: [(&str, &str); 3] = [
    ("comment", "Message Compression Enabled: true\n"),
    ("enable-compression-false", "Message Compression Enabled: false\n"),
    (
        "validate-node-names-bad",
        "==> Failed to start the Serf agent: Error creating Serf: Node name contains invalid characters",
    ),
];

#[test]
fn configurations_are_accepted_and_rejected_as_recorded() {
    let directory = Directory::new();
    for (name, content) in [
        ("good.keyring", r#"["MDEyMzQ1Njc4OWFiY2RlZg=="]"#),
        ("empty.keyring", "[]"),
        ("notjson.keyring", "not json"),
        ("badkey.keyring", r#"["AAAA"]"#),
        ("notb64.keyring", r#"["***"]"#),
        ("good.tags", r#"{"role": "stored"}"#),
        ("bad.tags", "[]"),
    ] {
        directory.write(name, content);
    }
    let (_, running) = start(&directory, "{}");
    compare("defaults", &running.expect("nothing is wrong with it"), &Value::Null);
    let shorten = |output: &str| output.replace(&format!("{}/", directory.path().display()), "");
    for entry in entries("config_examples.json").iter().skip(1) {
        let (name, theirs) = (text(&entry["name"]), &entry["decoded"]["0.10"]);
        let (output, running) = start(&directory, text(&entry["config_text"]));
        let output = shorten(&output);
        if let Some((_, ours)) = DIFFERENT.iter().find(|(different, _)| *different == name) {
            assert!(output.contains(ours), "{name}: {output}");
            continue;
        }
        // Some configurations were not run, because they would have used the default ports. They
        // count as accepted.
        let accepted = theirs["accepted"].as_bool().unwrap_or(true);
        assert_eq!(running.is_some(), accepted, "{name}: {output}");
        match running {
            Some(config) => {
                compare(name, &config, &theirs["differs_from_defaults"]);
                for (label, value) in theirs["banner"].as_object().into_iter().flatten() {
                    let value = text(value).replace("(host name)", &config.settings.node_name);
                    let shown = [format!("{label}: {value}\n"), format!("{label}: '{value}'\n")];
                    assert!(shown.iter().any(|line| output.contains(line)), "{name}: {label} in {output}");
                }
            }
            None => assert_same_error(name, &output, text(&theirs["error_output"])),
        }
        for warning in theirs["warnings"].as_array().into_iter().flatten() {
            assert!(output.contains(text(warning)), "{name}: {warning} in {output}");
        }
    }
}

/// Compares error messages. They are the same, except for errors in the structure of a file, which the JSON
/// parser words.
fn assert_same_error(name: &str, ours: &str, theirs: &str) {
    let structural = ["decoding failed", "expected a map", "invalid character", "unmarshal", "EOF"];
    let structural = structural.iter().any(|words| theirs.contains(words));
    if structural {
        let prefix = theirs.split_once("': ").map_or("", |(prefix, _)| prefix);
        assert!(ours.starts_with(prefix), "{name}: {ours}");
        let last = theirs.lines().last().unwrap_or_default();
        let keys = match last.split_once("has invalid keys: ") {
            Some((_, keys)) => keys,
            None => last.split('\'').nth(1).unwrap_or_default(),
        };
        // Only the first error is reported.
        assert!(keys.split(", ").any(|key| ours.contains(key)), "{name}: {keys} in {ours}");
    } else {
        for line in theirs.lines() {
            assert!(ours.contains(line), "{name}: {line} in {ours}");
        }
    }
}

/// Compares a configuration with the recorded one. The recording only has settings that differ
/// from the defaults.
fn compare(name: &str, config: &Config, theirs: &Value) {
    let defaults = entries("config_examples.json").remove(0)["decoded"]["0.10"].take();
    let value = |field: &str| match &theirs[field] {
        Value::Null => defaults[field].clone(),
        other => other.clone(),
    };
    let string = |field: &str| Some(text(&value(field)).to_owned()).filter(|text| !text.is_empty());
    let switch = |field: &str| value(field).as_bool().unwrap_or(false);
    let number = |field: &str| value(field).as_u64().expect("a number");
    let list = |field: &str| -> Vec<String> {
        value(field).as_array().into_iter().flatten().map(|item| text(item).to_owned()).collect()
    };
    // Zero means the default of the library. No duration here can be negative.
    let time = |field: &str, default: u64| match value(field).as_i64().expect("a number") {
        0 => Duration::from_secs(default),
        nanos => Duration::from_nanos(nanos.max(0).unsigned_abs()),
    };
    let at_least = |seconds: u64, time: Duration| time.max(Duration::from_secs(seconds));

    if let Some(node_name) = string("NodeName") {
        assert_eq!(config.settings.node_name, node_name, "{name}");
    }
    let mut tags: BTreeMap<String, String> = BTreeMap::new();
    for (key, tag) in value("Tags").as_object().into_iter().flatten() {
        tags.insert(key.clone(), text(tag).to_owned());
    }
    tags.extend(string("Role").map(|role| ("role".to_owned(), role)));
    if config.settings.tags_file.is_empty() {
        assert_eq!(config.node.tags, tags, "{name}");
    }
    assert_eq!(config.log_level, parse_level(text(&value("LogLevel"))).expect("a level"), "{name}");
    assert_eq!(Some(&config.settings.rpc_addr), string("RPCAddr").as_ref(), "{name}");
    let set = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    assert_eq!(set(&config.settings.rpc_auth), string("RPCAuthKey"), "{name}");
    assert_eq!(set(&config.settings.encrypt_key), string("EncryptKey"), "{name}");
    assert_eq!(u64::from(config.node.protocol_version), number("Protocol"), "{name}");
    assert_eq!(config.settings.replay_on_join, switch("ReplayOnJoin"), "{name}");
    assert_eq!(config.node.query_response_size_limit as u64, number("QueryResponseSizeLimit"), "{name}");
    assert_eq!(config.node.query_size_limit as u64, number("QuerySizeLimit"), "{name}");
    assert_eq!(config.node.user_event_size_limit as u64, number("UserEventSizeLimit"), "{name}");
    assert_eq!(config.settings.start_join, list("StartJoin"), "{name}");
    assert_eq!(config.settings.retry_join, list("RetryJoin"), "{name}");
    assert_eq!(config.settings.retry_max_attempts as u64, number("RetryMaxAttempts"), "{name}");
    assert_eq!(config.settings.retry_interval.to_std(), at_least(1, time("RetryInterval", 30)), "{name}");
    assert_eq!(config.node.broadcast_timeout, at_least(1, time("BroadcastTimeout", 5)), "{name}");
    let handlers = list("EventHandlers");
    let handlers = handlers.iter().flat_map(|spec| EventHandler::parse_list(spec).expect("valid"));
    assert_eq!(config.event_handlers.list, handlers.collect::<Vec<_>>(), "{name}");
    assert_eq!(config.profile.to_string(), text(&value("Profile")), "{name}");
    assert_eq!(config.node.snapshot_path, string("SnapshotPath").map(PathBuf::from), "{name}");
    assert_eq!(config.node.rejoin_after_leave, switch("RejoinAfterLeave"), "{name}");
    assert_eq!(config.settings.leave_on_terminate, switch("LeaveOnTerm"), "{name}");
    assert_eq!(config.settings.skip_leave_on_interrupt, switch("SkipLeaveOnInt"), "{name}");
    assert_eq!(set(&config.settings.discover), string("Discover"), "{name}");
    assert_eq!(set(&config.settings.interface), string("Interface"), "{name}");
    assert_eq!(config.node.reconnect_interval, time("ReconnectInterval", 30), "{name}");
    assert_eq!(config.node.reconnect_timeout, time("ReconnectTimeout", 24 * 3600), "{name}");
    assert_eq!(config.node.tombstone_timeout, time("TombstoneTimeout", 24 * 3600), "{name}");
    assert_eq!(!config.node.enable_name_conflict_resolution, switch("DisableNameResolution"), "{name}");
    assert_eq!(config.node.disable_coordinates, switch("DisableCoordinates"), "{name}");
    assert_eq!(config.settings.enable_syslog, switch("EnableSyslog"), "{name}");
    assert_eq!(Some(&config.settings.syslog_facility), string("SyslogFacility").as_ref(), "{name}");
    assert_eq!(set(&config.settings.statsite_addr), string("StatsiteAddr"), "{name}");
    assert_eq!(set(&config.settings.statsd_addr), string("StatsdAddr"), "{name}");
}

#[test]
fn keyrings_are_accepted_and_rejected_as_recorded() {
    let directory = Directory::new();
    let mut seen = 0;
    for entry in entries("keyring.json") {
        let (name, file_text) = (text(&entry["name"]), text(&entry["file_text"]));
        let decoded = &entry["decoded"];
        if name.ends_with("/keygen") {
            continue;
        }
        seen += 1;
        let path = directory.write("keyring", file_text);
        let result = load_keyring(&path);
        match decoded["keys"].as_array() {
            Some(keys) => {
                let result: Vec<_> =
                    result.expect(name).iter().map(|key| Base64::encode_string(key.as_bytes())).collect();
                assert_eq!(result, keys.iter().map(text).collect::<Vec<_>>(), "{name}");
            }
            None => {
                let error = format!("==> Failed to setup the Serf agent: {}", result.expect_err(name));
                let theirs = text(&decoded["agent_output"]["0.10"][0]);
                // The JSON parser has its own words.
                let theirs = theirs.split("invalid character").next().unwrap_or_default();
                assert!(error.starts_with(theirs), "{name}: {error}");
            }
        }
        if !decoded["primary"].is_null() {
            // HashiCorp's agent wrote this file. Writing the same keys must produce the same bytes.
            let keys = load_keyring(&path).expect(name);
            serfdom::write_keyring(&path, &keys).expect(name);
            assert_eq!(fs::read_to_string(&path).expect(name), file_text, "{name}");
        }
    }
    assert!(seen > 10);
}

#[test]
fn handlers_and_filters_are_parsed_as_recorded() {
    let mut seen = 0;
    for entry in entries("event_handlers.json") {
        let (name, input) = (text(&entry["name"]), text(&entry["input"]));
        let Some(expected) = entry["decoded"].as_array() else { continue };
        let valid = expected.iter().all(|item| item["valid"] == true);
        let expected: Vec<_> = expected
            .iter()
            .map(|item| {
                (text(&item["event"]), text(&item["name"]), text(&item["script"]), text(&item["string"]))
            })
            .collect();
        match text(&entry["kind"]) {
            "handler_spec" => match EventHandler::parse_list(input) {
                Ok(handlers) => {
                    assert!(valid, "{name}");
                    let parsed = handlers.iter().map(|h| (h.filter.kind, h.filter.name.as_str(), &*h.script));
                    assert!(
                        parsed.eq(expected.iter().map(|&(kind, name, script, _)| (kind, name, script))),
                        "{name}"
                    );
                }
                Err(error) => {
                    assert!(!valid, "{name}");
                    let error = error.to_string();
                    assert!(expected.iter().any(|(.., string)| error.starts_with(string)), "{name}: {error}");
                }
            },
            "event_filter" => match EventFilter::parse_list(input) {
                Ok(filters) => {
                    assert!(valid, "{name}");
                    let parsed = filters.iter().map(|filter| (filter.kind, filter.name.as_str()));
                    assert!(parsed.eq(expected.iter().map(|&(kind, name, ..)| (kind, name))), "{name}");
                }
                Err(_) => assert!(!valid, "{name}"),
            },
            _ => continue,
        }
        seen += 1;
    }
    assert!(seen > 20);
}
