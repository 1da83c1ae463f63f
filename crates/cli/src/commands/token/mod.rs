//! `serf token`: gives programs limited access to an agent.

mod stored;

pub(super) use self::stored::{is_token_file, reload, token_file};
use base64ct::{Base64UrlUnpadded, Encoding};
use serde_json::{Value, json};
use serfdom_client::Text;
use serfdom_config::tokens::token_entry;

use crate::command::{Command, Failure, Result, Subcommand, failed};
use crate::config_dir::CONFIG_DIR;
use crate::connect::block_on;
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, note, protect_secret_output};

pub(crate) const COMMAND: Command = Command {
    name: "token",
    synopsis: "Give a program limited access to the agent",
    usage: "SUBCOMMAND [options] [NAME]",
    about: "Add, list and remove the tokens of this machine's agent. A program sends its token in place of \
        'rpc_auth', and can only do what the token allows. Run this as root.\n\
        If you manage the agent's files yourself, run `serf token NAME` with the rights of `serf token add`. That \
        stores nothing, and prints the secret and an entry for the 'tokens' setting. A NAME that sounds like a \
        subcommand is only accepted there if you grant a right or put `--` before it.",
    subcommands: SUBCOMMANDS,
    connects: false,
    has_trailing_flags: true,
    flags: &[
        Flag::list("service", "PATTERN").help(
            "Allow registering matching services on the agent's node, and changing their checks, drains \
             and weights.",
        ),
        Flag::list("event", "PATTERN").help("Allow sending matching events."),
        Flag::list("query", "PATTERN").help("Allow sending matching queries, also with -at-a-time."),
        Flag::list("deploy", "PATTERN").help("Allow deploying matching services, and setting their minimum."),
        Flag::list("drain", "PATTERN").help(
            "Allow draining matching members and their services, and setting their weights. For other members, the \
             agent's role also needs -maintain.",
        ),
        Flag::list("value", "PATTERN").help("Allow reading, writing and deleting matching keys."),
        Flag::list("read-value", "PATTERN").help("Allow reading matching keys."),
        Flag::switch("extend").help("Add the rights to an existing token, which keeps its secret."),
        Flag::text("out", "PATH").help("Write the secret to this new file, which only you can read, instead of printing it."),
        Flag::text("secret-file", "PATH").help(
            "Use the secret of another machine's token, from this file or from standard input if PATH is -, so that one \
             token works on both.",
        ),
        Flag::text("config-dir", "DIR").or(CONFIG_DIR).help("The directory from which the agent reads its configuration."),
        FORMAT,
    ],
    document: r#"{"secret": "serf_pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg",
 "entry": {"name": "ci", "sha256": "HEX", "deploy": ["web"]}}"#,
    output: "The example shows the output of `serf token NAME`.",
    failure: "The name or a pattern is invalid, or the agent's configuration could not be changed.",
    examples: &[
        ("serf token add ci -deploy=web", "Let CI deploy the service web through this agent."),
        ("serf token remove ci", "Withdraw that token."),
        ("serf token ci -deploy=web", "Only print a secret and its entry, for your configuration management."),
    ],
    run,
    ..Command::PLAIN
};

