//! What `serf` prints without a command: what it is, and its commands, the most useful first.

use crate::commands::named;
use crate::commands::version::VERSION;

/// The commands that get a line of their own, with what they do.
const FEATURED: [(&str, &[(&str, &str)]); 2] = [
    (
        "Everyday commands",
        &[
            ("status", "Show the health of the cluster at a glance"),
            ("services", "List, watch and register services"),
            ("members", "List the members and their states"),
            ("history", "Show what changed recently, and why"),
            ("deploy", "Roll out a version of a service"),
            ("drain", "Take a member or a service out of rotation, or put it back"),
            ("kv", "Read and write the key-value store"),
            ("doctor", "Diagnose network, configuration and service problems"),
        ],
    ),
    (
        "Build a cluster",
        &[
            ("demo", "Try out a small cluster on this computer"),
            ("setup", "Begin a cluster on this machine, or join one"),
            ("invite", "Create an invitation for a new machine"),
        ],
    ),
];

/// All other commands, by topic. A test checks that none is missing.
const OTHERS: [(&str, &[&str]); 5] = [
    ("The agent", &["agent", "reload", "restart", "tags", "join", "leave", "force-leave"]),
    ("Security", &["token", "revoke", "trust", "keys", "keygen"]),
    ("Automation", &["render", "containers", "once", "query", "event", "inventory"]),
    ("Diagnosis", &["checks", "monitor", "info", "reachability", "rtt", "simulate"]),
    ("This program", &["completion", "manual", "version"]),
];

const INTRODUCTION: &str = "cluster membership, failure detection and service discovery
without servers. It is compatible with HashiCorp's Serf.

Usage: serf COMMAND [options] [ARGUMENTS]";

/// The text for programs. Its first line and the lines of the commands are those of HashiCorp's Serf.
pub(crate) fn usage() -> String {
    let mut text =
        "Usage: serf [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n".to_owned();
    for (heading, names) in groups() {
        text += &format!("{heading}:\n");
        for command in names.into_iter().flat_map(named) {
            text += &format!("    {:16}{}\n", command.name, command.synopsis);
        }
    }
    text + "\nFor help on a command: serf COMMAND -h\n"
}

/// The text for a terminal, without a line break at the end.
pub(crate) fn text() -> String {
    let mut text = format!("Serfdom {VERSION}: {INTRODUCTION}\n");
    for (heading, commands) in FEATURED {
        text += &format!("\n{heading}:\n");
        for (name, job) in commands {
            text += &format!("  {name:14}{job}\n");
        }
    }

    text += "\nMore:\n";
    for (topic, names) in OTHERS {
        text += &format!("  {topic:14}{}\n", names.join(", "));
    }
    text + "\nRun `serf help COMMAND` for a command's flags and examples."
}

/// Each heading with the names of its commands.
fn groups() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    let featured =
        FEATURED.map(|(heading, commands)| (heading, commands.iter().map(|(name, _)| *name).collect()));
    featured.into_iter().chain(OTHERS.map(|(topic, names)| (topic, names.to_vec())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::COMMANDS;

    #[test]
    fn every_command_is_in_one_group_within_line_width() {
        let mut names: Vec<_> = groups().flat_map(|(_, names)| names).collect();
        names.sort_unstable();

        assert_eq!(names, COMMANDS.iter().map(|command| command.name).collect::<Vec<_>>());
        assert!(text().lines().all(|line| line.len() <= 80));
    }
}
