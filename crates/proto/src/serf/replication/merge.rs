//! The checks that the entry of a peer passes in any set, and their results.

use core::fmt;

use crate::serf::context::Context;
use crate::serf::replication::set::Set;
use crate::serf::state::entry::{Entry, is_plausible};
use crate::serf::trust::TrustError;
use crate::swim::{Host, LoggedName, Severity, Topic};

/// The result of merging a peer's entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Merged {
    /// It is stored now.
    New,
    /// This node has it, or a newer one.
    Known,
    /// It is a state of a node that is not listed, or has no mark.
    UnknownOwner,
    /// It is an old or false state of this node, which has stored its true state again with a higher stamp.
    Refuted,
    /// It is invalid, or exceeds a limit.
    Refused,
    /// It may be valid, but its source has sent too many invalid signatures.
    Unchecked,
    /// It is a record of another admin key.
    Foreign,
}

/// Who has written an entry, and whether the records allow that.
pub(super) struct Claim<'a> {
    pub(super) set: Set,
    /// What a refusal calls the entry.
    pub(super) subject: &'static str,
    pub(super) author: &'a [u8],
    pub(super) authorized: Result<(), TrustError>,
}

/// Refuses an entry that has an impossible stamp, or that its set finds invalid or has no room for.
pub(super) fn check_limits(
    cx: &mut Context,
    entry: &Entry,
    is_valid: bool,
    is_full: bool,
) -> Result<(), Merged> {
    let defect = if !is_plausible(cx.now(), entry.stamp) {
        "its timestamp is impossible"
    } else if !is_valid {
        "its key or its value is invalid or too long"
    } else if is_full {
        "the memory for replicated state is full"
    } else {
        return Ok(());
    };
    refuse(cx, format_args!("entry '{}' refused: {defect}", LoggedName(entry.key.as_bytes())));
    Err(Merged::Refused)
}

/// Returns the entry to store. The audit mode stores one with a bad proof as unsigned. A node without a credential has
/// no claim to check.
pub(super) fn check_proof(
    cx: &mut Context,
    source: &Host,
    mut entry: Entry,
    claim: Option<Claim<'_>>,
    rival: Option<&Entry>,
) -> Result<Entry, Merged> {
    let now = cx.now();
    let (Some(verifier), Some(Claim { set, subject, author, authorized })) = (&mut cx.verifier, claim) else {
        return Ok(entry);
    };
    let authenticated = match &entry.proof {
        _ if authorized.is_err() && verifier.is_enforcing() => authorized.clone(),
        Some(proof) => verifier.authenticate(now, Some(source), proof, entry.statement(set as u8)),
        None => Err(TrustError::Unsigned),
    };

    let Some(error) = authenticated.as_ref().err().or_else(|| authorized.as_ref().err()) else {
        return Ok(entry);
    };
    cx.record_refusal(subject, author, error);
    if cx.enforces_roles() {
        return Err(refusal_for(error));
    }

    if authenticated.is_err() {
        entry.proof = None;
    }
    let is_new = rival.is_none_or(|rival| entry.supersedes(rival));
    if is_new { Ok(entry) } else { Err(Merged::Known) }
}

pub(super) fn refusal_for(error: &TrustError) -> Merged {
    match error {
        TrustError::Flood => Merged::Unchecked,
        TrustError::OtherCluster => Merged::Foreign,
        _ => Merged::Refused,
    }
}

/// Counts and logs invalid state of a peer.
pub(super) fn refuse(cx: &mut Context, text: fmt::Arguments<'_>) {
    cx.stats.state_refused += 1;
    cx.notice(Severity::Warn, Topic::Values, text);
}
