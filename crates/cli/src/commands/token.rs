//! `serf token`: generates a secret, and its entry for the setting `tokens`.

use base64ct::{Base64UrlUnpadded, Encoding};
use serfdom_agent::command_line::token_entry;

use super::keygen::MAKE_PRIVATE;
use super::*;
use crate::output::warn_if_stdout_is_readable;

pub(crate) const COMMAND: Command = Command {
    name: "token",
    synopsis: "Create a token with limited rights",
    usage: "NAME [options]",
    about: "Create a token that gives a program limited access to an agent. The command prints a secret \
        for the program to send in place of 'rpc_auth', and an entry for the agent's 'tokens' setting. Add \
        the entry to an agent that has 'rpc_auth' set, and reload it.\n\
        Every token can read members, services and metrics, and the options below grant more. A PATTERN is \
        a name, or a prefix followed by *. Put it in quotes so that your shell does not expand it.\n\
        This command stores nothing and does not contact an agent. To list or remove tokens, look at the \
        agent's configuration. A NAME that sounds like a subcommand, such as list or delete, is only \
        accepted if you grant a right or put `--` before it.",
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
        Flag::list("value", "PATTERN").help("Allow reading, writing and deleting matching keys."),
        Flag::list("read-value", "PATTERN").help("Allow reading matching keys."),
        FORMAT,
    ],
    document: r#"{"secret": "serf_pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg",
 "entry": {"name": "ci", "sha256": "HEX", "deploy": ["web"]}}"#,
    failure: "The name or a pattern is invalid, or the system could not provide random data.",
    examples: &[
        ("serf token prometheus", "Create a token that can only read members, services and metrics."),
        (
            "serf token ci -deploy=web -value='app/*'",
            "Create a token that can deploy web, and write keys under app/.",
        ),
    ],
    run,
    ..Command::PLAIN
};

/// The flags, each with its key in the entry.
const RIGHTS: [(&str, &str); 6] = [
    ("service", "service"),
    ("event", "event"),
    ("query", "query"),
    ("deploy", "deploy"),
    ("value", "value"),
    ("read-value", "read_value"),
];

/// Words that people type because they expect a subcommand. `read` and `status` are left out, because they are
/// likely names for a read-only token.
const VERBS: [&str; 14] = [
    "list", "ls", "show", "get", "help", "create", "new", "add", "generate", "delete", "del", "remove", "rm",
    "revoke",
];

fn run(flags: &Flags, out: &mut Output) -> Result {
    reject_subcommand(flags)?;
    let [name] = flags.arguments.as_slice() else {
        return Err(Failure::Usage("Write one name for the token, as in `serf token ci`.".into()));
    };

    let secret = new_secret()?;
    let rights = RIGHTS.map(|(flag, key)| (key, flags.list(&[flag])));
    let entry = token_entry(&name.to_string(), &secret, &rights).map_err(failed("Invalid token"))?;

    let text = format!(
        "Secret for the client. It is shown only once:\n{secret}\n\n\
         Entry for 'tokens' in the configuration of the agent:\n{entry}"
    );
    let entry: Value = serde_json::from_str(&entry).map_err(failed("Invalid token"))?;
    out.report(text, &json!({"secret": secret, "entry": entry}));
    warn_if_stdout_is_readable(MAKE_PRIVATE);
    Ok(())
}

/// Keeps `serf token list` from creating a token. A right or `--` shows that the word really is meant as a name.
fn reject_subcommand(flags: &Flags) -> Result {
    let word = flags.arguments.first().map(Text::to_string).unwrap_or_default();
    let has_rights = RIGHTS.iter().any(|(flag, _)| flags.given(flag).is_some());
    if has_rights || flags.is_literal(0) || !VERBS.contains(&word.as_str()) {
        return Ok(());
    }

    Err(Failure::Usage(format!(
        "There is no command 'token {word}'. To create a token, run `serf token NAME`.\n\
         To list or remove tokens, look at 'tokens' in the agent's configuration.\n\
         If you really want a token named '{word}', run `serf token -- {word}`."
    )))
}

/// A URL and a shell take the secret without quotes. Its prefix keeps it from looking like a flag.
fn new_secret() -> Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(failed("Error reading random data"))?;
    Ok(format!("serf_{}", Base64UrlUnpadded::encode_string(&bytes)))
}
