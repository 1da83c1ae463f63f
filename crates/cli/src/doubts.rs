//! Refuses a command line that parses, but would silently drop a misplaced flag. A repeated flag gets a note.

use serfdom_client::Text;
use serfdom_discovery::shell::shell_word;
use serfdom_support::text::nearest;

use crate::command::{Command, Result};
use crate::commands::query;
use crate::flags::{Flag, Flags, Kind, flag_name};
use crate::output::escape_control;
use crate::suggestion::Suggestion;

/// HashiCorp's flags that cannot redirect a change to other machines. Scripts may rely on how they are parsed: after an
/// argument they are arguments.
const LENIENT: [(&str, &[&str]); 10] = [
    ("event", &["coalesce", "format"]),
    ("info", &["format", "rpc-addr", "rpc-auth"]),
    ("join", &["replay"]),
    ("keys", &["install", "use", "remove", "list"]),
    ("members", &["detailed", "format", "name", "role", "status", "tag", "rpc-addr", "rpc-auth"]),
    ("monitor", &["log-level", "rpc-addr", "rpc-auth"]),
    ("query", &["format", "no-ack", "relay-factor", "timeout"]),
    ("reachability", &["verbose", "rpc-addr", "rpc-auth"]),
    ("rtt", &["rpc-addr", "rpc-auth"]),
    ("tags", &["set", "delete"]),
];

/// The text flags that say how to work, not what to work on. Overriding one needs no note.
const SETTINGS: [&str; 15] = [
    "admin-key",
    "bind",
    "engine",
    "falls",
    "flags",
    "format",
    "log-level",
    "markup",
    "note",
    "reason",
    "rises",
    "rpc-addr",
    "rpc-auth",
    "rpc-auth-file",
    "weight",
];

/// The numbers that name a version, a process or a health check. All others are settings.
const NUMERIC_TARGETS: [(&str, &str); 3] = [("kv", "to"), ("reload", "pid"), ("services", "ttl")];

const DEPLOY_FLAGS: [&str; 4] = ["at-a-time", "results", "service", "where"];

/// The flags that keep a query from reaching all members at once. People expect them of an event too.
const SELECTORS: [&str; 5] = ["node", "where", "tag", "service", "at-a-time"];

/// Returns the notes about flags that are dropped as in HashiCorp's Serf, or the reason to refuse the line.
pub(crate) fn check(command: &Command, words: &[Text], flags: &Flags) -> Result<Vec<String>> {
    check_values(command, flags)?;
    check_dashes(flags)?;
    check_arguments(command, words, flags)?;

    let mut notes = repeat_notes(command, flags);
    notes.extend(command.flags().filter_map(|flag| comma_note(flag, flags)));
    if let Some(word) = flags.flag_after_arguments().filter(|_| command.connects) {
        notes.push(format!("{word} follows an argument, so it is not parsed as a flag; put flags first."));
    } else {
        notes.extend(slips(command, flags).first().map(Slip::note));
    }
    Ok(notes)
}

/// A name may contain a comma, so `-query=deploy,restart` is not split.
fn comma_note(flag: Flag, flags: &Flags) -> Option<String> {
    let Flag { name, kind: Kind::List, value: "PATTERN", .. } = flag else { return None };
    let pattern = flags.list(&[name]).into_iter().find(|pattern| pattern.contains(','))?;
    Some(format!("-{name}={pattern} is one pattern that contains a comma. For several, repeat -{name}."))
}

fn is_lenient(command: &Command, name: &str) -> bool {
    match command.name {
        // An upgrade must not keep an agent from starting, so the agent only warns.
        "agent" => name != "check-config",
        _ if command.ignores_arguments => true,
        _ => LENIENT.iter().any(|(owner, names)| *owner == command.name && names.contains(&name)),
    }
}

/// No script for HashiCorp's Serf has these flags.
fn is_deploy(command: &Command, flags: &Flags) -> bool {
    command.name == "query" && DEPLOY_FLAGS.iter().any(|name| flags.given(name).is_some())
}

fn is_setting(command: &Command, flag: Flag) -> bool {
    match flag.kind {
        Kind::Text => SETTINGS.contains(&flag.name) || matches!(command.name, "agent" | "simulate"),
        _ => !NUMERIC_TARGETS.contains(&(command.name, flag.name)),
    }
}

