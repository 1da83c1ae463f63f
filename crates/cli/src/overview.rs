//! What `serf` prints without a command: what it is, its commands by job, and first examples.

use crate::commands::named;
use crate::commands::version::VERSION;

/// The headings, each with its commands and what they do. A test checks that none is missing.
const GROUPS: [(&str, &[(&str, &str)]); 7] = [
    (
        "Run a cluster",
        &[
            ("demo", "Try out a small cluster on this computer"),
            ("agent", "Run the agent, which makes this machine a member"),
            ("join", "Join an existing cluster"),
            ("reload", "Apply changes to the configuration files"),
            ("restart", "Restart one agent or all of them, without an outage"),
            ("leave", "Leave the cluster and stop the agent"),
            ("force-leave", "Mark a failed member as gone for good"),
            ("tags", "Set and remove this node's tags"),
            ("keygen", "Create an encryption key"),
            ("keys", "List and rotate the cluster's encryption keys"),
            ("token", "Create a token with limited rights for a client"),
        ],
    ),
    (
        "Limit what members may do",
        &[
            ("trust", "Create the admin key, define roles, and list invitations"),
            ("invite", "Create an invitation for a new machine"),
            ("revoke", "Lock a machine out and rotate the encryption key"),
        ],
    ),
    (
        "Publish services",
        &[
            ("services", "List, watch and register services"),
            ("containers", "Register Docker or Podman containers as services"),
            ("deploy", "Roll out a version of a service"),
            ("drain", "Take a member or a service out of rotation, or put it back"),
            ("render", "Generate a file from a template and keep it up to date"),
            ("inventory", "Print the members as an Ansible inventory"),
        ],
    ),
    (
        "Reach all members",
        &[
            ("query", "Run a handler on members and collect the responses"),
            ("event", "Send an event without waiting for responses"),
            ("once", "Run a cron job on just one member"),
            ("kv", "Read and write the key-value store"),
        ],
    ),
    (
        "Find out what is wrong",
        &[
            ("status", "Show the health of the cluster at a glance"),
            ("members", "List the members and their states"),
            ("checks", "List health checks and drains, with their latest errors"),
            ("history", "Show what changed recently, and why"),
            ("doctor", "Diagnose network, configuration and service problems"),
            ("monitor", "Follow the agent's log"),
            ("info", "Show the agent's statistics"),
            ("reachability", "Test that gossip reaches all members"),
            ("rtt", "Estimate the round trip time between two members"),
        ],
    ),
    ("Plan", &[("simulate", "Simulate a cluster of any size")]),
    (
        "This program",
        &[
            ("completion", "Print a shell completion script"),
            ("manual", "Print the manual"),
            ("version", "Print the version"),
        ],
    ),
];

const INTRODUCTION: &str = "cluster membership, failure detection and service discovery
without servers. It is compatible with HashiCorp's Serf.

Usage: serf COMMAND [options] [ARGUMENTS]";

const EXAMPLES: &str = "Examples:
  serf agent -retry-join=10.0.0.1             Make this machine a member
  serf status                                 See whether all is well
  serf services register -name=web -port=80   Publish a service

Run `serf help COMMAND` for a command's flags and examples.";

/// The text for programs. Its first line and the lines of the commands are those of HashiCorp's Serf.
pub(crate) fn usage() -> String {
    let mut text =
        "Usage: serf [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n".to_owned();
    for (heading, commands) in GROUPS {
        text += &format!("{heading}:\n");
        for command in commands.iter().flat_map(|(name, _)| named(name)) {
            text += &format!("    {:16}{}\n", command.name, command.synopsis);
        }
    }
    text + "\nFor help on a command: serf COMMAND -h\n"
}

/// The text for a terminal, without a line break at the end.
pub(crate) fn text() -> String {
    let mut text = format!("Serfdom {VERSION}: {INTRODUCTION}\n");
    for (heading, commands) in GROUPS {
        text += &format!("\n{heading}:\n");
        for (name, job) in commands {
            text += &format!("  {name:14}{job}\n");
        }
    }
    format!("{text}\n{EXAMPLES}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::COMMANDS;

    #[test]
    fn every_command_is_in_one_group_within_line_width() {
        let mut names: Vec<_> =
            GROUPS.iter().flat_map(|(_, commands)| *commands).map(|(name, _)| *name).collect();
        names.sort_unstable();

        assert_eq!(names, Vec::from_iter(COMMANDS.iter().map(|command| command.name)));
        assert!(text().lines().all(|line| line.len() <= 80));
    }
}
