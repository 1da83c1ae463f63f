//! `serf kv`: reads and writes shared values.

mod bulk;
mod history;
mod import;
mod read;
pub(super) mod status;
mod transfer;
mod write;

use serfdom_client::remote::CallError;
use serfdom_client::remote::values::check_key;
use serfdom_client::{Client, Error};

use super::{Command, FORMAT, Failure, Result, block_on, connect, connect_to_read, nearest, quote};
use crate::flags::{Flag, Flags};
use crate::output::{Output, escape_control};

pub(crate) const COMMAND: Command = Command {
    name: "kv",
    synopsis: "Read, write and watch values that all members share",
    usage: "VERB [options] [ARGS]",
    about: "Read and write values that every member has, also one that joins later. The last write wins. There are no \
        locks, and every member can read and write.\n\
        `put KEY VALUE` sets a value of at most 64 KiB. `put KEY -` reads it from standard input, and \
        `put KEY -file=PATH` from a file. All bytes are kept, also the line break of `echo`. Write `--` before a key or \
        a value that may begin with a dash.\n\
        `get KEY` prints a value. `delete KEY` deletes it.\n\
        `list [PREFIX]` prints the keys that begin with PREFIX, with their values. `watch [PREFIX]` prints them and \
        then their changes, until interrupted.\n\
        `export [PREFIX]` prints the values as JSON. `import FILE [PREFIX]` writes the values of such a file, or of \
        standard input if FILE is `-`. It checks the whole file first, and deletes keys only with -replace. It also \
        reads the file of `consul kv export`.\n\
        `history KEY` lists the versions that this agent has seen; 0 is the current one. `revert KEY` goes back to the \
        latest one that differs from it. `revert -prefix PREFIX` brings back the keys of the latest deletion there.\n\
        `status` shows the state of the agent's values, and each trouble with its way out.\n\
        `accept` ends the wait for silent members and seeds. The agent's values then count as those of the cluster, \
        even if they are outdated.\n\
        `merge` and `discard` are for two clusters that have met. `merge` mixes their values for good. `discard` \
        replaces those of the agent's cluster by the others, and each of its nodes keeps the former ones in a file in \
        its data directory.\n\
        `forget` forgets old deletions now, also without a majority. A part of the cluster that is cut off may then \
        lose writes: when it returns, its nodes move them to a file in their data directories.",
    flags: &[
        Flag::text("file", "PATH").help("For put: read the value from this file."),
        Flag::text("flags", "N").help("For put: store this number with the value."),
        Flag::integer("copies").or("1").help(
            "For put, delete, import and revert: wait until this many members have the write, the agent included. The \
            limit is 5 seconds for one key, and a minute for many.",
        ),
        Flag::switch("prefix")
            .help("For delete and revert: select all keys that begin with KEY, which must not be empty."),
        Flag::switch("all").help("For delete and revert: select all keys of the cluster."),
        Flag::switch("dry-run").help("For delete, import and revert: print what would change, and change nothing."),
        Flag::switch("replace").help("For import: also delete the keys that the file does not have."),
        Flag::text("data-dir", "PATH").help("For export: read this data directory instead of asking an agent."),
        Flag::integer("to").help("For revert: go back to the version with this number in `history`."),
        Flag::duration("since")
            .help("For revert with -prefix or -all: undo all deletions within this time, not only the latest one."),
        FORMAT,
    ],
    has_trailing_flags: true,
    handles_data: true,
    document: r#"{"values": [
  {"key": "flags/dark-mode", "value": "on"},
  {"key": "logo", "value_base64": "iVBORw==", "flags": 7}
]}"#,
    output: "In a pipe or a file, `get` writes exactly the bytes of the value. `list` prints a line for each key: the \
        key, a tab and the value. `watch` begins each line with `put` or `delete` and a tab. Both escape backslashes, \
        control characters and invalid UTF-8. Errors always go to standard error.\n\
        In JSON, `list` and `export` print all values in `values`. `get` prints one of them, and `watch` one on each \
        line. Text is in `value`, and other bytes are in `value_base64`. A deleted key has `\"deleted\": true`. \
        `get` and `list` add `writer` and `time`, which they also show on a terminal.",
    failure: "The key of `get` does not exist, a write exceeds a limit or has too few copies, or the agent has not caught \
        up with its cluster or was not reached. The directory of `export -data-dir` is damaged or incomplete. An interrupt ends `watch` with 0.",
    examples: &[
        ("serf kv put flags/dark-mode on", "Set a value on all members."),
        ("serf kv put -copies=3 tls/ca.pem -file=ca.pem", "Store a file, and wait until three members have it."),
        ("serf kv get flags/dark-mode", "Print a value."),
        ("serf kv watch flags/", "Follow all keys that begin with flags/."),
        ("serf kv delete -prefix flags/", "Delete them."),
        ("serf kv revert -prefix flags/", "Bring them back."),
        ("serf kv history flags/dark-mode", "Show the versions of a key, with their writers."),
        ("serf kv export > values.json", "Save all values."),
        ("serf kv import values.json", "Write them again."),
        ("serf kv import -replace -dry-run values.json", "Show how the cluster differs from the file."),
    ],
    run,
    ..Command::PLAIN
};

