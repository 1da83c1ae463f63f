//! The label header, which separates clusters on the same network. Encryption also authenticates the label.

use alloc::vec::Vec;

use crate::wire::error::Malformed;
use crate::wire::numbers::Kind;

/// Appends the header for `label`, or nothing for an empty label.
pub(crate) fn put_label(out: &mut Vec<u8>, label: &[u8]) {
    if !label.is_empty() {
        let length = u8::try_from(label.len()).expect("labels have 255 bytes at most");
        out.extend_from_slice(&[Kind::HasLabel as u8, length]);
        out.extend_from_slice(label);
    }
}

/// Splits `bytes` into the label and the rest. The label is empty if there is no header.
///
/// # Errors
/// [`Malformed::LabelTruncated`] if `bytes` ends inside the header, and [`Malformed::LabelEmpty`] if the
/// header announces a length of 0.
pub fn split_label(bytes: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    const HAS_LABEL: u8 = Kind::HasLabel as u8;
    let [HAS_LABEL, rest @ ..] = bytes else { return Ok((&[], bytes)) };
    match rest.split_first().ok_or(Malformed::LabelTruncated)? {
        (0, _) => Err(Malformed::LabelEmpty),
        (&length, rest) => rest.split_at_checked(length.into()).ok_or(Malformed::LabelTruncated),
    }
}

/// Returns the length of the label header, which must have the label `own`. It must be missing if `own` is empty.
pub(crate) fn check_label(bytes: &[u8], own: &[u8]) -> Result<usize, Malformed> {
    let (label, rest) = split_label(bytes)?;
    if label == own { Ok(bytes.len() - rest.len()) } else { Err(Malformed::LabelMismatch) }
}
