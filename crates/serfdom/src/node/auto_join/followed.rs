//! Keeps a node from following a seed's name into another cluster.
//!
//! A name gets new addresses when its servers are replaced, and the node must then call those. But while a former server is
//! still a live member, the name has more likely been given to another cluster. Cluster IDs can't decide this, because two
//! groups of one cold start have different IDs too. The new servers can: if the name is their seed as well, they are meant
//! to be in this cluster.

use std::collections::BTreeMap;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;

use serfdom_proto::swim::{Address, Peer};

use crate::node::join::JoinFailure;
use crate::resolve::{Resolution, ResolveError};

/// Asks the node at an address whether this entry is in its join list. That must not make either node join the other.
pub(super) type SeedProbe =
    Arc<dyn Fn(Address, String) -> Pin<Box<dyn Future<Output = bool> + Send>> + Send + Sync>;

/// The addresses that the node uses for each name in its join lists.
#[derive(Default)]
pub(super) struct FollowedNames(BTreeMap<String, Followed>);

struct Followed {
    peers: Vec<Peer>,
    /// Whether the log has said that the name lists other addresses.
    has_warned: bool,
}

impl FollowedNames {
    /// Takes the addresses of a name, whatever it had before. A failed lookup changes nothing.
    pub(super) fn follow(&mut self, resolution: &Resolution) {
        if let Ok(peers) = &resolution.found {
            self.0.insert(resolution.text.clone(), Followed { peers: peers.clone(), has_warned: false });
        }
    }

    /// Why a name is not followed, if it has left a live member for strangers.
    pub(super) fn find_move(
        &self,
        resolution: &Resolution,
        is_live_member: impl Fn(&Address) -> bool,
    ) -> Option<ResolveError> {
        let (peers, former) = (resolution.found.as_ref().ok()?, self.0.get(&resolution.text)?);
        let was_listed = |peer: &Peer| former.peers.iter().any(|it| it.addr.same_socket(&peer.addr));
        if peers.iter().any(|peer| was_listed(peer) || is_live_member(&peer.addr)) {
            return None;
        }

        let member = former.peers.iter().find(|it| is_live_member(&it.addr))?.addr.clone();
        Some(ResolveError::Moved { found: peers.first()?.addr.clone(), member })
    }

    /// Gives `resolution` the former addresses of a name that has moved.
    pub(super) fn hold_back(
        &mut self,
        resolution: &mut Resolution,
        reason: ResolveError,
    ) -> Option<JoinFailure> {
        let former = self.0.get_mut(&resolution.text)?;
        if !mem::replace(&mut former.has_warned, true) {
            log::warn!(target: "serf", "not joining the seed {}: {reason}", resolution.text.escape_debug());
        }
        resolution.found = Ok(former.peers.clone());
        Some(JoinFailure::Resolve { address: resolution.text.clone(), reason })
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn address(host: u8) -> Address {
        SocketAddr::from(([10, 0, 0, host], 7946)).into()
    }

    fn listing(hosts: &[u8]) -> Resolution {
        let peers = hosts.iter().map(|host| Peer { addr: address(*host), name: None }).collect();
        Resolution { text: "seed.test".into(), found: Ok(peers) }
    }

    #[test]
    fn name_is_followed_unless_it_has_left_a_live_member_for_strangers() {
        for (now, live, is_followed) in [
            (&[8, 9][..], &[2][..], false),
            (&[8, 9], &[3], true),
            (&[1, 9], &[2], true),
            (&[3, 9], &[2, 3], true),
        ] {
            let mut names = FollowedNames::default();
            names.follow(&listing(&[1, 2]));
            names.follow(&Resolution {
                found: Err(ResolveError::lookup("seed.test", "no such host")),
                ..listing(&[])
            });

            // The second lookup must not take the refused addresses for the former ones.
            for _ in 0..2 {
                let mut resolution = listing(now);
                let is_live = |wanted: &Address| live.iter().any(|host| address(*host) == *wanted);
                let moved = names.find_move(&resolution, is_live);
                assert_eq!(moved.is_none(), is_followed, "{now:?} {live:?}");
                match moved {
                    Some(reason) => assert!(names.hold_back(&mut resolution, reason).is_some()),
                    None => names.follow(&resolution),
                }
                assert_eq!(resolution.found, listing(if is_followed { now } else { &[1, 2] }).found);
            }
        }
    }
}