/// With an unset variable, `-reason $WHY -node=web-2` would drain the local node.
fn check_values(command: &Command, flags: &Flags) -> Result {
    let mut swallowed = flags.taken_as_values.iter();
    let Some((flag, next)) = swallowed.find(|(_, next)| !is_lenient(command, next.name)) else {
        return Ok(());
    };

    let Flag { name, value, .. } = flag;
    Err(format!(
        "Error: -{name} has no value, so it would take -{} as one. Nothing was changed. Write -{name}={value}.",
        next.name
    ).into())
}

/// A chat or a word processor turns the hyphens of a pasted flag into a dash.
fn check_dashes(flags: &Flags) -> Result {
    for word in flags.split_arguments().0.iter().map(Text::to_string) {
        let Some(rest) = word.strip_prefix(['\u{2010}', '\u{2011}', '–', '—', '−']) else { continue };
        if rest.split('=').next().is_some_and(|name| flags.has(name)) {
            let meant = shell_word(format!("-{rest}"));
            return Err(format!(
                "Error: a flag begins with a typographic dash. Nothing was changed. Write {meant}."
            )
            .into());
        }
    }
    Ok(())
}

fn check_arguments(command: &Command, words: &[Text], flags: &Flags) -> Result {
    let (arguments, _) = flags.split_arguments();
    let has_payload = command.flag("payload-file").is_some();
    let is_misplaced =
        |name: &String| flags.has(name) && (is_deploy(command, flags) || !is_lenient(command, name));

    let mut message = if let Some(name) = arguments.iter().filter_map(flag_name).find(is_misplaced) {
        let remedy = match command.parse_in_any_order(words) {
            Ok(meant) => format!("Put the flags first:\n    {}", Suggestion::of(command, &meant)),
            Err(error) => error.to_string().lines().map(escape_control).collect::<Vec<_>>().join("\n"),
        };
        format!(
            "Error: -{name} follows an argument, so it would not count as a flag. Nothing was changed.\n{remedy}"
        )
    } else if let Some(slip) = slips(command, flags).iter().find(|slip| slip.is_refused) {
        slip.message(command, words)
    } else {
        return Ok(());
    };

    if has_payload && arguments.len() == 2 {
        message += "\nIf it really is the payload, put -- in front of it.";
    }
    Err(message.into())
}

fn slips<'a>(command: &Command, flags: &'a Flags) -> Vec<Slip<'a>> {
    if command.flag("payload-file").is_none() {
        return Vec::new();
    }
    flags.split_arguments().0.iter().filter_map(|word| Slip::of(command, word)).collect()
}

/// An argument of an event or a query that resembles a flag which would hold it back.
struct Slip<'a> {
    word: &'a Text,
    meant: &'static str,
    /// With its `=`. It is empty if the word has none.
    value: String,
    /// Otherwise it's sent, with a note.
    is_refused: bool,
}

impl<'a> Slip<'a> {
    fn of(command: &Command, word: &'a Text) -> Option<Self> {
        let text = word.to_string();
        let (name, value) = text.split_at(text.find('=').unwrap_or(text.len()));

        let has_one_dash = !name.starts_with("--");
        let name = name.strip_prefix("--").or_else(|| name.strip_prefix('-'))?;
        let initial = name.get(..1)?.to_ascii_lowercase();
        let typed = letters(if name.eq_ignore_ascii_case("dry") { "dry-run" } else { name });

        // A slip keeps the first letter: `-mode` is no `-node`.
        let strict = command.flags().map(|flag| flag.name).filter(|own| !is_lenient(command, own));
        let similar: Vec<_> = strict.chain(SELECTORS).filter(|own| own.starts_with(&initial)).collect();
        let named = similar.iter().copied().find(|own| letters(own) == typed);
        let meant = if typed == "name" { "node" } else { named.or_else(|| nearest(name, similar))? };

        // Scripts pass options to their handlers, as in `serf event deploy --note=hotfix`. So a word that is only
        // similar is refused only if it's written like the command's own flags: with one dash, and a small letter.
        let is_own = command.flag(meant).is_some();
        let is_refused = match named {
            Some(_) => is_own || has_one_dash,
            None => is_own && has_one_dash && name.starts_with(char::is_lowercase),
        };
        Some(Self { word, meant, value: value.to_owned(), is_refused })
    }