/// What `serf kv` can do.
struct Verb {
    name: &'static str,
    /// The arguments, for errors.
    usage: &'static str,
    /// The flags of [`COMMAND`] that apply, besides `-format`.
    flags: &'static [&'static str],
    run: fn(&Flags, &mut Output) -> Result,
}

const VERBS: [Verb; 14] = [
    Verb {
        name: "put",
        usage: "KEY VALUE|-|-file=PATH",
        flags: &["file", "flags", "copies"],
        run: |flags, out| block_on(write::put(flags, out)),
    },
    Verb { name: "get", usage: "KEY", flags: &[], run: |flags, out| block_on(read::get(flags, out)) },
    Verb {
        name: "delete",
        usage: "KEY|-prefix PREFIX|-all",
        flags: &["copies", "prefix", "all", "dry-run"],
        run: |flags, out| block_on(write::delete(flags, out)),
    },
    Verb { name: "list", usage: "[PREFIX]", flags: &[], run: |flags, out| block_on(read::list(flags, out)) },
    Verb {
        name: "watch",
        usage: "[PREFIX]",
        flags: &[],
        run: |flags, out| block_on(read::watch(flags, out)),
    },
    Verb {
        name: "export",
        usage: "[PREFIX]",
        flags: &["data-dir"],
        run: |flags, out| block_on(transfer::export(flags, out)),
    },
    Verb {
        name: "import",
        usage: "FILE|- [PREFIX]",
        flags: &["replace", "copies", "dry-run"],
        run: |flags, out| block_on(import::import(flags, out)),
    },
    Verb {
        name: "history",
        usage: "KEY",
        flags: &[],
        run: |flags, out| block_on(history::history(flags, out)),
    },
    Verb {
        name: "revert",
        usage: "KEY|-prefix PREFIX|-all",
        flags: &["to", "prefix", "all", "since", "copies", "dry-run"],
        run: |flags, out| block_on(history::revert(flags, out)),
    },
    Verb {
        name: "status",
        usage: "[options]",
        flags: &[],
        run: |flags, out| block_on(status::status(flags, out)),
    },
    Verb {
        name: "accept",
        usage: "[options]",
        flags: &[],
        run: |flags, out| block_on(status::accept(flags, out)),
    },
    Verb {
        name: "merge",
        usage: "[options]",
        flags: &[],
        run: |flags, out| block_on(status::merge(flags, out)),
    },
    Verb {
        name: "discard",
        usage: "[options]",
        flags: &[],
        run: |flags, out| block_on(status::discard(flags, out)),
    },
    Verb {
        name: "forget",
        usage: "[options]",
        flags: &[],
        run: |flags, out| block_on(status::forget(flags, out)),
    },
];

/// The words of other programs, with the verbs for them.
const SYNONYMS: [(&str, &str); 8] = [
    ("set", "put"),
    ("del", "delete"),
    ("rm", "delete"),
    ("remove", "delete"),
    ("ls", "list"),
    ("undo", "revert"),
    ("backup", "export"),
    ("restore", "import"),
];

fn run(flags: &Flags, out: &mut Output) -> Result {
    let verb = verb(flags)?;

    for flag in COMMAND.flags.iter().map(|flag| flag.name) {
        if flag != FORMAT.name && !verb.flags.contains(&flag) && flags.given(flag).is_some() {
            let fitting: Vec<_> =
                VERBS.iter().filter(|it| it.flags.contains(&flag)).map(|it| it.name).collect();
            let message = format!("-{flag} is only for {}, not for {}.", listed(&fitting), verb.name);
            return Err(Failure::Usage(message));
        }
    }
    (verb.run)(flags, out)
}

