//! The steps of a rotation as calls to each member. Nothing of them travels through gossip.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom::internal::rotation::envelope::{Envelope, PublicKey};
use serfdom::internal::rotation::participant::{APPLY, Action, BEGIN, Order};
use serfdom::internal::rotation::preparation::Preparation;
use serfdom::proto::serf::Calls;
use serfdom::trust::key_fingerprint;
use serfdom::{Key, Name, Serf, Status};

use super::faults::Faults;
use crate::core::peers::{PeerError, call_all};

/// Longest wait for a change, which includes a sync of the member's disk.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const PROOF_TIMEOUT: Duration = Duration::from_secs(3);

/// The members whose keys are locked for this rotation, each with the ID of its session.
pub(super) struct Sessions<'a> {
    serf: &'a Serf,
    ids: Vec<(Name, PublicKey)>,
}

impl<'a> Sessions<'a> {
    /// Locks the keys of all these members.
    pub(super) async fn begin(
        serf: &'a Serf,
        members: &BTreeSet<Name>,
        excluded: &BTreeSet<String>,
    ) -> Result<Self, Faults> {
        let requests = members.iter().map(|member| (member.clone(), excluded)).collect();
        let ids = all_or_faults(call_all(serf, BEGIN, requests, CHANGE_TIMEOUT).await)?;
        Ok(Self { serf, ids })
    }

    pub(super) async fn install(&self, key: &Key) -> Result<(), Faults> {
        let mut orders = Vec::new();
        let mut faults = Faults::default();
        for (member, session) in self.ids.clone() {
            match Envelope::seal(key, session) {
                Ok(envelope) => {
                    orders.push((member, Order { session: Some(session), action: Action::Install(envelope) }))
                }
                Err(_) => faults.add(&member, "the key exchange has failed"),
            }
        }

        faults.into_result()?;
        self.send(orders).await
    }

    pub(super) async fn apply(&self, action: Action) -> Result<(), Faults> {
        let mut orders = Vec::new();
        for (member, session) in self.ids.clone() {
            orders.push((member, Order { session: Some(session), action: action.clone() }));
        }
        self.send(orders).await
    }

    async fn send(&self, orders: Vec<(Name, Order)>) -> Result<(), Faults> {
        all_or_faults::<()>(call_all(self.serf, APPLY, orders, CHANGE_TIMEOUT).await).map(drop)
    }
}

/// Returns when all these members have stored what precedes the key.
pub(super) async fn prepare(
    serf: &Serf,
    members: &[Name],
    key: &Key,
    excluded: &[u64],
) -> Result<(), Faults> {
    if members.is_empty() {
        return Ok(());
    }

    for preparation in Preparation::for_key(serf, key, excluded).await.map_err(Faults::of)? {
        let order = Order { session: None, action: Action::Prepare(preparation) };
        let orders = members.iter().map(|member| (member.clone(), &order)).collect();
        all_or_faults::<()>(call_all(serf, APPLY, orders, CHANGE_TIMEOUT).await)?;
    }
    Ok(())
}

/// Signs for the current key again if its signer was revoked without a new key. A member that was away during the last
/// rotation would refuse the key otherwise.
pub(crate) async fn renew_proof(serf: &Serf) {
    let (Some(trust), Some(signer)) = (serf.trust().status(), serf.keys().signer()) else { return };
    let key = serf.keys().local().remove(0);
    let is_exposed = trust.intents.iter().any(|intent| intent.exposed_keys.contains(&key_fingerprint(&key)));
    if !trust.revoked.contains(&signer) || is_exposed {
        return;
    }

    let members = serf.trust().members().into_iter().map(|verified| verified.member);
    let members = Vec::from_iter(members.filter(|it| it.status == Status::Alive && it.answers(Calls::Keys)));
    // One member with the new proof is enough, so the others may fail.
    for preparation in Preparation::for_key(serf, &key, &[]).await.unwrap_or_default() {
        let order = Order { session: None, action: Action::Prepare(preparation) };
        let orders = members.iter().map(|member| (member.name.clone(), &order)).collect();
        call_all::<()>(serf, APPLY, orders, PROOF_TIMEOUT).await;
    }
}

fn all_or_faults<T>(results: Vec<(Name, Result<T, PeerError>)>) -> Result<Vec<(Name, T)>, Faults> {
    let mut values = Vec::new();
    let mut faults = Faults::default();
    for (member, result) in results {
        match result {
            Ok(value) => values.push((member, value)),
            Err(error) => faults.add(&member, error),
        }
    }
    faults.into_result().map(|()| values)
}
