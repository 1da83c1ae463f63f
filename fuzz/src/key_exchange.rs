//! The formats of the key exchange. Its certificates are records, which have their own target.

#[path = "../../crates/serfdom/src/node/serf/key_exchange/format.rs"]
mod format;

use format::{Refusal, Reply, Request, Rotation, Signed, Source, Stored};

/// Input: a request, a reply, a proof, or the file of proofs without its checksum.
pub fn key_exchange(bytes: &[u8]) {
    // An address has several spellings, so the bytes of a request may change.
    if let Some(request) = Request::decode(bytes) {
        assert_eq!(Request::decode(&request.encode()), Some(request));
    }
    if let Some(reply) = Reply::decode(bytes) {
        assert_eq!(reply.encode(), bytes);
    }
    if let Some(signed) = Signed::decode(bytes) {
        assert_eq!(signed.encode(), bytes);
    }
    if let Some(rotation) = Rotation::decode(bytes) {
        assert_eq!(rotation.encode(), bytes);
        assert!(rotation.revoked.iter().all(|id| rotation.follows_revocation_of(*id)));
    }

    for file in [bytes, &[bytes, &crc32fast::hash(bytes).to_be_bytes()].concat()] {
        if let Some(stored) = Stored::decode(file) {
            assert_eq!(stored.encode(), file);
        }
    }
}

/// One input of each kind.
pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let rotation =
        Rotation { key_hash: [1; 32], date: 2, retired: vec![4, 3], revoked: vec![5, 6], excluded: vec![7] }
            .encode();
    let proof = Signed { rotation: &rotation, signature: &[7; 64], signer: b"record" }.encode();
    let mut file =
        Stored { source: Some(Source { fingerprint: 8, invitation: 9 }), proofs: vec![&proof] }.encode();
    file.truncate(file.len() - 4);

    let seeds = [
        ("request", Request { label: b"east", callback: "[::1]:7946".parse().ok() }.encode()),
        ("offer", Reply::Offer { key: &[1; 32], proof: &proof, records: vec![b"a", b"b"] }.encode()),
        ("refusal", Reply::Refusal(Refusal::Revoked).encode()),
        ("file", file),
        ("proof", proof),
        ("rotation", rotation),
    ];
    seeds.map(|(name, bytes)| (name.to_owned(), bytes)).into()
}