const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand {
        name: "add",
        synopsis: "Create a token, and make the agent accept it",
        forms: &["NAME"],
        about: "Create a token, add it to the agent's configuration as token-NAME.json, and reload the agent. The secret is \
            printed once, and only its hash is stored. Other clients aren't interrupted.\n\
            Every token can read members, services and metrics, and the options below grant more. A PATTERN is a name, \
            or a prefix followed by *, which you should quote for the shell.",
        flags: &[
            "service",
            "event",
            "query",
            "deploy",
            "drain",
            "value",
            "read-value",
            "extend",
            "out",
            "secret-file",
        ],
        output: "In JSON, you get the `entry`, and the `secret` unless you have used -out or -secret-file.",
        failure: "The name is taken, the agent has no 'rpc_auth', or it has rejected its configuration.",
        examples: &[
            ("serf token add ci -deploy=web -value='app/*'", "Let CI deploy web, and write keys under app/."),
            ("serf token add prometheus -out=serf.token", "Save a token that can only read."),
            (
                "serf token add alice -extend -drain='web-*'",
                "Let an existing token drain the web servers too.",
            ),
            (
                "serf token add prometheus -secret-file=serf.token",
                "Accept the same token on another machine.",
            ),
        ],
    },
    Subcommand {
        name: "list",
        synopsis: "Show the tokens and their rights",
        about: "Show the tokens in the agent's configuration, with their rights and their files.",
        output: "In JSON, `tokens` has each entry, with its `file` and without its hash.",
        failure: "The configuration could not be read.",
        examples: &[("serf token list", "See who has access.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "remove",
        synopsis: "Withdraw a token",
        forms: &["NAME"],
        about: "Delete a token that `serf token add` has created, and reload the agent, which closes that token's connections.",
        failure: "There is no such token, or the agent still accepts it because the reload has failed.",
        examples: &[("serf token remove ci", "Withdraw the token ci.")],
        ..Subcommand::PLAIN
    },
];

/// The flags, each with its key in the entry.
const RIGHTS: [(&str, &str); 7] = [
    ("service", "service"),
    ("event", "event"),
    ("query", "query"),
    ("deploy", "deploy"),
    ("drain", "drain"),
    ("value", "value"),
    ("read-value", "read_value"),
];

/// The token that `serf setup -metrics` stores.
pub(super) const METRICS_TOKEN: &str = "prometheus";

const FORMS: &str = "Write one of: `serf token add NAME`, `serf token list`, `serf token remove NAME`.";

/// Words that people type because they expect a subcommand. `read` and `status` are left out, because they are
/// likely names for a read-only token.
const VERBS: [&str; 14] = [
    "list", "ls", "show", "get", "help", "create", "new", "add", "generate", "delete", "del", "remove", "rm",
    "revoke",
];

fn run(flags: &Flags, out: &mut Output) -> Result {
    let words: Vec<String> = flags.arguments.iter().map(Text::to_string).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let has_rights = RIGHTS.iter().any(|(flag, _)| flags.given(flag).is_some());

    // A right or `--` shows that a single word really is meant as a name.
    if let [name] = words[..]
        && (has_rights || flags.is_literal(0) || !VERBS.contains(&name))
    {
        return print_entry(flags, name, out);
    }

    COMMAND.check_flags(words.first().copied().unwrap_or_default(), flags)?;
    let result = match words[..] {
        ["add", name] if flags.is_on("extend") => block_on(stored::extend(flags, name, out)),
        ["add", name] => block_on(stored::add(flags, name, out)),
        ["remove", name] => block_on(stored::remove(flags, name, out)),
        ["list"] => stored::list(flags, out),
        [word, ..] if VERBS.contains(&word) && COMMAND.subcommand(word).is_none() => {
            Err(Failure::Usage(format!(
                "There is no command 'token {word}'. {FORMS}\nIf you really want a token named '{word}', run `serf token -- {word}`."
            )))
        }
        _ => Err(Failure::Usage(FORMS.into())),
    };
    // People redirect the output of `add` to save the secret.
    result.map_err(Failure::on_stderr)
}

fn print_entry(flags: &Flags, name: &str, out: &mut Output) -> Result {
    if let Some(flag) =
        ["extend", "out", "secret-file", "config-dir"].iter().find(|flag| flags.given(flag).is_some())
    {
        return Err(Failure::Usage(format!("-{flag} needs a subcommand, as in `serf token add NAME`.")));
    }

    let secret = new_secret()?;
    let entry = entry(flags, name, &secret)?;
    let text = format!(
        "Secret for the client. It is shown only once:\n{secret}\n\n\
         Entry for 'tokens' in the configuration of the agent:\n{entry}"
    );
    protect_secret_output();
    out.report(text, &json!({"secret": secret, "entry": entry}));
    note("the agent doesn't know this token yet. `serf token add NAME` also stores it.");
    Ok(())
}

/// The entry for the setting `tokens`, with the rights that the flags grant.
fn entry(flags: &Flags, name: &str, secret: &str) -> Result<Value> {
    let rights = RIGHTS.map(|(flag, key)| (key, flags.list(&[flag])));
    let entry = token_entry(name, secret, &rights).map_err(failed("Invalid token"))?;
    serde_json::from_str(&entry).map_err(failed("Invalid token"))
}

/// A URL and a shell take the secret without quotes. Its prefix keeps it from looking like a flag.
pub(super) fn new_secret() -> Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(failed("Error reading random data"))?;
    Ok(format!("serf_{}", Base64UrlUnpadded::encode_string(&bytes)))
}
