//! `serf keygen`: generates an encryption key.

use base64ct::{Base64, Encoding};
use serde_json::json;

use crate::command::{Command, Result, failed};
use crate::flags::Flags;
use crate::output::{FORMAT, Output, warn_if_stdout_is_readable};

pub(crate) const COMMAND: Command = Command {
    name: "keygen",
    synopsis: "Generates a new encryption key",
    about: "Print a new random encryption key, as 32 bytes in base64. Give the same key to every agent in \
        the cluster. You do not need a running agent.\n\
        To save the key in a file, set `umask 077` first. You get a warning if the file is world-readable.",
    connects: false,
    ignores_arguments: true,
    flags: &[FORMAT],
    document: r#"{"key": "pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg="}"#,
    failure: "The system could not provide random data.",
    examples: &[
        ("serf agent -encrypt=$(serf keygen)", "Start the first agent of an encrypted cluster."),
        ("serf keys -install=$(serf keygen)", "Install a new key in a running cluster."),
    ],
    run,
    ..Command::PLAIN
};

/// What to do about a secret in a world-readable file.
pub(super) const MAKE_PRIVATE: &str = "Run `chmod o=` on the file, and set `umask 077` first next time.";

fn run(_: &Flags, out: &mut Output) -> Result {
    let key = new_key()?;
    out.report(&key, &json!({"key": key}));
    warn_if_stdout_is_readable(MAKE_PRIVATE);
    Ok(())
}

pub(super) fn new_key() -> Result<String> {
    // 32 bytes select AES-256.
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(failed("Error reading random data"))?;
    Ok(Base64::encode_string(&key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_random_and_have_32_bytes() {
        let (one, other) = (new_key().expect("random"), new_key().expect("random"));
        assert_ne!(one, other);
        assert_eq!(Base64::decode_vec(&one).expect("base64").len(), 32);
    }
}
