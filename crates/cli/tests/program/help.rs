//! The help of subcommands.

use std::process::Command;

use crate::agents::Program;

/// What `serf LINE` prints to both streams. It must exit with `code`.
fn printed(line: &str, code: i32) -> String {
    let mut command = Command::new(Program::Ours.path());
    let output = command.args(line.split(' ')).env("SERF_RPC_ADDR", "127.0.0.1:0").output().expect("it runs");
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8")
}

/// The first word of each entry under a heading.
fn entries<'a>(help: &'a str, heading: &str) -> Vec<&'a str> {
    let section = help.split("\n\n").skip_while(|text| *text != heading).nth(1).unwrap_or_default();
    let entries = section.lines().filter(|line| !line.starts_with("   "));
    entries.filter_map(|line| line.trim_start_matches([' ', '-']).split([' ', '=']).next()).collect()
}

#[test]
fn subcommand_help_shows_only_its_own_flags_and_examples() {
    for (line, topic, flags) in [
        ("kv put -h", "kv put", "file flags copies"),
        ("help kv put", "kv put", "file flags copies"),
        ("kv -file get -h put", "kv put", "file flags copies"),
        ("-h kv get", "kv get", ""),
        ("kv -format=json -nosuch get --help", "kv get", ""),
        ("kv -dry-run import -h", "kv import", "copies dry-run replace"),
        ("services weight -h", "services weight", "node where dry-run allow-outage cluster"),
        ("services -tag pass list weight -h", "services list", "tag local"),
    ] {
        let help = printed(line, 0);
        assert!(help.starts_with(&format!("Usage: serf {topic} [options]")), "{line}: {help}");

        let mut own = entries(&help, "Options:");
        own.retain(|flag| *flag != "format");
        assert_eq!(own.join(" "), flags, "{line}");
        assert_eq!(
            entries(&help, "Common options:"),
            ["rpc-addr", "errors-stderr", "rpc-auth", "rpc-auth-file"]
        );

        let examples = help.matches(&format!("\n  $ serf {topic}")).count();
        assert!(examples > 0 && examples == help.matches("\n  $ ").count(), "{line}: {help}");
    }
}

#[test]
fn help_without_a_known_subcommand_lists_them_all() {
    for line in ["services -h", "services web -h", "services -tag weight -h", "help services nosuch"] {
        let help = printed(line, 0);
        assert_eq!(
            entries(&help, "Subcommands:").join(" "),
            "list watch register deregister forget minimum pass fail weight"
        );
        assert_eq!(entries(&help, "Options:"), ["format"], "{line}");
    }
}

#[test]
fn usage_error_points_to_the_help_of_the_subcommand() {
    for (line, topic) in [
        ("kv put", "kv put"),
        ("kv get -nosuch", "kv get"),
        ("kv nosuch", "kv"),
        ("services pass", "services pass"),
    ] {
        let error = printed(line, 1);
        assert!(error.contains(&format!("Run `serf help {topic}`")), "{line}: {error}");
    }
}

#[test]
fn every_subcommand_has_a_help_a_manual_section_and_a_completion() {
    let reference = printed("manual -markup=markdown", 0);
    let commands = printed("completion -words -- help ", 0);
    let mut seen = 0;

    for command in commands.lines().filter_map(|line| line.split('\t').next()) {
        for name in entries(&printed(&format!("help {command}"), 0), "Subcommands:") {
            let usage = format!("serf {command} {name} [options]");
            let help = printed(&format!("{command} {name} -h"), 0);
            assert!(help.contains(&usage) && help.lines().all(|line| line.chars().count() <= 80), "{help}");

            assert!(reference.contains(&usage), "{usage}");
            assert!(printed(&format!("manual {command}"), 0).contains(&format!("\n.SS {name}\n")), "{usage}");
            assert!(
                printed(&format!("completion -words -- {command} {name}"), 0).starts_with(name),
                "{usage}"
            );
            seen += 1;
        }
    }
    assert!(seen > 20);
}
