//! The proofs of requests and of their responses.

use alloc::vec::Vec;

use super::{Sent, WireRequest, WireResponse};
use crate::serf::context::Context;
use crate::serf::extension::Header;
use crate::serf::trust::proof::Statement;
use crate::serf::trust::records::Need;
use crate::serf::trust::{Proof, Role, TrustError};
use crate::serf::verifier::Signed;
use crate::swim::{Host, Name};

/// The parts of a request that the signature of its response covers.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) from: Name,
    /// Empty if the request has none.
    pub(super) proof: Vec<u8>,
}

pub(super) fn sign_call(cx: &Context, to: &Name, id: u64, body: &[u8]) -> Option<Proof> {
    let statement = Statement::Call { from: cx.name().as_bytes(), to: to.as_bytes(), id, body };
    Some(cx.verifier.as_ref()?.sign(cx.now(), statement, &[]))
}

pub(super) fn sign_reply(cx: &Context, call: &Call, response: WireResponse<'_>) -> Option<Proof> {
    Some(cx.verifier.as_ref()?.sign(cx.now(), reply(call.from.as_bytes(), &call.proof, response), &[]))
}

fn reply<'a>(caller: &'a [u8], call_proof: &'a [u8], response: WireResponse<'a>) -> Statement<'a> {
    Statement::Reply { caller, call_proof, is_rejection: response.is_rejection, body: response.body }
}

/// Checks a request, and counts an error. Returns the role of its sender, or `None` on a node without a credential.
pub(super) fn verify_call(
    cx: &mut Context,
    source: &Host,
    header: Header<'_>,
    request: WireRequest<'_>,
) -> Result<Option<Role>, TrustError> {
    let now = cx.now();
    let Some(verifier) = &mut cx.verifier else { return Ok(None) };

    let proof = Proof::from_bytes(request.proof).filter(|proof| proof.attachment().is_empty());
    let statement = Statement::Call { from: header.from, to: request.to, id: header.id, body: request.body };
    let signed = Signed {
        source: Some(source),
        proof: proof.as_ref(),
        statement,
        author: header.from,
        need: Need::Invitation,
    };
    let is_new = proof.as_ref().map_or(Ok(()), |proof| verifier.check_after_start(proof));

    let result = is_new.and_then(|()| verifier.verify_once(now, signed));
    result.map(Some).inspect_err(|error| cx.record_refusal("call", header.from, error))
}

/// Whether the sender of a refused request receives the reason. Signing the reason uses up the source's budget.
pub(super) fn must_reject(cx: &mut Context, source: &Host, error: &TrustError) -> bool {
    // Someone may have changed or replayed a genuine call, whose sender would take the rejection for its result.
    if matches!(error, TrustError::BadSignature | TrustError::Flood | TrustError::Forgotten) {
        return false;
    }

    let now = cx.now();
    let spent =
        cx.verifier.as_mut().map(|verifier| verifier.spend_budget(now, source, |_| Err(error.clone())));
    spent != Some(Err(TrustError::Flood))
}

/// Checks the response to a request of this node, and counts an error.
pub(super) fn verify_reply(
    cx: &mut Context,
    source: &Host,
    sent: &Sent,
    response: WireResponse<'_>,
) -> Result<(), TrustError> {
    let (now, me) = (cx.now(), cx.name().clone());
    let (Some(verifier), Some(call_proof)) = (&mut cx.verifier, &sent.proof) else { return Ok(()) };

    let proof = Proof::from_bytes(response.proof);
    let statement = reply(me.as_bytes(), call_proof.as_bytes(), response);
    let author = sent.to.as_bytes();
    let result = verifier.verify(
        now,
        Signed { source: Some(source), proof: proof.as_ref(), statement, author, need: Need::Invitation },
    );
    result.map(drop).inspect_err(|error| cx.record_refusal("response", author, error))
}
