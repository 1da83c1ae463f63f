//! The steps of a rotation as calls to each member. Nothing of them travels through gossip.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::{Key, Name, Serf};

use super::envelope::{Envelope, PublicKey};
use super::faults::Faults;
use super::participant::{APPLY, Action, BEGIN, Order};
use crate::core::peers::{self, PeerError};

/// Most calls that run at a time. The node opens up to 256 streams, and needs some for other work.
const CALLS_MAX: usize = 64;
/// Longest wait for a change, which includes a sync of the member's disk.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends one call to each member, with a body of its own. Returns the results in no order.
pub(super) async fn call_all<T: DeserializeOwned>(
    serf: &Serf,
    name: &str,
    requests: Vec<(Name, impl Serialize)>,
    timeout: Duration,
) -> Vec<(Name, Result<T, PeerError>)> {
    let mut calls = Vec::new();
    for (member, request) in requests {
        calls.push(async move {
            let result = peers::call(serf, &member, name, &request, timeout).await;
            (member, result)
        });
    }
    stream::iter(calls).buffer_unordered(CALLS_MAX).collect().await
}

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
                Ok(envelope) => orders.push((member, Order { session, action: Action::Install(envelope) })),
                Err(_) => faults.add(&member, "the key exchange has failed"),
            }
        }

        faults.into_result()?;
        self.send(orders).await
    }

    pub(super) async fn apply(&self, action: Action) -> Result<(), Faults> {
        let mut orders = Vec::new();
        for (member, session) in self.ids.clone() {
            orders.push((member, Order { session, action: action.clone() }));
        }
        self.send(orders).await
    }

    async fn send(&self, orders: Vec<(Name, Order)>) -> Result<(), Faults> {
        all_or_faults::<()>(call_all(self.serf, APPLY, orders, CHANGE_TIMEOUT).await).map(drop)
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