    fn note(&self) -> String {
        let word = self.word.to_string();
        let option = word.strip_suffix(self.value.as_str()).unwrap_or(&word);
        match SELECTORS.contains(&self.meant) {
            true => format!("{option} is sent as the payload, and selects no members."),
            false => format!("{option} is sent as the payload, and doesn't count as -{}.", self.meant),
        }
    }

    fn message(&self, command: &Command, words: &[Text]) -> String {
        let Self { word, meant, value, .. } = self;
        let (advice, owner) = match command.flag(meant) {
            Some(_) => (format!("Did you mean -{meant}?"), command),
            None => (
                "An event reaches every member. To select some, use `serf query`.".to_owned(),
                &query::COMMAND,
            ),
        };

        let correct =
            |other: &Text| if other == *word { format!("-{meant}{value}").into() } else { other.clone() };
        let corrected = owner.parse_in_any_order(&words.iter().map(correct).collect::<Vec<_>>());
        let line =
            corrected.map(|flags| format!("\n    {}", Suggestion::of(owner, &flags))).unwrap_or_default();
        format!(
            "Error: {} looks like a flag, but would be sent as it is. Nothing was changed.\n{advice}{line}",
            shell_word(word)
        )
    }
}

/// A flag's name without the differences between `dry-run`, `dry_run` and `DryRun`.
fn letters(name: &str) -> String {
    name.replace(['-', '_'], "").to_ascii_lowercase()
}

/// The last value of a flag wins, so that the caller of a wrapper script can override its defaults.
fn repeat_notes(command: &Command, flags: &Flags) -> Vec<String> {
    let given = flags.all_given();
    let mut notes = Vec::new();

    for flag in command.flags() {
        let name = flag.name;
        let mut values = Vec::new();
        for (_, value) in given.iter().filter(|(other, _)| other.name == name) {
            if !values.contains(&value.as_str()) {
                values.push(value.as_str());
            }
        }

        if flag.value == "KEY=REGEXP" {
            notes.extend(repeated_key(&values).map(shell_word).map(|key| {
                format!("only the last -{name} for {key} counts. To match either value, write -{name} {key}='A|B'.")
            }));
        }
        if values.len() > 1 && !is_setting(command, flag) {
            notes.push(format!("-{name} is repeated, and only its last value counts."));
        }
    }
    notes
}

