//! `serf kv`: reads and writes shared values.

mod read;
mod transfer;
mod write;

use serfdom_client::Error;
use serfdom_client::remote::CallError;
use serfdom_client::remote::values::check_key;

use super::{Command, FORMAT, Failure, Result, block_on, nearest, quote};
use crate::flags::{Flag, Flags};
use crate::output::{Output, escape_control};

pub(crate) const COMMAND: Command = Command {
    name: "kv",
    synopsis: "Read, write and watch values that all members share",
    usage: "put|get|delete|list|watch|export|import [options] [ARGS]",
    about: "Read and write values that every member has, also one that joins later. The last write wins. There are no \
        locks, and every member can read and write.\n\
        `put KEY VALUE` sets a value of at most 64 KiB. `put KEY -` reads it from standard input, and \
        `put KEY -file=PATH` from a file. All bytes are kept, also the line break of `echo`. Write `--` before a key or \
        a value that may begin with a dash.\n\
        `get KEY` prints a value. `delete KEY` deletes it.\n\
        `list [PREFIX]` prints the keys that begin with PREFIX, with their values. `watch [PREFIX]` prints them and \
        then their changes, until interrupted.\n\
        `export [PREFIX]` prints the values as JSON. `import FILE` writes the values of such a file, or of standard \
        input if FILE is `-`. It checks the whole file first, and deletes no key.",
    flags: &[
        Flag::text("file", "PATH").help("For put: read the value from this file."),
        Flag::text("flags", "N").help("For put: store this number with the value."),
        Flag::integer("copies").or("1").help(
            "For put and delete: wait at most 5 seconds until this many members have the write, the agent included.",
        ),
        Flag::switch("prefix").help("For delete: delete all keys that begin with KEY, which must not be empty."),
        Flag::switch("all").help("For delete: delete all keys of the cluster."),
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
        line. Text is in `value`, and other bytes are in `value_base64`. A deleted key has `\"deleted\": true`.",
    failure: "The key of `get` does not exist, a write exceeds a limit or has too few copies, or the agent has not caught \
        up with its cluster or was not reached. An interrupt ends `watch` with 0.",
    examples: &[
        ("serf kv put flags/dark-mode on", "Set a value on all members."),
        ("serf kv put -copies=3 tls/ca.pem -file=ca.pem", "Store a file, and wait until three members have it."),
        ("serf kv get flags/dark-mode", "Print a value."),
        ("serf kv watch flags/", "Follow all keys that begin with flags/."),
        ("serf kv delete -prefix flags/", "Delete them."),
        ("serf kv export > values.json", "Save all values."),
        ("serf kv import values.json", "Write them again."),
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

const VERBS: [Verb; 7] = [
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
        flags: &["copies", "prefix", "all"],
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
        flags: &[],
        run: |flags, out| block_on(transfer::export(flags, out)),
    },
    Verb {
        name: "import",
        usage: "FILE|-",
        flags: &[],
        run: |flags, out| block_on(transfer::import(flags, out)),
    },
];

/// The words of other programs, with the verbs for them.
const SYNONYMS: [(&str, &str); 5] =
    [("set", "put"), ("del", "delete"), ("rm", "delete"), ("remove", "delete"), ("ls", "list")];

fn run(flags: &Flags, out: &mut Output) -> Result {
    let verb = verb(flags)?;

    for flag in COMMAND.flags.iter().map(|flag| flag.name) {
        if flag != FORMAT.name && !verb.flags.contains(&flag) && flags.given(flag).is_some() {
            let fitting: Vec<_> =
                VERBS.iter().filter(|it| it.flags.contains(&flag)).map(|it| it.name).collect();
            let message = format!("-{flag} is only for {}, not for {}.", fitting.join(" and "), verb.name);
            return Err(Failure::Usage(message));
        }
    }
    (verb.run)(flags, out)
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
