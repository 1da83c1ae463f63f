//! Reads whole files and environments, and checks the errors and the resulting configuration.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::compress::Compression;
use serfdom_proto::wire::encrypt::Key;

use super::field::Field::{self, *};
use super::field::brief;
use super::file::FILE_MAX;
use super::row::{Effect, Row};
use super::value_type::ValueType;
use super::{Settings, SettingsError, parse, table};
use crate::config::Config;
use crate::testing::Directory;

fn config_of(text: &str) -> Config {
    Config::from_json(text).unwrap_or_else(|reason| panic!("{text}: {reason}"))
}

fn error(text: &str) -> String {
    Config::from_json(text).map(drop).unwrap_err().to_string()
}

fn env(pairs: &[(&str, &str)]) -> Result<Config, SettingsError> {
    let pairs = pairs.iter().map(|(name, value)| (name.into(), value.into()));
    Settings::new().variables(pairs)?.config()
}

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

#[test]
fn agent_file_configures_a_node() {
    let config = config_of(
        r#"{
        "node_name": "web-1", "bind": "127.0.0.1", "advertise": "10.0.0.1:7000", "profile": "wan", "protocol": 5,
        "tags": {"rack": "7"}, "role": "web", "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==",
        "snapshot_path": "/s", "rejoin_after_leave": true, "disable_name_resolution": true,
        "reconnect_timeout": "1h", "query_size_limit": 0, "user_event_size_limit": 900, "enable_compression": false,
        "rpc_addr": "127.0.0.1:7373", "event_handlers": ["x"], "mdns": {"interface": "eth0"}, "log_level": "debug",
        "gossip": {"label": "blue", "cidrs_allowed": ["10.0.0.0/8"], "probe_timeout": "250ms",
                   "suspicion_mult": 5, "Buddy": false}
    }"#,
    );
    assert_eq!(
        (config.gossip.name.clone(), config.bind),
        ("web-1".into(), "127.0.0.1:7946".parse().unwrap())
    );
    assert_eq!((config.advertise, config.advertise_port), ("10.0.0.1".parse().ok(), Some(7000)));
    assert_eq!(config.tags, [("rack", "7"), ("role", "web")].map(|(k, v)| (k.into(), v.into())).into());
    assert_eq!(config.gossip.keys, [Key::new(b"0123456789abcdef").unwrap()]);
    assert_eq!((config.protocol_version, config.rejoin_after_leave), (5, true));
    assert!(!config.enable_name_conflict_resolution && !config.gossip.compression && !config.gossip.buddy);
    assert_eq!(config.reconnect_timeout, Duration::from_secs(3600));
    assert_eq!((config.query_size_limit, config.user_event_size_limit), (1024, 900));
    assert_eq!((&config.gossip.label[..], config.gossip.suspicion_mult), (&b"blue"[..], 5));
    assert_eq!(config.gossip.allowed_networks.len(), 1);
    // The value of the profile.
    assert_eq!(config.gossip.probe_interval, Duration::from_secs(5));
    assert_eq!(config.gossip.probe_timeout, Duration::from_millis(250));
}

/// The rows that set a field, each with that field.
fn fields() -> impl Iterator<Item = (&'static Row, Field)> {
    table::rows().filter_map(|row| match row.effect {
        _ if matches!(row.key, "identity" | "trust_audit") && !cfg!(feature = "trust") => None,
        Effect::Field(field) => Some((row, field)),
        _ => None,
    })
}

