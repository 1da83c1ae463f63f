//! `serf token`: generates a secret, and its entry for the setting `tokens`.

use base64ct::{Base64UrlUnpadded, Encoding};
use serfdom_agent::command_line::token_entry;

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "token",
    synopsis: "Generates a token with limited rights",
    usage: "NAME [options]",
    about: "Print a new random secret, and its entry for the setting 'tokens'. Add the entry to the configuration of an \
        agent that has 'rpc_auth', and reload the agent. The client sends the secret in place of 'rpc_auth'. This \
        command needs no running agent, and stores nothing.\n\
        Every token reads members, services and metrics. Each option adds a right, and can be repeated. A PATTERN is a \
        name, or a prefix followed by *. Quote it for the shell.",
    connects: false,
    has_trailing_flags: true,
    flags: &[
        Flag::list("service", "PATTERN").help(
            "Allow registrations, checks, drains and weights of the services with this name on the agent's node.",
        ),
        Flag::list("event", "PATTERN").help("Allow sending the events with this name."),
        Flag::list("query", "PATTERN").help("Allow sending the queries with this name, also as a deploy."),
        Flag::list("value", "PATTERN").help("Allow reading, writing and deleting the values with this key."),
        Flag::list("read-value", "PATTERN").help("Allow reading the values with this key."),
        FORMAT,
    ],
    document: r#"{"secret": "serf_pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg",
 "entry": {"name": "ci", "sha256": "HEX", "query": ["deploy"]}}"#,
    failure: "The name or a pattern is invalid, or the system provides no random data.",
    examples: &[
        ("serf token prometheus", "Create a token that only reads members, services and metrics."),
        (
            "serf token ci -query=deploy -value='app/*'",
            "Create a token that deploys, and writes some values.",
        ),
    ],
    run,
    ..Command::PLAIN
};

/// The flags, each with its key in the entry.
const RIGHTS: [(&str, &str); 5] = [
    ("service", "service"),
    ("event", "event"),
    ("query", "query"),
    ("value", "value"),
    ("read-value", "read_value"),
];

fn run(flags: &Flags, out: &mut Output) -> Result {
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
    Ok(())
}

/// A URL and a shell take the secret without quotes. Its prefix keeps it from looking like a flag.
fn new_secret() -> Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(failed("Error reading random data"))?;
    Ok(format!("serf_{}", Base64UrlUnpadded::encode_string(&bytes)))
}
