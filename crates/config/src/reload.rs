//! Compares the configuration of a running agent with a new one, and plans the changes.

use std::collections::BTreeSet;

use log::Level;
use serfdom::{Tags, settings_table as table};
use serfdom_discovery::check::Check;
use serfdom_discovery::definition::Definition;
use serfdom_discovery::locality::Locality;
use serfdom_templates::Template;

use crate::certificate::Certificate;
use crate::diagnostic::{Diagnostic, Fault, Kind};
use crate::evaluate::exposure::NO_DEPLOYS;
use crate::evaluated::{Config, DnsAnswers};
use crate::handlers::EventHandlers;
use crate::keys;
use crate::loading::Loaded;
use crate::service::deploy_settings;
use crate::tokens::{Token, hash};

/// What a running agent does with a new configuration.
#[derive(Debug)]
pub struct Plan {
    /// The new level. An invalid one leaves the level as it is.
    pub log_level: Result<Level, Diagnostic>,
    pub event_handlers: EventHandlers,
    pub retry_join: Vec<String>,
    /// `None` if a file stores the tags. They may be too long.
    pub tags: Option<Tags>,
    pub checks: Vec<Check>,
    pub services: Vec<Definition>,
    pub templates: Vec<Template>,
    pub tokens: Vec<Token>,
    /// A running agent applies only the failover sites and the minimum.
    pub locality: Locality,
    pub dns_answers: DnsAnswers,
    pub signals: SignalSettings,
    /// The certificate that the files have now. `None`: the HTTP listeners serve plain HTTP.
    pub tls: Option<Certificate>,
    pub disable_remote_maintenance: bool,
    pub write_disks: usize,
    pub warnings: Vec<String>,
    /// The keys that differ from the start, but that a running agent does not change.
    pub restart_for: Vec<String>,
    /// Errors about settings that the agent keeps as they are, such as a keyring file that was deleted.
    pub next_start_errors: Vec<Diagnostic>,
}

/// Which signals make the agent leave its cluster before it exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignalSettings {
    pub leave_on_interrupt: bool,
    pub leave_on_terminate: bool,
}

impl SignalSettings {
    pub fn of(config: &Config) -> Self {
        Self {
            leave_on_interrupt: !config.settings.skip_leave_on_interrupt,
            leave_on_terminate: config.settings.leave_on_terminate,
        }
    }
}

/// Plans a reload. `started` is the configuration of the start. After an error, nothing may change.
pub fn plan(started: &Config, loaded: Loaded) -> Result<Plan, Diagnostic> {
    let restart_for = changes_that_need_a_restart(started, &loaded.config);

    let mut log_level = Ok(loaded.config.log_level);
    let mut next_start_errors = Vec::new();
    for error in loaded.errors() {
        match error.fault {
            Some(Fault::LogLevel) => log_level = Err(error.clone()),
            // The agent rejects the tags together with the checks when it applies the plan.
            Some(Fault::TagSize) => {}
            None if concerns_only_the_next_start(error, &restart_for) => {
                next_start_errors.push(error.clone())
            }
            None => return Err(error.clone()),
        }
    }

    let config = loaded.config;
    check_tokens(&config.tokens, &started.settings.rpc_auth)?;
    // A key in the new configuration doesn't protect the running agent.
    if !started.node.exchanges_values
        && config.services.iter().any(|service| deploy_settings(service).is_some())
    {
        return Err(services_error(NO_DEPLOYS));
    }

    let signals = SignalSettings::of(&config);
    let has_tags_file = !started.settings.tags_file.is_empty() || !config.settings.tags_file.is_empty();
    Ok(Plan {
        log_level,
        event_handlers: config.event_handlers,
        retry_join: config.settings.retry_join,
        tags: if has_tags_file { None } else { Some(config.node.serf.tags) },
        checks: config.checks,
        services: config.services,
        templates: config.templates,
        tokens: config.tokens,
        locality: config.locality,
        dns_answers: config.dns_answers,
        signals,
        tls: config.tls,
        warnings: config.warnings,
        disable_remote_maintenance: config.disable_remote_maintenance,
        write_disks: config.write_disks,
        restart_for,
        next_start_errors,
    })
}

