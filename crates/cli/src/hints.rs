//! Hints for mistakes that the spelling does not explain: the words of other programs, and misplaced arguments. Only a
//! terminal shows them, because scripts may compare the output.

use serfdom_discovery::shell::shell_word;

use crate::command::Command;
use crate::commands::COMMANDS;
use crate::flags::{Flag, Flags, Kind};
use crate::output::escape_control;

/// The commands of other programs, with the command line that does their job.
const COMMAND_SYNONYMS: [(&[&str], &str); 13] = [
    (&["ls", "list", "nodes", "peers", "watch"], "members"),
    (&["health"], "checks"),
    (&["log", "logs", "tail"], "monitor"),
    (&["start", "run", "server"], "agent"),
    (&["stop", "shutdown"], "leave"),
    (&["upgrade"], "restart"),
    (&["maint", "cordon"], "drain on"),
    (&["undrain", "uncordon"], "drain off"),
    (&["remove", "rm"], "force-leave"),
    (&["catalog"], "services"),
    (&["keyring"], "keys"),
    (&["exec"], "query"),
    (&["validate"], "agent -check-config"),
];

/// The flags of other programs, with the flags that do their job. The first one that a command has counts.
const FLAG_SYNONYMS: [(&[&str], &[&str]); 8] = [
    (&["json", "j", "o", "output"], &["format=json", "log-format=json"]),
    (&["w", "f", "follow"], &["watch"]),
    (&["verbose", "l", "wide"], &["detailed"]),
    (&["c", "config"], &["config-file"]),
    (&["addr", "address", "host", "server"], &["bind", "rpc-addr"]),
    (&["token"], &["rpc-auth"]),
    (&["name", "node"], &["node", "name"]),
    (&["a", "all"], &["cluster"]),
];

/// The ends or starts of errors that scripts match, with the remedies that they lack.
const REMEDIES: [(&str, &str); 7] = [
    (
        "Authentication required",
        "the agent has a token. Set SERF_RPC_AUTH, or -rpc-auth-file. On the agent's Unix socket, sudo is enough.",
    ),
    (
        "Invalid authentication token",
        "the token must be the agent's 'rpc_auth', or one from `serf token add` on its machine.",
    ),
    ("Encoding error: Invalid output format", "-format is text or json."),
    ("Invalid format: ", "-format is text or json."),
    ("Error starting monitor: Unknown log level", "-log-level is trace, debug, info, warn or err."),
    ("Error joining the cluster", "`serf doctor ADDRESS` finds out why a join fails."),
    (
        "Could not find a coordinate",
        "`serf members` lists the names. A new member has a coordinate after its first probe.",
    ),
];

/// The command line for a word that is no command.
pub(crate) fn for_command(word: &str) -> Option<&'static str> {
    let synonym = COMMAND_SYNONYMS.iter().find(|(words, _)| words.contains(&word)).map(|(_, line)| *line);
    synonym.or_else(|| only_completion(word, COMMANDS.iter().map(|command| command.name)))
}

/// The remedy for a flag that a command does not have.
pub(crate) fn for_flag(command: &Command, name: &str) -> Option<String> {
    let synonyms = FLAG_SYNONYMS.iter().filter(|(names, _)| names.contains(&name));
    for meant in synonyms.flat_map(|(_, flags)| *flags) {
        match command.flag(meant.split('=').next().unwrap_or_default()) {
            Some(_) if meant.contains('=') => return Some(format!("For JSON, write -{meant}.")),
            Some(flag) => return Some(format!("Did you mean {}?", flag.form())),
            None => {}
        }
    }

    if name == "json" {
        return Some(format!("`serf {}` has only one output format.", command.name));
    }
    let meant = only_completion(name, command.flags().map(|flag| flag.name))?;
    Some(format!("Did you mean {}?", command.flag(meant)?.form()))
}

/// A note about arguments of a command that takes none. It ignores them, as in HashiCorp's Serf.
pub(crate) fn for_ignored_arguments(command: &Command, flags: &Flags) -> Option<String> {
    let takes_none = command.connects && command.usage.trim_end_matches(['.', ' ']) == "[options]";
    // These reject a name instead.
    if !takes_none || matches!(command.name, "leave" | "reload" | "restart") {
        return None;
    }
    let word = flags.arguments.first()?.to_string();

    let as_flag =
        |flag: Flag| if flag.kind == Kind::Switch { flag.form() } else { format!("-{} ...", flag.name) };
    let meant = match (command.flag(&word), command.name) {
        (Some(flag), _) => format!(" Did you mean {}?", as_flag(flag)),
        (None, "members") if !["list", "ls"].contains(&word.as_str()) => {
            format!(" Did you mean -name={}?", shell_word(&word))
        }
        (None, "tags") if word.contains('=') => format!(" Did you mean -set {}?", shell_word(&word)),
        _ => String::new(),
    };
    Some(escape_control(format!("`serf {}` takes no argument, and ignores '{word}'.{meant}", command.name)))
}

/// The remedy for an error whose text is that of HashiCorp's Serf.
pub(crate) fn for_error(message: &str) -> Option<&'static str> {
    let matches = |text: &str| message.starts_with(text) || message.ends_with(text);
    REMEDIES.iter().find(|(text, _)| matches(text)).map(|(_, remedy)| *remedy)
}

/// The only word that begins with `start`. A single letter says too little.
fn only_completion<'a>(start: &str, words: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let completions: Vec<_> = words.filter(|word| word.starts_with(start)).collect();
    match completions[..] {
        [only] if start.len() > 1 => Some(only),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::named;

    #[test]
    fn synonyms_stand_for_existing_commands_and_flags() {
        for (words, line) in COMMAND_SYNONYMS {
            assert!(words.iter().all(|word| named(word).is_err()), "{words:?}");
            assert!(named(line.split(' ').next().expect("a word")).is_ok(), "{line}");
        }
        for meant in FLAG_SYNONYMS.iter().flat_map(|(_, flags)| *flags) {
            let name = meant.split('=').next().expect("a name");
            assert!(COMMANDS.iter().any(|command| command.flag(name).is_some()), "{meant}");
        }
    }

    #[test]
    fn every_command_answers_the_flags_for_json() {
        for command in COMMANDS {
            let hint = for_flag(command, "json").expect("a hint");
            if command.flag("format").is_some() {
                assert_eq!(hint, "For JSON, write -format=json.");
                assert_eq!(for_flag(command, "o"), Some(hint));
            }
        }
    }
}