/// A valid value that differs from the default, and the same as the text of a variable.
fn sample(key: &str, field: Field) -> (Value, String) {
    let default = field.get(&mut Config::lan("n"));
    let other = |min: Value, max: Value| if default.as_ref() == Some(&max) { min } else { max };
    let value = match field {
        Time(_, max, _) if max == Duration::MAX => "7s".into(),
        Time(min, max, _) | ZeroOrTime(min, max, _) => other(brief(min).into(), brief(max).into()),
        Version => 5.into(),
        Size(_, u64::MAX, _) => 7.into(),
        Size(min, max, _) | Factor(min, max, _) => other(min.into(), max.into()),
        Switch(_) | Off(_) | Fieldless => (default != Some(true.into())).into(),
        Tags => return (json!({"a": "b", "c": ""}), "a=b, c=".to_owned()),
        #[cfg(feature = "trust")]
        Text(..) if key == "identity" => {
            let admin = crate::trust::generate_admin_key().unwrap();
            crate::trust::create_credential(&admin, "n", "web").unwrap().to_text().as_str().into()
        }
        Text(..) | List(..) => {
            let text = match key {
                "profile" => "fast",
                "site" | "zone" => "ams",
                "bind" | "advertise" => "[::1]:80",
                "encrypt_key" => "MDEyMzQ1Njc4OWFiY2RlZg==",
                "gossip.compression" => "lzw",
                "gossip.checksums" => "crc32",
                _ => "10.0.0.0/8",
            };
            let is_list = matches!(field, List(..));
            let value = if is_list { Value::from_iter([text]) } else { text.into() };
            return (value, text.to_owned());
        }
    };
    let text = match &value {
        Value::String(text) => text.clone(),
        value => value.to_string(),
    };
    (value, text)
}

#[test]
fn each_row_has_its_own_variable() {
    let names: BTreeSet<_> = table::rows().map(Row::variable_name).collect();
    assert_eq!(names.len(), table::rows().count());
}

#[test]
fn only_secrets_can_come_from_a_file() {
    let variable = |name| table::variable(name).map(|variable| (variable.row.key, variable.names_file));
    assert_eq!(variable("SERF_RPC_AUTH_FILE"), Some(("rpc_auth", true)));
    assert_eq!(variable("SERF_TAGS_FILE"), Some(("tags_file", false)));
    assert_eq!(variable("SERF_CHECKS_FILE"), None);
}