/// Checks the tokens against the `rpc_auth` of the running agent, which a reload does not change.
fn check_tokens(tokens: &[Token], rpc_auth: &str) -> Result<(), Diagnostic> {
    let running = hash(rpc_auth.as_bytes());
    let problem = if rpc_auth.is_empty() && !tokens.is_empty() {
        "the running agent has no 'rpc_auth', so clients need no token".to_owned()
    } else if let Some(token) = tokens.iter().find(|token| token.has_hash(&running)) {
        format!("the secret of '{}' is the running agent's 'rpc_auth', which has all rights", token.name)
    } else {
        return Ok(());
    };

    let text = format!("Invalid tokens: {problem}; restart the agent to apply the new 'rpc_auth'");
    Err(Diagnostic::new(Kind::Value, None, "tokens", text, ""))
}

/// The error for a plan that is valid, but leaves no room for the services that the running agent would have.
pub fn services_error(problem: &str) -> Diagnostic {
    Diagnostic::new(Kind::Value, None, "services", format!("Invalid services: {problem}"), "")
}

/// The keys that differ in a later configuration, but that a running agent does not change, sorted.
fn changes_that_need_a_restart(started: &Config, later: &Config) -> Vec<String> {
    let old = started.values.with_defaults();
    let new = later.values.with_defaults();

    let mut changed = BTreeSet::new();
    for row in table::rows() {
        if !row.reloads && old.get(row.key) != new.get(row.key) {
            changed.insert(row.key.to_owned());
        }
    }
    changed.into_iter().collect()
}

/// Whether an error is about a setting that is unchanged, and that the running agent does not evaluate again.
fn concerns_only_the_next_start(error: &Diagnostic, changed: &[String]) -> bool {
    if error.is_file_error() {
        return false;
    }

    let Some(row) = keys::row(error.setting()) else { return false };
    !row.reloads && !changed.iter().any(|other| other == row.key)
}

#[cfg(test)]
mod tests {
    use log::Level;
    use serde_json::{Value, json};
    use serfdom_testing::Directory;

    use super::{Plan, SignalSettings, plan};
    use crate::diagnostic::{Diagnostic, Kind};
    use crate::{Config, HostNames, Loaded, Sources, load};

    fn loaded(settings: &Value) -> Loaded {
        let directory = Directory::private();
        let file = directory.write("a.json", &settings.to_string());
        load(&Sources { files: vec![file], ..Sources::default() }, HostNames::Skip)
    }

    fn started(settings: &Value) -> Config {
        loaded(settings).into_config().expect("a valid configuration")
    }

    fn reload(before: &Value, after: &Value) -> Result<Plan, Diagnostic> {
        plan(&started(before), loaded(after))
    }

    #[test]
    fn plan_has_all_settings_that_reload() {
        let after = json!({
            "log_level": "debug", "role": "web", "tags": {"rack": "7"}, "retry_join": ["a, b"],
            "event_handlers": ["true"], "event_handler_patience": "0s", "event_handler_timeout": "2s",
            "event_handler_json": true, "leave_on_terminate": true, "skip_leave_on_interrupt": true,
            "checks": [{"name": "web", "run": "true"}],
            "templates": [{"name": "list", "from": "no.template"}],
            "MsgpackUseNewTimeFormat": true, "disable_remote_maintenance": true,
        });
        let plan = reload(&json!({}), &after).expect("accepted");

        assert_eq!(plan.log_level, Ok(Level::Debug));
        assert_eq!(json!(plan.tags), json!({"rack": "7", "role": "web"}));
        assert_eq!(plan.retry_join, ["a", "b"]);
        assert_eq!(plan.event_handlers, started(&after).event_handlers);
        assert_eq!(plan.event_handlers.list.len(), 1);
        assert_eq!(plan.checks[0].name, "web");
        assert_eq!(plan.templates.len(), 1);
        assert!(plan.disable_remote_maintenance);
        assert_eq!(plan.signals, SignalSettings { leave_on_interrupt: false, leave_on_terminate: true });
        assert!(plan.restart_for.is_empty(), "{:?}", plan.restart_for);
        assert_eq!(plan.next_start_errors, []);
    }

    #[test]
    fn removed_settings_return_to_their_defaults() {
        let before = json!({"log_level": "debug", "tags": {"a": "1"}, "leave_on_terminate": true});
        let plan = reload(&before, &json!({})).expect("accepted");

        assert_eq!(plan.log_level, Ok(Level::Info));
        assert_eq!(json!(plan.tags), json!({}));
        assert_eq!(plan.signals, SignalSettings { leave_on_interrupt: true, leave_on_terminate: false });
    }

