use std::num::NonZeroUsize;

use serde_json::{Value, json};
use serfdom_testing::Directory;

use crate::{Config, DnsAnswers, HostNames, Sources, load};

/// Loads these files of Consul beside the agent's own settings.
fn config(mut own: Value, files: &[(&str, &str)]) -> Config {
    let (consul, directory) = (Directory::new(), Directory::private());
    for (name, text) in files {
        consul.write(name, text);
    }
    own["consul_config_dir"] = json!(consul.path());

    let sources = Sources { files: vec![directory.write("a.json", &own.to_string())], ..Sources::default() };
    load(&sources, HostNames::Skip).into_config().expect("a valid configuration")
}

fn answers(only_passing: bool, limit: usize) -> DnsAnswers {
    DnsAnswers { only_passing, address_limit: NonZeroUsize::new(limit) }
}

#[test]
fn only_passing_and_the_limit_apply_in_each_form() {
    for file in [
        ("a.json", r#"{"dns_config": {"only_passing": true, "a_record_limit": 2}}"#),
        ("a.json", r#"{"DNS_Config": [{"Only_Passing": true}, {"a_record_limit": 2}]}"#),
        ("a.hcl", "dns_config {\n  only_passing = true\n  a_record_limit = 2\n}"),
        ("a.hcl", "dns_config = { only_passing = true }\ndns_config { a_record_limit = 2 }"),
    ] {
        let config = config(json!({}), &[file]);
        assert_eq!((config.dns_answers, config.warnings), (answers(true, 2), vec![]), "{file:?}");
    }
}

#[test]
fn later_file_overrides_one_key_and_the_agents_own_limit_overrides_all() {
    let files = [
        ("a.hcl", "dns_config { only_passing = true a_record_limit = 2 }"),
        ("b.json", r#"{"dns_config": {"only_passing": false, "a_record_limit": null}}"#),
    ];

    assert_eq!(config(json!({}), &files).dns_answers, answers(false, 2));
    assert_eq!(config(json!({"dns_address_limit": 1}), &files).dns_answers, answers(false, 1));
}

#[test]
fn warning_explains_a_key_only_if_it_changes_answers() {
    const HARMLESS: &str = "the agent reads only services";
    let own = json!({"node_name": "a", "dns_addr": ":53", "dns_domain": "corp", "site": "ams"});

    for (text, wanted) in [
        (r#"recursors = ["192.0.2.1"]"#, "'recursors' is ignored: the agent's DNS server refuses names"),
        ("recursors = []", HARMLESS),
        (r#"domain = "example""#, "set 'dns_domain'"),
        (r#"domain = "Consul.""#, HARMLESS),
        (r#"alt_domain = "corp""#, HARMLESS),
        (r#"datacenter = "dc1""#, "set 'consul_datacenter'"),
        (r#"datacenter = "ams""#, HARMLESS),
        (r#"node_name = "b""#, "another name in DNS"),
        (r#"node_name = "a""#, HARMLESS),
        ("ports { dns = 8600 }", "'ports.dns' is ignored: the agent only answers DNS queries at 'dns_addr'"),
        ("ports { dns = 53 }", HARMLESS),
        ("translate_wan_addrs = true", "no WAN addresses"),
        ("translate_wan_addrs = false", HARMLESS),
        (r#"dns_config { service_ttl { "*" = "5s" } }"#, "'dns_config.service_ttl' is ignored: all answers"),
        (r#"dns_config { service_ttl { "*" = "0s" } }"#, HARMLESS),
        ("dns_config { udp_answer_limit = 1 }", "set 'dns_address_limit'"),
        ("dns_config { enable_truncate = false }", "over TCP"),
        ("dns_config { enable_truncate = true }", HARMLESS),
        ("dns_config { allow_stale = true }", HARMLESS),
        (r#"dns_config { only_passing = "true" }"#, "write true or false"),
        ("dns_config { a_record_limit = -1 }", "write a number"),
        ("dns_config = 5", HARMLESS),
        (r#"log_level = "INFO""#, HARMLESS),
    ] {
        let warnings = config(own.clone(), &[("a.hcl", text)]).warnings;
        assert!(warnings.len() == 1 && warnings[0].contains(wanted), "{text}: {warnings:?}");
    }
}