#[test]
fn keys_of_the_agent_are_warnings_and_their_typos_are_errors() {
    let plain =
        table::rows().filter(|row| matches!(row.effect, Effect::Warning(_)) && !row.key.contains('.'));
    for key in plain.map(|row| row.key).chain(["mdns"]) {
        let settings = Settings::new().json(&json!({key: "x"}).to_string()).unwrap();
        assert_eq!((settings.values.len(), settings.warnings().len()), (0, 1), "{key}");
        assert!(Settings::new().set(key, "x").is_err(), "{key}");
        assert!(Settings::keys().iter().all(|setting| setting.key != key), "{key}");

        let typo = format!("{key}x");
        assert_eq!(
            error(&json!({&typo: "x"}).to_string()),
            format!("{typo}: unknown key; see Settings::keys")
        );
    }
    assert_eq!(error(r#"{"mdns.interface": "lo"}"#), "mdns.interface: unknown key; see Settings::keys");
}

#[test]
fn no_key_or_variable_is_dropped_silently() {
    for row in table::rows() {
        let (value, text) = match (row.effect, row.value_type) {
            (Effect::Field(field), _) => sample(row.key, field),
            (_, ValueType::Boolean) => (json!(true), "true".into()),
            (_, ValueType::Number) => (json!(7), "7".into()),
            (_, ValueType::Text | ValueType::Duration) => (json!("7s"), "7s".into()),
            _ => (json!(["a"]), "a".into()),
        };
        let file = row.key.rsplit('.').fold(value, |value, key| json!({key: value}));
        let variable = (format!("SERF_{}", row.variable_name()).into(), text.into());

        for result in
            [Settings::new().json(&file.to_string()), Settings::new().variables([variable].into_iter())]
        {
            match result {
                Ok(settings) => {
                    assert_eq!(settings.get(row.key).is_some(), settings.warnings().is_empty(), "{}", row.key)
                }
                Err(error) => {
                    let lacks_feature = !cfg!(feature = "trust") && error.reason.contains("feature 'trust'");
                    assert!(lacks_feature || matches!(row.effect, Effect::Error(_)), "{error}");
                }
            }
        }
    }
}

#[test]
fn invitation_needs_the_feature_trust() {
    for text in [r#"{"identity": "x"}"#, r#"{"trust_audit": true}"#] {
        let names_feature =
            Settings::new().json(text).is_err_and(|error| error.reason.contains("feature 'trust'"));
        assert_eq!(names_feature, !cfg!(feature = "trust"), "{text}");
    }
}

#[test]
fn site_and_zone_are_settings_of_the_node() {
    let config =
        config_of(r#"{"site": "ams", "zone": "ams-2", "site_failover": ["fra"], "local_minimum": 2}"#);

    assert_eq!((config.site.as_deref(), config.zone.as_deref()), (Some("ams"), Some("ams-2")));
    assert!(config.tags.is_empty());
}

#[test]
fn variable_with_an_invalid_site_or_zone_is_ignored() {
    let config =
        env(&[("SERF_NODE_NAME", "n"), ("SERF_SITE", "New York"), ("SERF_ZONE", "example.com")]).unwrap();

    assert!(config.site.is_none() && config.zone.is_none());
}

#[test]
fn role_overrides_the_tag_in_any_order() {
    for text in [r#"{"role": "a", "tags": {"role": "b"}}"#, r#"{"tags": {"role": "b"}, "role": "a"}"#] {
        assert_eq!(config_of(text).tags["role"], "a", "{text}");
    }
}

#[test]
fn spaces_separate_the_items_of_a_variable_unless_its_row_is_verbatim() {
    let parsed = |key| table::find(key).expect(key).parse_variable("a b,c");
    assert_eq!(parsed("gossip.cidrs_allowed"), Ok(json!(["a", "b", "c"])));
    assert_eq!(parsed("gossip.disable_tcp_pings_for_node"), Ok(json!(["a b", "c"])));
}

#[test]
fn every_key_sets_its_own_field_from_file_and_variable() {
    let mut seen = vec![format!("{:?}", Config::lan("n"))];
    for (row, field) in fields() {
        let (json, text) = sample(row.key, field);
        let mut file = Settings::new();
        file.set(row.key, json).expect(row.key);
        let variable = [(format!("SERF_{}", row.variable_name()).into(), text.into())];
        let variable = Settings::new().variables(variable.into_iter()).expect(row.key);
        assert_eq!(file.get(row.key), variable.get(row.key), "{}", row.key);
        let mut config = Config::lan("n");
        row.apply(&mut config, file.get(row.key).expect(row.key)).expect(row.key);
        let shown = format!("{config:?}");
        let has_field = !matches!(row.key, "profile" | "keyring_create");
        assert_eq!(!seen.contains(&shown), has_field, "{}", row.key);
        seen.push(shown);
    }
}

/// Otherwise a profile's own values could not be written into a file.
#[test]
fn profile_values_are_in_range_and_consistent() {
    for profile in ["lan", "wan", "local", "fast"] {
        let mut config = parse::profile(profile, "n").unwrap();
        assert_eq!(Settings::new().apply(&mut config), Ok(()));
        for (row, field) in fields() {
            if let Some(value) = field.get(&mut config) {
                row.apply(&mut config.clone(), &value).expect(row.key);
            }
        }
    }
}

#[test]
fn later_values_replace_earlier_ones_but_tags_are_merged() {
    let settings = Settings::new()
        .json(r#"{"node_name": "a", "tags": {"x": "1", "y": "1"}, "gossip": {"gossip_nodes": 5, "cidrs_allowed": ["::/0"]}}"#)
        .and_then(|s| s.json(r#"{"node_name": "b", "tags": {"y": "2"}, "profile": null, "role": ""}"#))
        .and_then(|s| s.json(r#"{"gossip": {"cidrs_allowed": ["10.0.0.0/8"]}}"#))
        .unwrap();
    let networks = |settings: &Settings| settings.config().unwrap().gossip.allowed_networks.len();
    assert_eq!(networks(&settings), 1);
    // The agent merges lists, too.
    let mut merged = settings.clone();
    merged.merge(settings.clone());
    assert_eq!(networks(&merged), 2);
    let config = settings.config().unwrap();
    assert_eq!((config.gossip.name.clone(), config.gossip.gossip_nodes), ("b".into(), 5));
    assert_eq!(config.tags, [("x", "1"), ("y", "2")].map(|(k, v)| (k.into(), v.into())).into());
}

#[test]
fn variables_are_read_as_people_type_them() {
    let directory = Directory::new();
    let key = directory.write("key", &format!("\u{feff}{KEY} \r\n")).display().to_string();
    let config = env(&[
        ("SERF_TAGS", "\"role=web, rack=7\"\r"),
        ("SERF_DISABLE_COORDINATES", "True"),
        ("SERF_GOSSIP_CIDRS_ALLOWED", r#"["::/0"]"#),
        ("SERF_ENCRYPT_KEY_FILE", &key),
        ("SERF_START_JOIN", r#"["a"]"#),
        ("SERF_RETRY_JOIN", "'b c,d'"),
        ("SERF_RETRY_INTERVAL", "2s"),
        ("SERF_RETRY_MAX_ATTEMPTS", "3"),
        ("SERF_REPLAY_ON_JOIN", "yes"),
    ])
    .unwrap();
    assert_eq!(config.tags, [("rack", "7"), ("role", "web")].map(|(k, v)| (k.into(), v.into())).into());
    assert!(config.disable_coordinates && config.replay_events);
    assert_eq!((config.gossip.allowed_networks.len(), config.gossip.keys.len()), (1, 1));
    assert_eq!(config.join.start, ["a"]);
    assert_eq!(config.join.retry, ["b", "c", "d"]);
    assert_eq!((config.join.retry_interval.as_secs(), config.join.retry_max_attempts), (2, 3));
}

#[test]
fn setting_without_effect_is_a_warning() {
    let variable = |name: &str| Settings::new().variables([(name.into(), "1".into())].into_iter());
    let mut set = Settings::new();
    set.set("gossip.strict_members", true).unwrap();
    for (settings, warning) in [
        (
            Settings::new().json(r#"{"gossip": {"Replay_Window": 9}}"#),
            "'gossip.replay_window' has no effect: ",
        ),
        (variable("SERF_GOSSIP_STRICT_NETWORKS"), "'gossip.strict_networks' has no effect: "),
        (Ok(set), "'gossip.strict_members' has no effect: "),
        (variable("SERF_ENCRYPT"), "SERF_ENCRYPT: is ignored; use "),
        (
            variable("SERF_RETRYJOIN"),
            "SERF_RETRYJOIN: is not a known variable; did you mean SERF_RETRY_JOIN?",
        ),
        (Settings::new().json(r#"{"discover": "a"}"#), "only the agent has multicast DNS"),
        (Settings::new().json(r#"{"retry_interval": 5}"#), "is ignored: it must be a duration, not 5"),
        (Settings::new().json("{} x"), "text after the configuration object"),
    ] {
        let settings = settings.unwrap();
        assert!(matches!(settings.warnings(), [only] if only.contains(warning)), "{:?}", settings.warnings());
    }
}

#[test]
fn variables_of_handlers_commands_and_kubernetes_cause_no_warning() {
    let of_others = "EVENT SELF_NAME SELF_ROLE TAG_ROLE USER_EVENT USER_LTIME QUERY_NAME QUERY_LTIME FILE \
                     CONFIG_ENV PORT PORT_7946_TCP SERVICE_HOST SERVICE_PORT";
    let variables = of_others.split(' ').map(|name| (format!("SERF_{name}").into(), "1".into()));
    let settings = Settings::new().variables(variables).unwrap();
    assert!(settings.warnings().is_empty(), "{:?}", settings.warnings());
}

#[test]
fn node_name_defaults_to_host_name() {
    assert!(!config_of("{}").gossip.name.as_bytes().is_empty());
}

#[test]
fn errors_name_the_key_and_the_remedy() {
    for (text, reason) in [
        ("{", "settings: EOF while parsing an object at line 1 column 1"),
        ("[]", "settings: must be an object: {\"node_name\": ...}"),
        (r#"{"nope": 1}"#, "nope: unknown key; see Settings::keys"),
        (r#"{"gossip": {"nope": 1}}"#, "gossip.nope: unknown key; see Settings::keys"),
        (r#"{"gossip": {"gossip.buddy": true}}"#, "gossip.gossip.buddy: unknown key; see Settings::keys"),
        (r#"{"gossip.buddy": 1}"#, "gossip.buddy: must be a boolean, not a number"),
        (r#"{"gossip": 1}"#, "gossip: must be an object"),
        (r#"{"profile": "slow"}"#, "profile: must be one of lan, wan, local, fast, not \"slow\""),
        (
            r#"{"bind": "web-1"}"#,
            "bind: must be an IP address such as 10.0.0.1 or 10.0.0.1:7946, not \"web-1\"",
        ),
        (
            r#"{"interface": "eth0"}"#,
            "interface: only the agent supports this key; set 'bind' to the address",
        ),
        (
            r#"{"encrypt_key": "secret"}"#,
            "encrypt_key: must be a key in base64; create one with `serf keygen`",
        ),
        (
            r#"{"encrypt_key": "c2VjcmV0"}"#,
            "encrypt_key: must be a key of 16, 24 or 32 bytes in base64, not 6",
        ),
        (r#"{"reconnect_timeout": 5}"#, "reconnect_timeout: must be a string with a duration, not a number"),
        (r#"{"gossip": {"buddy": "yes"}}"#, "gossip.buddy: must be a boolean, not a string"),
        (
            r#"{"gossip": {"suspicion_mult": 4294967296}}"#,
            "gossip.suspicion_mult: must be a whole number, 1 to 1000, not 4294967296",
        ),
        (r#"{"gossip": {"reap_interval": "-1s"}}"#, "gossip.reap_interval: must be 100ms to 1h, not -1s"),
        (r#"{"tags": {"a": 1}}"#, "tags: [a] must be a string, not a number"),
        (
            r#"{"gossip": {"probe_interval": "200ms"}}"#,
            "gossip.probe_interval: 'gossip.probe_timeout' must be shorter than 'gossip.probe_interval', but 500ms \
             is not shorter than 200ms; 'probe_timeout' has the profile's value; set both",
        ),
        (
            r#"{"gossip": {"coalesce_period": "1s", "quiescent_period": "2s"}}"#,
            "gossip.quiescent_period: 'gossip.quiescent_period' must be shorter than 'gossip.coalesce_period', or \
             the same, but 2s is not shorter than 1s",
        ),
        (
            r#"{"gossip": {"compression": ["lzw", "x"]}}"#,
            "gossip.compression: has an unknown compression \"x\": expected one of lzw, lz4, snappy, zstd, brotli",
        ),
        (
            r#"{"gossip": {"cidrs_allowed": ["x"]}}"#,
            "gossip.cidrs_allowed: has an invalid network \"x\": expected an address and a prefix length, such as \
             10.0.0.0/8",
        ),
    ] {
        assert_eq!(error(text), reason);
    }
    for (variable, value, reason) in [
        ("SERF_GOSSIP_NOPE", "1", "unknown key; see Settings::keys"),
        ("SERF_INTERFACE", "eth1", "only the agent supports this key; set 'bind' to the address"),
        ("SERF_GOSSIP_GOSSIP_NODES", "many", "must be 1 to 64, not \"many\""),
        ("SERF_TAGS", "web", "must be tags such as role=web,rack=7, not \"web\""),
        ("SERF_DISABLE_COORDINATES", "2", "must be true or false, not \"2\""),
    ] {
        assert_eq!(env(&[(variable, value)]).unwrap_err().to_string(), format!("{variable}: {reason}"));
    }
    // Unknown variables and empty values are not errors.
    env(&[("SERF_RPC_ADDR", "x"), ("SERF_EVENT", "member-join"), ("SERF_BIND", "")]).unwrap();
}

#[test]
fn keys_are_read_from_the_keyring_file_and_never_printed() {
    let directory = Directory::new();
    let ring = directory.path().join("ring");
    let settings = |more: &str| {
        let path = ring.display();
        Settings::new().json(&format!("{{\"keyring_file\": \"{path}\" {more}}}")).unwrap()
    };
    let failed = |more: &str| settings(more).config().map(drop).unwrap_err().to_string();
    assert!(failed("").ends_with("No such file or directory (os error 2)"), "{}", failed(""));
    // With `keyring_create`, the file is created from the key, but only if it does not exist.
    let create = format!(r#", "encrypt_key": "{KEY}", "keyring_create": true"#);
    assert_eq!(settings(&create).config().unwrap().gossip.keys.len(), 1);
    assert!(!format!("{:?}", settings(&create)).contains(KEY));
    directory.write("ring", &format!(r#"["{KEY}", "MDEyMzQ1Njc4OWFiY2RlZmdoaWprbG1u"]"#));
    assert_eq!(settings(&create).config().unwrap().gossip.keys.len(), 2);
    assert_eq!(settings("").config().unwrap().gossip.keys.len(), 2);
    let both = format!(r#", "encrypt_key": "{KEY}""#);
    assert!(failed(&both).ends_with("conflicts with 'encrypt_key': remove one, or set 'keyring_create'"));
    directory.write("ring", "[]");
    assert!(failed("").ends_with("has no keys: add one, or remove 'keyring_file'"));
    directory.write("ring", r#"["secret"]"#);
    assert!(failed("").ends_with("must be a key in base64; create one with `serf keygen`"));
}

#[test]
fn errors_name_the_file() {
    let directory = Directory::new();
    let path = directory.write("node.json", r#"{"bind": 5}"#);
    let error = Config::from_file(&path).map(drop).unwrap_err();
    assert_eq!(error.place, format!("{}: bind", path.display()));
    let error = Config::from_file(directory.path().join("gone")).map(drop).unwrap_err().to_string();
    assert!(error.contains("gone: No such file"), "{error}");
    let path = directory.write("large", &" ".repeat(FILE_MAX as usize + 1));
    let error = Config::from_file(path).map(drop).unwrap_err().to_string();
    assert!(error.contains("more than 1048576 bytes"), "{error}");
}

/// HashiCorp's agent accepts such values, so files may contain them.
#[test]
fn keys_outside_of_gossip_follow_hashicorps_agent() {
    let config = config_of(
        r#"{"reconnect_timeout": "-5s", "tombstone_timeout": "0s", "protocol": -1,
        "query_size_limit": 99.9, "query_response_size_limit": -1}"#,
    );
    assert_eq!((config.reconnect_timeout, config.protocol_version), (Duration::ZERO, 4));
    assert_eq!(config.tombstone_timeout, Duration::from_secs(24 * 3600));
    assert_eq!((config.query_size_limit, config.query_response_size_limit), (99, 0));
}

#[test]
fn available_codecs_depend_on_build_features() {
    for algorithm in Compression::ALL {
        let result = Settings::new().json(&format!(r#"{{"gossip": {{"compression": ["{algorithm}"]}}}}"#));
        if algorithm.is_built() {
            assert_eq!(result.unwrap().config().unwrap().gossip.algorithms, [algorithm]);
        } else {
            let reason = format!(
                "has an unavailable compression \"{algorithm}\": this build lacks the feature '{algorithm}'"
            );
            assert_eq!(result.unwrap_err().reason, reason);
        }
    }
    let built: Vec<_> = Checksum::ALL.into_iter().filter(|checksum| checksum.is_built()).collect();
    let names: Vec<_> = built.iter().map(ToString::to_string).collect();
    assert_eq!(env(&[("SERF_GOSSIP_CHECKSUMS", &names.join(","))]).unwrap().gossip.checksums, built);
}

#[test]
fn mistyped_ban_of_remote_maintenance_takes_effect() {
    let settings = Settings::new().json(r#"{"disable_remote_maintenance": "ture"}"#).unwrap();
    assert!(settings.warnings()[0].contains("is taken as true"));
    assert!(settings.config().unwrap().disable_remote_maintenance);
}