    #[test]
    fn added_changed_and_removed_keys_need_a_restart() {
        let before = json!({"node_name": "a", "protocol": 4, "dns_domain": "same"});
        let after = json!({"node_name": "b", "gossip": {"gossip_nodes": 4}, "dns_domain": "same"});
        let plan = reload(&before, &after).expect("accepted");

        assert_eq!(plan.restart_for, ["gossip.gossip_nodes", "node_name", "protocol"]);
    }

    #[test]
    fn default_that_is_written_out_is_no_change() {
        let after = json!({"syslog_facility": "LOCAL0", "rpc_auth": "", "retry_interval": "0s"});
        let plan = reload(&json!({}), &after).expect("accepted");

        assert!(plan.restart_for.is_empty(), "{:?}", plan.restart_for);
    }

    #[test]
    fn settings_without_a_public_field_follow_their_rows() {
        let directory = Directory::new();
        let after = json!({"consul_config_dir": directory.path(), "consul_datacenter": "east"});
        let plan = reload(&json!({}), &after).expect("accepted");

        assert_eq!(plan.restart_for, ["consul_datacenter"]);
    }

    #[test]
    fn failover_reloads_but_site_and_zone_need_a_restart() {
        let after = json!({"site": "ams", "zone": "z", "site_failover": ["fra, ams", "lon", "fra"], "local_minimum": 2});
        let plan = reload(&json!({"site": "lon"}), &after).expect("accepted");

        assert_eq!(plan.restart_for, ["site", "zone"]);
        assert_eq!(plan.locality.failover, ["fra", "lon"]);
        assert_eq!(plan.locality.minimum, 2);
    }

    #[test]
    fn site_is_the_default_of_the_datacenter() {
        assert_eq!(started(&json!({"site": "ams"})).consul_datacenter, "ams");
        assert_eq!(started(&json!({"site": "ams", "consul_datacenter": "dc1"})).consul_datacenter, "dc1");
        assert_eq!(started(&json!({"tags": {"site": "ams"}})).consul_datacenter, "dc1");
    }

