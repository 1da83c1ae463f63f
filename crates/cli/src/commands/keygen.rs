//! `serf keygen`: generates an encryption key.

use base64ct::{Base64, Encoding};
use serde_json::json;

use crate::command::{Command, Result, failed};
use crate::flags::Flags;
use crate::output::{FORMAT, Output, protect_secret_output};

pub(crate) const COMMAND: Command = Command {
    name: "keygen",
    synopsis: "Generates a new encryption key",
    about: "Print a new random encryption key, as 32 bytes in base64. Give the same key to every agent in \
        the cluster. You do not need a running agent.\n\
        If you redirect the key to a new file, only the file's owner and group can read it.",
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

fn run(_: &Flags, out: &mut Output) -> Result {
    let key = new_key()?;
    protect_secret_output();
    out.report(&key, &json!({"key": key}));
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
