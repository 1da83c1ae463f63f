//! `serf kv`: reads and writes shared values.

mod bulk;
mod consul_list;
mod history;
mod import;
mod read;
pub(super) mod status;
mod subcommands;
mod transfer;
mod write;

use serfdom::text::quote;
use serfdom_client::remote::CallError;
use serfdom_client::remote::values::{Durability, check_key};
use serfdom_client::{Client, Error};
use serfdom_support::text::nearest;

use self::subcommands::SUBCOMMANDS;
use crate::command::{Command, Failure, Result, Subcommand};
use crate::connect::{block_on, connect, connect_to_read};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, escape_control};

pub(crate) const COMMAND: Command = Command {
    name: "kv",
    synopsis: "Read, write and watch the key-value store",
    usage: "SUBCOMMAND [options] [ARGUMENT...]",
    about: "Use the key-value store for small settings that every machine needs, such as feature flags. \
        Every agent keeps a copy of the store, and catches up after it has been offline.\n\
        The store is eventually consistent: there are no locks, and the last write wins. Roles can limit \
        who may write, but every member can read everything, so do not store secrets in it.",
    subcommands: SUBCOMMANDS,
    flags: &[
        Flag::text("file", "PATH").help("Read the value from this file."),
        Flag::text("flags", "N").help("Store this number alongside the value."),
        Flag::integer("copies").help(
            "Wait until this many members have the change, counting this one, instead of two with a data \
             directory. Gives up after 5 seconds for one key, or a minute for many.",
        ),
        Flag::switch("prefix").help("Act on all keys that begin with PREFIX, which must not be empty."),
        Flag::switch("all").help("Act on every key in the cluster."),
        Flag::switch("dry-run").help("Show what would change, without changing anything."),
        Flag::switch("force").help("Discard the values of this cluster although it has most of the members."),
        Flag::switch("replace")
            .help("Also delete the keys that are not in the file, within the prefix of the export."),
        Flag::text("data-dir", "PATH").help("Read this data directory instead of asking an agent."),
        Flag::integer("to").help("Go back to this version, as numbered by `serf kv history`."),
        Flag::duration("since")
            .help("With -prefix or -all, undo every deletion this far back instead of just the latest."),
        FORMAT,
    ],
    has_trailing_flags: true,
    handles_data: true,
    document: r#"{"values": [
  {"key": "flags/dark-mode", "value": "on"},
  {"key": "logo", "value_base64": "iVBORw==", "flags": 7}
]}"#,
    output: "Errors always go to standard error, so a script cannot mistake one for a value.",
    failure: "The subcommand failed, or the agent could not be reached.",
    examples: &[
        ("serf kv put flags/dark-mode on", "Set a value on all members."),
        ("serf kv get flags/dark-mode", "Read it on any member."),
        ("serf kv export > values.json", "Back up all values."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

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

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let name = verb(flags)?.name;
    COMMAND.check_flags(name, flags)?;

    match name {
        "put" => write::put(flags, out).await,
        "get" => read::get(flags, out).await,
        "delete" => write::delete(flags, out).await,
        "list" => read::list(flags, out).await,
        "watch" => read::watch(flags, out).await,
        "export" => transfer::export(flags, out).await,
        "import" => import::import(flags, out).await,
        "history" => history::history(flags, out).await,
        "revert" => history::revert(flags, out).await,
        "status" => status::status(flags, out).await,
        "accept" => status::accept(flags, out).await,
        "merge" => status::merge(flags, out).await,
        "discard" => status::discard(flags, out).await,
        "forget" => status::forget(flags, out).await,
        _ => Err(unknown_verb(name)),
    }
}

/// The subcommand that the first argument names.
fn verb(flags: &Flags) -> Result<&'static Subcommand> {
    let word = flags.arguments.first().ok_or(Failure::Help)?.to_string();
    COMMAND.subcommand(&word).ok_or_else(|| unknown_verb(&word))
}

fn unknown_verb(word: &str) -> Failure {
    let names: Vec<_> = SUBCOMMANDS.iter().map(|verb| verb.name).collect();
    let synonym = SYNONYMS.iter().find(|(other, _)| *other == word).map(|(_, name)| *name);
    let hint = match synonym.or_else(|| nearest(word, names.iter().copied())) {
        Some(meant) => format!("Did you mean '{meant}'?"),
        None => format!("Write one of: {}.", names.join(", ")),
    };
    Failure::Usage(format!("There is no command 'kv {}'. {hint}", escape_control(word)))
}

/// The error for too few or too many arguments.
fn wrong_arguments(flags: &Flags) -> Failure {
    let verb = match verb(flags) {
        Ok(verb) => verb,
        Err(failure) => return failure,
    };

    let line = |form: &&str| format!("`serf kv {}`", [verb.name, *form].join(" ").trim_end());
    let lines: Vec<_> = verb.forms.iter().map(line).collect();
    Failure::Usage(format!("Wrong number of arguments. Write {}.", lines.join(" or ")))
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

fn durability(flags: &Flags) -> Result<Durability> {
    if flags.given("copies").is_none() {
        return Ok(Durability::Disks);
    }

    let given = flags.integer("copies");
    match usize::try_from(given) {
        Ok(copies @ 1..) => Ok(Durability::Copies(copies)),
        _ => Err(Failure::Usage(format!(
            "-copies={given} is invalid: the local agent counts as one copy, so use at least 1."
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