/// Such as `put, delete and import`.
fn listed(names: &[&str]) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

/// The words that may follow these on a command line, each with its arguments. `None` stands for files.
pub(super) fn completions(before: &[String]) -> Option<Vec<(String, &'static str)>> {
    match before.iter().find(|word| VERBS.iter().any(|verb| verb.name == *word)) {
        None => Some(VERBS.iter().map(|verb| (verb.name.to_owned(), verb.usage)).collect()),
        Some(verb) if verb == "import" => None,
        Some(_) => Some(Vec::new()),
    }
}

/// The verb that the first argument names. The error suggests a similar one.
fn verb(flags: &Flags) -> Result<&'static Verb> {
    let word = flags.arguments.first().ok_or(Failure::Help)?.to_string();
    if let Some(verb) = VERBS.iter().find(|verb| verb.name == word) {
        return Ok(verb);
    }

    let names = VERBS.map(|verb| verb.name);
    let synonym = SYNONYMS.iter().find(|(other, _)| *other == word).map(|(_, name)| *name);
    let hint = match synonym.or_else(|| nearest(&word, names)) {
        Some(meant) => format!("Did you mean '{meant}'?"),
        None => format!("Write one of: {}.", names.join(", ")),
    };
    Err(Failure::Usage(format!("There is no command 'kv {}'. {hint}", escape_control(word))))
}

/// The error for too few or too many arguments.
fn wrong_arguments(flags: &Flags) -> Failure {
    match verb(flags) {
        Ok(verb) => Failure::Usage(format!("Write `serf kv {} {}`.", verb.name, verb.usage)),
        Err(failure) => failure,
    }
}

/// The only argument after the verb, if there is one.
fn optional_argument(flags: &Flags) -> Result<Option<&str>> {
    match &flags.arguments[1..] {
        [] => Ok(None),
        [word] => utf8(word.as_bytes()).map(Some),
        _ => Err(wrong_arguments(flags)),
    }
}

fn argument(flags: &Flags) -> Result<&str> {
    optional_argument(flags)?.ok_or_else(|| wrong_arguments(flags))
}

/// The prefix that `-prefix` or `-all` selects. `None` if the argument is a single key.
fn selected_prefix(flags: &Flags) -> Result<Option<&str>> {
    if !flags.is_on("prefix") && !flags.is_on("all") {
        return Ok(None);
    }

    let name = verb(flags)?.name;
    match (flags.is_on("all"), optional_argument(flags)?) {
        (true, None) if !flags.is_on("prefix") => Ok(Some("")),
        (true, _) => Err(Failure::Usage(format!("-all {name}s all keys, so it takes no key and no prefix."))),
        // An unset variable in a script must not select everything.
        (false, None | Some("")) => {
            Err(Failure::Usage(format!("The prefix is empty. To {name} all keys, write -all.")))
        }
        (false, Some(prefix)) => Ok(Some(prefix)),
    }
}

/// A dry run only reads. The verbs that have none reject the flag.
async fn connect_for_change(flags: &Flags) -> Result<Client> {
    if flags.is_on("dry-run") { connect_to_read(flags).await } else { connect(flags).await }
}

fn copies(flags: &Flags) -> Result<usize> {
    let given = flags.integer("copies");
    match usize::try_from(given) {
        Ok(copies @ 1..) => Ok(copies),
        _ => Err(Failure::Usage(format!(
            "-copies={given} is invalid: it counts the agent, so write at least 1."
        ))),
    }
}

fn utf8(word: &[u8]) -> Result<&str> {
    str::from_utf8(word).map_err(|_| format!("Error: the argument {} is not UTF-8", quote(word)).into())
}

fn valid_key(key: &str) -> Result<&str> {
    check_key(key).map_err(|error| format!("Error: {error}"))?;
    Ok(key)
}

/// Why a call has failed, for the operator.
fn reason(error: &CallError) -> String {
    match error {
        CallError::Client(Error::Closed) => "the agent has stopped, or the connection is lost".to_owned(),
        _ => escape_control(error.to_string()),
    }
}

fn call_failed(error: CallError) -> Failure {
    format!("Error: {}", reason(&error)).into()
}
