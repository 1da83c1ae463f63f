//! The key that a member has offered, and the steps with which a node takes it.

use std::io;
use std::sync::Arc;

use serfdom_proto::serf::trust::{Credential, Invitation, Record, Role};
use serfdom_proto::wire::encrypt::Key;

use super::decision::{Objection, Offered, Own, Standing, decide};
use super::format::{Refusal, Reply, Source};
use super::local::Local;
use super::proofs::{Proofs, RotationProof};
use super::session::SessionError;
use super::view::{self, Records};
use crate::node::serf::local_keys::{store_keys, use_keys};
use crate::store::keyring::key_fingerprint;

/// Why a node has not taken the key of a peer.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("the last handshake with this peer has failed")]
    Paused,
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(transparent)]
    Refused(Refusal),
    #[error(transparent)]
    Kept(#[from] Objection),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Which keys a fetch considers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Accepts {
    Any,
    /// Those that a connected node would take.
    Proven,
    /// The node's own key, for the sake of its proof.
    Own,
}

pub(super) struct Offer {
    server: Invitation,
    key: Key,
    proof: Option<Arc<RotationProof>>,
    /// Not verified yet.
    records: Vec<Record>,
    /// The invitations that those records revoke, sorted.
    revoked: Vec<u64>,
}

impl Offer {
    pub(super) fn read(
        credential: &Credential,
        server: Invitation,
        reply: &[u8],
    ) -> Result<Self, FetchError> {
        let (key, proof, records) = match Reply::decode(reply).ok_or(SessionError::Malformed)? {
            Reply::Offer { key, proof, records } => (key, proof, records),
            Reply::Refusal(refusal) => return Err(FetchError::Refused(refusal)),
        };
        let key = Key::new(key).map_err(|_| SessionError::Malformed)?;
        let proof = RotationProof::verify(credential, proof).filter(|proof| proof.is_for(&key));

        // A later version may have further kinds of records.
        let records: Vec<_> = records.into_iter().filter_map(Record::from_bytes).collect();
        let mut revoked: Vec<_> = records.iter().filter_map(view::invitation_id).collect();
        revoked.sort_unstable();
        Ok(Self { server, key, proof, records, revoked })
    }

    /// Stores the records, then the proof, and then the key. Succeeds also if the node has that key already.
    pub(super) async fn take(mut self, local: &Local, accepts: Accepts) -> Result<(), FetchError> {
        let mut proofs = local.proofs.lock().await;
        let keys = local.keys().await?;
        let is_new = keys[0] != self.key;
        self.judge(local, &proofs, &keys[0], accepts).await?;
        if !is_new && (self.proof.is_none() || proofs.of(&self.key).is_some()) {
            return Ok(());
        }

        // Only a record of the offer is sure to be on the disk afterwards.
        let preceding = self.proof.as_ref().map_or(&[][..], |proof| &proof.rotation.revoked);
        if !preceding.iter().all(|id| self.revokes(*id)) {
            return Err(SessionError::Malformed.into());
        }
        local.store_records(&self.records, self.revoked).await?;

        if let Some(proof) = self.proof {
            proofs.add(proof, &keys[0]);
        }
        if is_new {
            proofs.source =
                Some(Source { fingerprint: key_fingerprint(&self.key), invitation: self.server.id });
        }
        local.store_proofs(&proofs).await;

        if is_new {
            install(local, &keys, self.key).await?;
            let Invitation { id, names, .. } = self.server;
            local.log(
                log::Level::Info,
                format_args!("fetched the current encryption key: from={names} invitation={id:016x}"),
            );
        }
        Ok(())
    }

    /// Gathers the facts for [`decide`]. It drops the proof of a revoked admin.
    async fn judge(
        &mut self,
        local: &Local,
        proofs: &Proofs,
        primary: &Key,
        accepts: Accepts,
    ) -> Result<(), FetchError> {
        let fingerprint = key_fingerprint(&self.key);
        let invitation = local.credential.invitation().clone();
        let facts = local.read(move |node| {
            let records = Records::of(node);
            (view::standing(node, &invitation, &records), records.revoked, node.is_key_exposed(fingerprint))
        });
        let (standing, revoked, is_exposed) = facts.await?;

        let is_revoked = |id| revoked.contains(&id) || self.revoked.contains(&id);
        self.proof.take_if(|proof| is_revoked(proof.signer));
        if self.key == *primary {
            return Ok(());
        }
        if accepts == Accepts::Own {
            return Err(Objection::Unproven.into());
        }

        let proof = proofs.of(primary);
        let own = Own {
            standing: if accepts == Accepts::Any { standing } else { Standing::Connected },
            fingerprint: key_fingerprint(primary),
            rotation: proof.as_ref().map(|proof| &proof.rotation),
            sources: &proofs.sources_of(primary),
        };
        let was_used = local.used_keys.lock().contains(&fingerprint);
        let offered = Offered {
            fingerprint,
            rotation: self.proof.as_ref().map(|proof| &proof.rotation),
            is_from_admin: self.server.role == Role::ADMIN,
            is_from_revoked: is_revoked(self.server.id),
            looks_stale: was_used || is_exposed || !revoked.iter().all(|id| self.revokes(*id)),
        };
        Ok(decide(own, offered)?)
    }

    fn revokes(&self, invitation: u64) -> bool {
        self.revoked.binary_search(&invitation).is_ok()
    }
}

/// Makes `key` the only one, unless the node no longer has the keys on which it has decided.
async fn install(local: &Local, old: &[Key], key: Key) -> io::Result<()> {
    if local.keys().await? != old {
        return Err(io::Error::other("a rotation has changed the keys meanwhile"));
    }

    if local.path.is_some()
        && let Err(error) = store_keys(&local.requests, vec![key.clone()]).await
    {
        local.log(log::Level::Warn, format_args!("{error}; the next start fetches the encryption key again"));
    }
    use_keys(&local.requests, old, &[key]).await
}