    #[test]
    fn tags_stay_if_either_configuration_has_a_tags_file() {
        let directory = Directory::new();
        let with_file = json!({"tags_file": directory.write("tags", r#"{"a": "1"}"#)});
        let with_tags = json!({"tags": {"b": "2"}});

        assert_eq!(reload(&with_file, &with_file).expect("accepted").tags, None);
        assert_eq!(reload(&with_file, &with_tags).expect("accepted").tags, None);
        assert_eq!(reload(&with_tags, &with_file).expect("accepted").tags, None);
    }

    #[test]
    fn error_in_a_file_rejects_the_reload() {
        // The invalid value is not stored, so `bind` seems to be unchanged.
        for after in [json!([]), json!({"unknown": 1}), json!({"bind": 5}), json!({"log_level": 5})] {
            let error = reload(&json!({}), &after).expect_err("rejected");
            assert_eq!(error.kind, Kind::Decode, "{after}");
        }

        let missing = Sources { files: vec!["no.json".into()], ..Sources::default() };
        let error = plan(&started(&json!({})), load(&missing, HostNames::Skip)).expect_err("rejected");
        assert_eq!(error.kind, Kind::Read);
    }

    #[test]
    fn invalid_change_rejects_the_reload() {
        for (after, key) in [
            (json!({"checks": [{"name": "a"}]}), "checks[0]"),
            (json!({"templates": [{"from": "x"}]}), "templates[0]"),
            (json!({"event_handlers": ["true", "a=b"]}), "event_handlers[1]"),
            (json!({"encrypt_key": "x"}), "encrypt_key"),
            (json!({"keyring_file": "no.keyring"}), "keyring_file"),
            (json!({"protocol": 9}), "protocol"),
            (json!({"tls_cert_file": "no.pem", "tls_key_file": "no.key"}), "tls_cert_file"),
            (json!({"dns_addr": ":7373"}), "dns_addr"),
            (json!({"gossip": {"probe_interval": "10ms"}}), "gossip.probe_interval"),
            (json!({"log_level": "loud", "log_format": "xml"}), "log_format"),
        ] {
            assert_eq!(reload(&json!({}), &after).expect_err(key).key, key);
        }
    }

    #[test]
    fn tokens_reload_unless_one_is_invalid() {
        let token = |name: &str, digit: &str| json!({"name": name, "sha256": digit.repeat(64)});
        let with = |tokens: Value| json!({"rpc_auth": "abc", "tokens": tokens});
        let before = with(json!([]));

        let plan = reload(&before, &with(json!([token("a", "1"), token("b", "2")]))).expect("accepted");
        assert_eq!(plan.tokens.len(), 2);
        assert!(plan.restart_for.is_empty(), "{:?}", plan.restart_for);

        let of_rpc_auth = json!({"name": "a", "sha256": crate::tokens::hash(b"abc")});
        for (after, key) in [
            (json!({"tokens": [token("a", "1")]}), "tokens"),
            (with(json!([token("a", "x")])), "tokens[0]"),
            (with(json!([of_rpc_auth])), "tokens[0]"),
            (with(json!([token("a", "1"), token("a", "2")])), "tokens[1]"),
            (with(json!([token("a", "f"), token("b", "F")])), "tokens[1]"),
        ] {
            assert_eq!(reload(&before, &after).expect_err(key).key, key);
        }
    }

    #[test]
    fn tokens_that_depend_on_a_new_rpc_auth_need_a_restart() {
        let token = json!({"name": "a", "sha256": crate::tokens::hash(b"old")});
        let after = json!({"rpc_auth": "new", "tokens": [token]});

        for before in [json!({}), json!({"rpc_auth": "old"})] {
            let error = reload(&before, &after).expect_err("rejected");
            assert!(error.key == "tokens" && error.text.contains("restart the agent"), "{error}");
        }

        let plan = reload(&json!({"rpc_auth": "other"}), &after).expect("accepted");
        assert_eq!(plan.restart_for, ["rpc_auth"]);
    }

    #[test]
    fn error_without_a_key_rejects_the_reload() {
        let misspelt =
            Sources { environment: vec![("SERF_ENCRYPT".into(), "x".into())], ..Sources::default() };
        let error = plan(&started(&json!({})), load(&misspelt, HostNames::Skip)).expect_err("rejected");

        assert!(error.text.starts_with("Unknown environment variable"), "{error}");
    }

    #[test]
    fn unchanged_setting_that_has_become_invalid_concerns_only_the_next_start() {
        let directory = Directory::new();
        let ring = directory.write("ring", r#"["MDEyMzQ1Njc4OWFiY2RlZg=="]"#);
        let running = started(&json!({"keyring_file": ring}));
        directory.write("ring", "damaged");

        let after = json!({"keyring_file": ring, "node_name": "other", "tags": {"a": "1"}});
        let plan = plan(&running, loaded(&after)).expect("accepted");

        let keys: Vec<_> = plan.next_start_errors.iter().map(|error| error.key.as_str()).collect();
        assert_eq!(keys, ["keyring_file"]);
        assert_eq!(plan.restart_for, ["node_name"]);
        assert_eq!(json!(plan.tags), json!({"a": "1"}));
    }

    #[test]
    fn unknown_log_level_is_skipped() {
        let plan = reload(&json!({}), &json!({"log_level": "loud", "retry_join": ["a"]})).expect("accepted");

        assert_eq!(plan.log_level.expect_err("unknown").key, "log_level");
        assert_eq!(plan.retry_join, ["a"]);
    }

    #[test]
    fn long_tags_do_not_reject_the_reload() {
        let after = json!({"tags": {"a": "x".repeat(600)}, "retry_join": ["a"]});
        let plan = reload(&json!({}), &after).expect("accepted");

        assert_eq!(plan.tags.expect("no tags file")["a"].len(), 600);
        assert_eq!(plan.retry_join, ["a"]);
        assert_eq!(plan.next_start_errors, []);
    }

    #[test]
    fn long_tags_do_not_reject_a_reload_with_checks() {
        // 500 bytes fit alone, but not with the name of the check.
        for length in [500, 600] {
            let check = json!({"name": "web", "run": "true"});
            let after = json!({"tags": {"a": "x".repeat(length)}, "checks": [check], "retry_join": ["a"]});
            assert!(loaded(&after).error().is_some(), "a start fails");

            let plan = reload(&json!({}), &after).expect("accepted");

            assert_eq!(plan.tags.expect("no tags file")["a"].len(), length);
            assert_eq!(plan.checks.len(), 1);
            assert_eq!(plan.retry_join, ["a"]);
            assert_eq!(plan.next_start_errors, []);
        }
    }
}
