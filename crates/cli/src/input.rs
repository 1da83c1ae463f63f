//! Input that several commands take: tags, durations, payloads and secrets.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::io::Read;
use std::time::Duration;

use serfdom_client::{Text, os_error};

use crate::command::{Failure, Result, failed};
use crate::flags::{Flag, Flags};
use crate::output::note;

/// Standard input needs a flag, because HashiCorp's Serf sends the argument `-` as the payload.
pub(crate) const PAYLOAD_FILE: Flag = Flag::text("payload-file", "PATH")
    .help("Read the payload from this file, or from standard input if PATH is -.");

/// In bytes. Agents reject longer requests, whatever their configuration.
const PAYLOAD_MAX: u64 = 1 << 20;
/// In bytes. Agents reject longer requests before authentication.
const SECRET_MAX: u64 = 16 * 1024;

/// Parses tags, or filters for tags, in the form `KEY=VALUE`.
pub(crate) fn parse_tags(texts: Vec<String>) -> Result<BTreeMap<String, String>> {
    let tags = serfdom_agent::config::tags::parse_all(texts);
    tags.inspect_err(|_| note("a tag has the form KEY=VALUE.")).map_err(failed("Error"))
}

/// The value of `-since`, if it is given.
pub(crate) fn since(flags: &Flags) -> Result<Option<Duration>> {
    let since = flags.given("since").map(|_| flags.duration("since").to_std());
    if since == Some(Duration::ZERO) {
        return Err(Failure::Usage("-since needs a positive duration, such as 10m.".into()));
    }
    Ok(since)
}

/// The arguments `NAME [PAYLOAD]` of an event or a query. `missing` is the error if there is no name.
pub(crate) fn name_and_payload(flags: &Flags, what: &str, missing: &str) -> Result<(Text, Option<Vec<u8>>)> {
    let usage = |message: &str| Err(Failure::Usage(message.into()));
    let (name, payload) = match (&flags.arguments[..], flags.given_text(PAYLOAD_FILE.name).as_deref()) {
        ([], _) => return usage(missing),
        ([name], None) => (name, Vec::new()),
        ([name], Some(path)) => (name, read_file_or_stdin("payload", path, PAYLOAD_MAX)?),
        ([name, payload], None) => (name, payload.as_bytes().to_vec()),
        ([_, _], Some(_)) => {
            return usage("Pass the payload as an argument or with -payload-file, not both.");
        }
        _ => return usage("Too many command line arguments. Only a name and payload must be specified."),
    };
    // Empty names are valid, but usually come from an unset variable in a script.
    if name.is_empty() {
        note(&format!("the name of the {what} is empty."));
    }
    // Agents treat an empty payload like a missing one.
    Ok((name.clone(), Some(payload).filter(|bytes| !bytes.is_empty())))
}

/// A token or a key.
pub(crate) struct Secret {
    /// Without the spaces, quotes and byte order mark around it.
    pub(crate) text: String,
    /// With them, but without the end of its line.
    pub(crate) verbatim: String,
}

/// Reads a token or a key from a file that contains nothing else. Files keep secrets out of the process list.
pub(crate) fn read_secret(what: &str, path: &str) -> Result<Secret> {
    let bytes = read(what, path, File::open(path), SECRET_MAX)?;
    let text = serfdom::text::secret(&bytes);
    let text = text.map_err(|reason| format!("Error reading the {what} in '{path}': it {reason}"))?;
    let verbatim = str::from_utf8(&bytes).unwrap_or(&text).trim_end_matches(['\r', '\n']).to_owned();
    Ok(Secret { text, verbatim })
}

/// Like [`read`], for a path that is `-` for standard input.
pub(crate) fn read_file_or_stdin(what: &str, path: &str, limit: u64) -> Result<Vec<u8>> {
    match path {
        "-" => read(what, path, Ok(io::stdin()), limit),
        _ => read(what, path, File::open(path), limit),
    }
}

/// Reads a file of at most `limit` bytes. `what` names its content in errors.
fn read(what: &str, path: &str, file: io::Result<impl Read>, limit: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let reason = match file.and_then(|file| file.take(limit + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= limit => return Ok(bytes),
        Ok(_) => format!("it is longer than {limit} bytes"),
        Err(error) => os_error(&error),
    };
    Err(format!("Error reading the {what} in '{path}': {reason}").into())
}
