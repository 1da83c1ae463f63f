//! Secrets: the RPC token and encryption keys. Files keep them out of the process list.

use std::fs::File;

use super::Failure;
use super::payload::read;
use crate::flags::Flags;

/// In bytes. Agents reject longer requests before authentication.
const SIZE_MAX: u64 = 16 * 1024;

/// Empty if there is no token. Flags override the environment, and a token overrides a file.
pub(super) fn token(flags: &Flags) -> Result<String, Failure> {
    let path = match (flags.given_text("rpc-auth"), flags.given_text("rpc-auth-file")) {
        (Some(token), _) => return Ok(token.to_owned()),
        (None, Some(path)) => path.to_owned(),
        (None, None) => match flags.text("rpc-auth") {
            token if token.is_empty() => flags.text("rpc-auth-file"),
            token => return Ok(token),
        },
    };
    if path.is_empty() { Ok(String::new()) } else { read_secret("token", &path) }
}

/// Reads a secret from a file that contains nothing else. `what` names the secret in errors.
pub(super) fn read_secret(what: &str, path: &str) -> Result<String, Failure> {
    let failed = |reason: &str| Failure::Message(format!("Error reading the {what} in '{path}': {reason}"));
    let bytes = read(what, path, File::open(path), SIZE_MAX)?;
    let text = String::from_utf8(bytes).map_err(|_| failed("it is not UTF-8"))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(failed("it is empty")),
        secret => Ok(secret.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::connect::FLAGS;
    use crate::flags::parse;

    fn given(arguments: &[&str]) -> Result<String, Failure> {
        let arguments: Vec<_> = arguments.iter().map(Into::into).collect();
        token(&parse(FLAGS, &arguments).expect("well-formed flags"))
    }

    #[test]
    fn token_is_read_from_flag_or_file() {
        let path = std::env::temp_dir().join(format!("serf-cli-token-{}", std::process::id()));
        let name = path.to_str().expect("text");
        let file = format!("-rpc-auth-file={name}");
        for (content, want) in [("secret\n", "secret"), ("a b\r\n", "a b"), ("bare", "bare")] {
            std::fs::write(&path, content).expect("written");
            assert_eq!(given(&[&file]).as_deref(), Ok(want));
        }
        assert_eq!(given(&[&file, "-rpc-auth=said"]).as_deref(), Ok("said"));
        assert_eq!(given(&[&file, "-rpc-auth="]).as_deref(), Ok(""), "none, in so many words");
        let failure =
            |reason: &str| Err(Failure::Message(format!("Error reading the token in '{name}': {reason}")));
        std::fs::write(&path, "\n").expect("written");
        assert_eq!(given(&[&file]), failure("it is empty"));
        std::fs::write(&path, "t".repeat(16 * 1024 + 1)).expect("written");
        assert_eq!(given(&[&file]), failure("it is longer than 16384 bytes"));
        std::fs::remove_file(&path).expect("removed");
        assert_eq!(given(&[&file]), failure("no such file or directory"));
    }
}
