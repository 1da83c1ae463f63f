//! Waits for standard input, but never silently or without end. Over SSH it stays open even if nothing is piped in.

use std::io::{self, IsTerminal, Read};
use std::time::Duration;

use serfdom_support::platform::terminal::HiddenInput;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use super::{has_extras, timeout_of};
use crate::command::{Result, failed};
use crate::flags::Flags;
use crate::output::error_line;

/// In bytes. An invitation has about 500.
pub(super) const SIZE_MAX: u64 = 1 << 20;
/// `serf invite` has usually printed the invitation by then.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// The time for a person, who may still have to create the invitation, or to log in at the pipe's other end.
const PERSON_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The text of an invitation. It is empty if none has come. A member needs none, so it isn't asked for one.
pub(super) async fn invitation(flags: &Flags, is_member: bool) -> Result<Vec<u8>> {
    match io::stdin().is_terminal() {
        true if is_member => Ok(Vec::new()),
        true => pasted().await,
        // Over SSH, such a command would wait on each machine in turn.
        false if is_member && has_extras(flags) => {
            let mut bytes = Vec::new();
            read_until(&mut bytes, QUIET_TIME, |_| false).await.map(|()| bytes)
        }
        false if is_member => piped(timeout_of(flags), true).await,
        false => piped(PERSON_TIMEOUT, false).await,
    }
}

async fn piped(limit: Duration, is_member: bool) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut reading = Box::pin(read_until(&mut bytes, limit, |_| false));
    match timeout_at(Instant::now() + QUIET_TIME.min(limit / 2), &mut reading).await {
        Ok(result) => result?,
        Err(_) => {
            let way_out = if is_member {
                " This machine already has one, so Ctrl-D or `ssh -n` skips this."
            } else {
                ""
            };
            error_line(&format!("Waiting up to {limit:?} for an invitation on standard input.{way_out}"));
            (&mut reading).await?;
        }
    }

    drop(reading);
    Ok(bytes)
}

async fn pasted() -> Result<Vec<u8>> {
    let _hidden = HiddenInput::begin().map_err(failed("Error hiding the terminal's input"))?;
    error_line("Paste the invitation from `serf invite`, and press Enter. It won't be shown.");

    let mut bytes = Vec::new();
    read_until(&mut bytes, PERSON_TIMEOUT, is_whole_paste).await?;
    if bytes.contains(&HiddenInput::INTERRUPT) {
        return Err("Nothing was changed.".into());
    }

    // A selection often begins with the command that has printed the invitation.
    let start = bytes.iter().position(|byte| *byte == b'{').unwrap_or(0);
    Ok(bytes.split_off(start))
}

/// One empty line doesn't end a paste, because a terminal makes two line ends of each one from Windows.
fn is_whole_paste(bytes: &[u8]) -> bool {
    let count = |wanted| bytes.iter().filter(|byte| **byte == wanted).count();
    let is_closed = count(b'{') > 0 && count(b'}') >= count(b'{');
    is_closed || bytes == b"\n" || bytes.ends_with(b"\n\n\n") || bytes.contains(&HiddenInput::INTERRUPT)
}

/// Asks a question whose default answer is no.
pub(super) async fn confirm(question: &str) -> Result<bool> {
    error_line(&format!("{question} [y/N]"));

    let mut bytes = Vec::new();
    read_until(&mut bytes, PERSON_TIMEOUT, |bytes| bytes.contains(&b'\n')).await?;
    Ok(matches!(&bytes.trim_ascii().to_ascii_lowercase()[..], b"y" | b"yes"))
}

/// Reads until the input is whole or has ended, or the time is up.
async fn read_until(bytes: &mut Vec<u8>, limit: Duration, is_whole: fn(&[u8]) -> bool) -> Result {
    // Even `-timeout=0` must leave the time to read what is there.
    let deadline = Instant::now() + limit.max(QUIET_TIME);
    while !is_whole(bytes) {
        let read = || {
            let mut piece = vec![0; 8192];
            io::stdin().read(&mut piece).map(|length| piece[..length].to_vec())
        };
        let Ok(piece) = timeout_at(deadline, spawn_blocking(read)).await else { break };
        let piece =
            piece.map_err(io::Error::other).flatten().map_err(failed("Error reading standard input"))?;
        if piece.is_empty() {
            break;
        }

        bytes.extend(piece);
        if bytes.len() as u64 > SIZE_MAX {
            return Err(format!("Error reading standard input: it is longer than {SIZE_MAX} bytes").into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paste_ends_with_its_last_brace_or_when_the_user_gives_up() {
        for (text, is_whole) in [
            ("$ serf invite web-2\n", false),
            ("{\n\n  \"gossip\": {\n\n}\n\n", false),
            ("{\n  \"gossip\": {}\n}\n", true),
            ("\n", true),
            ("{\n  \"identity\n\n\n", true),
            ("{\n\u{3}", true),
        ] {
            assert_eq!(is_whole_paste(text.as_bytes()), is_whole, "{text:?}");
        }
    }
}