fn repeated_key<'a>(pairs: &[&'a str]) -> Option<&'a str> {
    let keys: Vec<_> = pairs.iter().filter_map(|pair| pair.split('=').next()).collect();
    keys.iter().enumerate().find(|(position, key)| keys[..*position].contains(key)).map(|(_, key)| *key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::{COMMANDS, named};

    /// The flags that choose machines, services or files.
    const TARGETS: [&str; 9] =
        ["node", "where", "service", "exclude", "id", "file", "payload-file", "to", "pid"];

    fn every_flag() -> impl Iterator<Item = (&'static Command, Flag)> {
        COMMANDS.iter().flat_map(|&command| command.flags().map(move |flag| (command, flag)))
    }

    fn event() -> &'static Command {
        named("event").expect("the command exists")
    }

    /// The flag with two different values, each as an error would print it.
    fn samples(flag: Flag) -> [String; 2] {
        let values = match flag.kind {
            Kind::Switch => ["=false", ""],
            Kind::Duration => ["=1s", "=2s"],
            Kind::Integer | Kind::Text | Kind::List => ["=1", "=2"],
        };
        values.map(|value| format!("-{}{value}", flag.name))
    }

    fn read(command: &Command, line: &str) -> (Flags, Result<Vec<String>>) {
        let words = Vec::from_iter(line.split_whitespace().map(Text::from));
        let flags = command.parse(&words).expect(line);
        let verdict = check(command, &words, &flags);
        (flags, verdict)
    }

    /// Parses the corrected lines in an error, each of which must be beyond doubt.
    fn corrections(command: &Command, error: &str) -> Vec<Flags> {
        let start = format!("    serf {}", command.name);
        let parse = |line| {
            let (flags, verdict) = read(command, line);
            assert_eq!(verdict, Ok(Vec::new()), "{error}");
            flags
        };
        error.lines().filter_map(|line| line.strip_prefix(&start)).map(parse).collect()
    }

    #[test]
    fn every_misplaced_flag_takes_effect_or_is_refused_unless_hashicorp_scripts_need_it() {
        for (command, flag) in every_flag() {
            let [_, word] = samples(flag);
            let case = format!("serf {} x {word}", command.name);

            match read(command, &format!("x {word}")) {
                (flags, Ok(_)) if flags.given(flag.name).is_some() => {
                    assert_eq!(flags.arguments, ["x"], "{case}")
                }
                (_, Ok(_)) if matches!(command.name, "agent" | "keygen" | "version") => {}
                (_, Ok(notes)) => {
                    assert!(is_lenient(command, flag.name) && !TARGETS.contains(&flag.name), "{case}");
                    assert_eq!(notes.len(), 1, "{case}");
                }
                (_, Err(error)) => {
                    let corrected = corrections(command, &error.to_string()).pop().expect(&case);
                    assert!(corrected.given(flag.name).is_some() && corrected.arguments == ["x"], "{error}");
                }
            }
        }
    }

    #[test]
    fn every_repeated_flag_adds_up_or_has_its_last_value() {
        for (command, flag) in every_flag() {
            let [first, second] = samples(flag);
            let case = format!("serf {} {first} {second}", command.name);
            let alone = |word: &str| read(command, word).0.given(flag.name);

            let (flags, verdict) = read(command, &format!("{first} {second}"));
            let notes = verdict.expect(&case);
            if flag.kind == Kind::List {
                assert_eq!(flags.list(&[flag.name]), ["1", "2"], "{case}");
            } else {
                assert_eq!(flags.given(flag.name), alone(&second), "{case}");
                assert_eq!(notes.is_empty(), is_setting(command, flag), "{case}");
                assert!(
                    command.name == "agent" || !TARGETS.contains(&flag.name) || notes.len() == 1,
                    "{case}"
                );
            }
            assert_eq!(read(command, &format!("{second} {second}")).1, Ok(Vec::new()), "{case}");
        }
    }

    #[test]
    fn payload_that_names_a_flag_is_refused_in_any_case() {
        for (command, payloads) in [
            (&query::COMMAND, "-Node=a --NODE=a -Where=k=1 -AtATime=1 --dry_run -Dry -nodes=a -name=a"),
            (event(), "-Dry-run --Dry-Run -DRY -dryrun --dryrun -dry-rn -node=a -Node=a"),
        ] {
            for payload in payloads.split(' ') {
                let error = read(command, &format!("x {payload}")).1.expect_err(payload).to_string();
                assert!(error.contains("looks like a flag"), "{error}");
                assert_eq!(read(command, &format!("x -- {payload}")).1, Ok(Vec::new()));
            }
        }
    }

    #[test]
    fn option_for_a_handler_is_sent_with_a_note_if_it_resembles_a_flag() {
        for (command, payloads) in [
            (&query::COMMAND, "--note=hotfix --nodes=3 --name=a -Note=a -Name=a --reboots=2"),
            (event(), "--note=hotfix --nodes=3 -note=hotfix -nodes=3 --node=a --tag=v2 --Service=a"),
        ] {
            for payload in payloads.split(' ') {
                let notes = read(command, &format!("x {payload}")).1.expect(payload);
                let (option, _) = payload.split_once('=').expect("a value");
                assert_eq!(notes.len(), 1, "{payload}");
                assert!(notes[0].starts_with(&format!("{option} is sent as the payload")), "{notes:?}");
            }
            for payload in ["-Mode=fast", "-Dnode=a", "--force", "Node=a", "-"] {
                assert_eq!(read(command, &format!("x {payload}")).1, Ok(Vec::new()), "{payload}");
            }
        }
    }

    #[test]
    fn both_spellings_of_a_dry_run_work_wherever_one_does() {
        for (command, flag) in every_flag().filter(|(_, flag)| flag.name.starts_with("dry")) {
            for word in ["-dry", "--dry-run"] {
                assert!(read(command, word).0.is_on(flag.name), "serf {} {word}", command.name);
            }
        }
    }
}
