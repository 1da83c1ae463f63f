//! The payload of an event or a query, from an argument or a file.

use std::fs::File;
use std::io::{self, Read};

use serfdom_agent::text::os_error;
use serfdom_client::Text;

use super::Failure;
use super::connect::arguments;
use crate::flags::{Flag, Flags};

/// Standard input needs a flag, because HashiCorp's Serf sends the argument `-` as the payload.
pub(super) const FLAG: Flag = Flag::text("payload-file", "PATH")
    .help("Read the payload from this file, or from standard input if PATH is -.");

/// In bytes. Agents reject longer requests, whatever their configuration.
const SIZE_MAX: u64 = 1 << 20;

/// The arguments `NAME [PAYLOAD]`. `missing` is the error if there is no name.
pub(super) fn name_and_payload(flags: &Flags, missing: &str) -> Result<(Text, Option<Text>), Failure> {
    let mut arguments = arguments(flags).into_iter();
    let message = match (arguments.next(), arguments.next(), arguments.next()) {
        (Some(name), payload, None) => return Ok((name, payload)),
        (None, ..) => missing,
        _ => "Too many command line arguments. Only a name and payload must be specified.",
    };
    Err(Failure::Usage(message.to_owned()))
}

/// `None` if the payload is missing or empty. Agents treat both the same.
pub(super) fn payload(flags: &Flags, argument: Option<Text>) -> Result<Option<Vec<u8>>, Failure> {
    let bytes = match (flags.given_text(FLAG.name), argument) {
        (None, None) => return Ok(None),
        (None, Some(argument)) => argument.as_bytes().to_vec(),
        (Some(_), Some(_)) => {
            return Err(Failure::Usage(format!("A payload is an argument or -{}, not both.", FLAG.name)));
        }
        (Some("-"), None) => read("payload", "-", Ok(io::stdin()), SIZE_MAX)?,
        (Some(path), None) => read("payload", path, File::open(path), SIZE_MAX)?,
    };
    Ok(Some(bytes).filter(|bytes| !bytes.is_empty()))
}

/// Reads a file of at most `limit` bytes. `what` names its content in errors.
pub(super) fn read(
    what: &str,
    path: &str,
    file: io::Result<impl Read>,
    limit: u64,
) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let reason = match file.and_then(|file| file.take(limit + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= limit => return Ok(bytes),
        Ok(_) => format!("it is longer than {limit} bytes"),
        Err(error) => os_error(&error),
    };
    Err(format!("Error reading the {what} in '{path}': {reason}").into())
}
