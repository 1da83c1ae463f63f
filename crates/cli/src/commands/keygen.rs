//! `serf keygen`: generates an encryption key.

use base64ct::{Base64, Encoding};

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "keygen",
    synopsis: "Generates a new encryption key",
    about: "Print a new random encryption key: 32 bytes in base64. All agents of a cluster need the same key. This \
        command needs no running agent.",
    connects: false,
    ignores_arguments: true,
    flags: &[FORMAT],
    document: r#"{"key": "pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg="}"#,
    failure: "The system provides no random data.",
    examples: &[
        ("serf agent -encrypt=$(serf keygen)", "Start the first agent of an encrypted cluster."),
        ("serf keys -install=$(serf keygen)", "Install a new key in a running cluster."),
    ],
    run: |_, out| new_key().map(|key| out.report(&key, &json!({"key": key}))),
    ..Command::PLAIN
};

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
