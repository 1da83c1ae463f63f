//! The proofs of queries.

use alloc::vec::Vec;

use zeroize::Zeroizing;

use crate::serf::context::Context;
use crate::serf::message::{append_proof, read_proof};
use crate::serf::trust::TrustError;
use crate::serf::trust::proof::Statement;
use crate::serf::trust::records::Need;
use crate::serf::verifier::Signed;
use crate::swim::Host;
use crate::wire::MessageKind;
use crate::wire::serf::{self, Query};

/// This query needs no proof. It only causes an ack, and any member uses it to check for a majority.
const PING: &[u8] = b"_serf_ping";

/// Signs the encoded query of a node with a credential.
pub(super) fn sign(cx: &mut Context, name: &[u8], message: &mut Vec<u8>) -> Result<(), TrustError> {
    if name == PING {
        return Ok(());
    }

    cx.authorize_own("query", Need::of_query(name))?;
    let now = cx.now();
    if let Some(verifier) = &mut cx.verifier {
        let proof = verifier.sign(now, Statement::Query(message), &[]);
        verifier.remember(now, &proof);
        append_proof(message, &proof.as_bytes());
    }
    Ok(())
}

/// Checks the proof in the message of a query, and counts an error.
pub(crate) fn verify(
    cx: &mut Context,
    source: &Host,
    query: &Query<'_>,
    message: &[u8],
) -> Result<(), TrustError> {
    let now = cx.now();
    let Some(verifier) = cx.verifier.as_mut().filter(|_| query.name != PING) else { return Ok(()) };

    // The payload may contain an encryption key.
    let mut unsigned = Zeroizing::new(Vec::with_capacity(message.len()));
    serf::put(&mut unsigned, MessageKind::Query, |writer| query.write(writer));
    let proof = read_proof(message);
    let signed = Signed {
        source: Some(source),
        proof: proof.as_ref(),
        statement: Statement::Query(&unsigned),
        author: query.source_node,
        need: Need::of_query(query.name),
    };

    let result = verifier.verify_once(now, signed);
    result.map(drop).inspect_err(|error| cx.record_refusal("query", query.source_node, error))
}
