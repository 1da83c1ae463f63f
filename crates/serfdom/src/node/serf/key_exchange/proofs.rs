//! The proofs of the latest rotations, and the file beside the keyring that keeps them.

use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use serfdom_proto::serf::trust::{Credential, Role};
use serfdom_proto::wire::encrypt::Key;

use super::format::{Rotation, Signed, Source, Stored};
use crate::store::disk::open_read_only;
use crate::store::keyring::key_fingerprint;

/// Most keys that a proof retires. That covers daily rotations for almost three years.
const RETIRED_MAX: usize = 1024;
/// Most proofs that a node keeps: that of its primary key, and those of rotations that may still be running.
const PROOFS_MAX: usize = 4;
/// Most bytes of a proof. About 64,000 revocations fit.
const PROOF_MAX: usize = 512 << 10;

/// A rotation that a member with the role `admin` has signed. That member may be revoked by now.
#[derive(Debug)]
pub(super) struct RotationProof {
    pub(super) rotation: Rotation,
    pub(super) signer: u64,
    pub(super) bytes: Vec<u8>,
}

impl RotationProof {
    pub(super) fn verify(credential: &Credential, bytes: &[u8]) -> Option<Arc<Self>> {
        let signed = Signed::decode(bytes).filter(|_| bytes.len() <= PROOF_MAX)?;
        let signer = credential.verify_invitation(signed.signer)?;
        if signer.role != Role::ADMIN || !credential.verify_bytes(&signer, signed.rotation, signed.signature)
        {
            return None;
        }
        Some(Arc::new(Self {
            rotation: Rotation::decode(signed.rotation)?,
            signer: signer.id,
            bytes: bytes.into(),
        }))
    }

    pub(super) fn is_for(&self, key: &Key) -> bool {
        self.rotation.key_hash == hash(key)
    }
}

/// Where the keys of a node have come from.
#[derive(Debug, Clone, Default)]
pub(super) struct Proofs {
    /// Oldest first.
    proofs: Vec<Arc<RotationProof>>,
    pub(super) source: Option<Source>,
}

impl Proofs {
    /// A missing file has no proofs. Those of another admin key are left out.
    pub(super) fn read(path: &Path, credential: &Credential) -> io::Result<Self> {
        let mut bytes = Vec::new();
        match open_read_only(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            file => file?.take(((PROOFS_MAX + 1) * PROOF_MAX) as u64).read_to_end(&mut bytes)?,
        };

        let stored = Stored::decode(&bytes).filter(|stored| stored.proofs.len() <= PROOFS_MAX);
        let stored = stored.ok_or_else(|| io::Error::other("it is damaged, or needs a later version"))?;
        let proofs = stored.proofs.iter().filter_map(|proof| RotationProof::verify(credential, proof));
        Ok(Self { proofs: proofs.collect(), source: stored.source })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        Stored { source: self.source, proofs: self.proofs.iter().map(|proof| &proof.bytes[..]).collect() }
            .encode()
    }

    pub(super) fn of(&self, key: &Key) -> Option<Arc<RotationProof>> {
        self.proofs.iter().find(|proof| proof.is_for(key)).cloned()
    }

    /// The invitations that have signed for this key, or handed it to the node.
    pub(super) fn sources_of(&self, key: &Key) -> Vec<u64> {
        let server = self.source.filter(|source| source.fingerprint == key_fingerprint(key));
        let signer = self.of(key).map(|proof| proof.signer);
        server.map(|source| source.invitation).into_iter().chain(signer).collect()
    }

    /// The invitations that the rotation of this key, or an unfinished one after it, has shut out.
    pub(super) fn excluded(&self, primary: &Key) -> Vec<u64> {
        let first = self.proofs.iter().position(|proof| proof.is_for(primary)).unwrap_or(0);
        self.proofs[first..].iter().flat_map(|proof| &proof.rotation.excluded).copied().collect()
    }

    pub(super) fn add(&mut self, proof: Arc<RotationProof>, primary: &Key) {
        self.proofs.retain(|known| known.rotation.key_hash != proof.rotation.key_hash);
        if self.proofs.len() == PROOFS_MAX {
            self.proofs.remove(usize::from(self.proofs[0].is_for(primary)));
        }
        self.proofs.push(proof);
    }

    /// Signs that `key` replaces the `current` keys, and all that the known rotations have retired.
    pub(super) fn sign(
        &self,
        credential: &Credential,
        key: &Key,
        current: &[u64],
        revoked: Vec<u64>,
        excluded: Vec<u64>,
        now: u64,
    ) -> Vec<u8> {
        let known = || self.proofs.iter().rev().map(|proof| &proof.rotation);
        let date = known().map(|earlier| earlier.date.saturating_add(1)).fold(now, u64::max);

        let mut retired = Vec::new();
        for fingerprint in current.iter().chain(known().flat_map(|earlier| &earlier.retired)) {
            if retired.len() < RETIRED_MAX && !retired.contains(fingerprint) {
                retired.push(*fingerprint);
            }
        }

        let rotation = &Rotation { key_hash: hash(key), date, retired, revoked, excluded }.encode();
        Signed {
            rotation,
            signature: &credential.sign_bytes(rotation),
            signer: &credential.record().to_bytes(),
        }
        .encode()
    }
}

/// A fingerprint is too short for this: a thief could search for another key that fits the proof.
fn hash(key: &Key) -> [u8; 32] {
    digest(&SHA256, key.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}
