//! The targets of a join, and the report about which nodes were contacted.

use std::{error, fmt};

use serfdom_proto::swim::{Address, ExchangeError, Peer, SeedCommand};

use crate::error_text::with_causes;
use crate::identity::ConversionError;
use crate::resolve::{Resolution, ResolveError};

/// The result of a join that contacted at least one node, or that had no addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Joined<A = Address> {
    /// The nodes that completed a push/pull.
    pub contacted: Vec<A>,
    /// The addresses that failed, in the order in which they were passed to the join.
    pub failed: Vec<JoinFailure>,
}

impl Joined {
    /// The result of a join without addresses.
    pub(super) fn none() -> Self {
        Self { contacted: Vec::new(), failed: Vec::new() }
    }
}

/// Why an address was not joined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JoinFailure {
    /// The address could not be resolved.
    #[error("failed to resolve {address}")]
    Resolve {
        /// The address as it was passed to the join.
        address: String,
        /// The error of the resolver.
        #[source]
        reason: ResolveError,
    },
    /// The push/pull with a node failed.
    #[error("failed to join {address}{}", hint(.reason))]
    Contact {
        /// The resolved address of the node.
        address: Address,
        /// The error of the connection or of the exchange.
        #[source]
        reason: ExchangeError,
    },
}

/// A node closes the connection without a word if the label is wrong, so "EOF" is all that the joiner gets.
fn hint(reason: &ExchangeError) -> &'static str {
    match reason {
        ExchangeError::Closed => {
            " (it closed the connection; check that both sides have the same gossip.label)"
        }
        _ => "",
    }
}

/// All failures of a join that contacted no node. The source is the first failure, and the message names
/// the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinFailures(
    /// The failures, in the order of the addresses.
    pub Vec<JoinFailure>,
);

impl error::Error for JoinFailures {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        Some(self.0.first()?)
    }
}

impl fmt::Display for JoinFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no node could be joined")?;
        let others: Vec<_> = self.0.iter().skip(1).map(|failure| with_causes(failure)).collect();
        if others.is_empty() { Ok(()) } else { write!(f, " (also: {})", others.join("; ")) }
    }
}

/// The addresses of a join and the peers they resolve to.
pub(super) struct JoinTargets {
    resolutions: Vec<Resolution>,
}

impl JoinTargets {
    pub(super) fn new(resolutions: Vec<Resolution>) -> Self {
        Self { resolutions }
    }

    pub(super) fn resolutions_mut(&mut self) -> &mut [Resolution] {
        &mut self.resolutions
    }

    /// The texts of the join that stand for no peer.
    pub(super) fn failures(&self) -> impl Iterator<Item = JoinFailure> {
        self.resolutions.iter().filter_map(|Resolution { text, found }| {
            Some(JoinFailure::Resolve { address: text.clone(), reason: found.as_ref().err()?.clone() })
        })
    }

    /// Removes peers whose address is invalid. An address without any other peer becomes a failure.
    pub(super) fn retain(&mut self, validate: impl Fn(&Address) -> Result<(), ConversionError>) {
        for resolution in &mut self.resolutions {
            let Ok(peers) = &mut resolution.found else { continue };
            let Some(first) = peers.first() else { continue };
            let address = first.addr.clone();

            peers.retain(|peer| validate(&peer.addr).is_ok());
            if peers.is_empty()
                && let Err(reason) = validate(&address)
            {
                resolution.found = Err(ResolveError::Conversion { address, reason });
            }
        }
    }

    /// The peers to contact.
    pub(super) fn peers(&self) -> Vec<Peer> {
        let resolved = self.resolutions.iter().filter_map(|resolution| resolution.found.as_ref().ok());
        resolved.flatten().cloned().collect()
    }

    /// Tells a node which of the addresses belong to one host name.
    pub(super) fn hosts(&self) -> impl Iterator<Item = SeedCommand> {
        let resolved = self.resolutions.iter().filter_map(|resolution| resolution.found.as_ref().ok());
        let with_several = resolved.filter(|peers| peers.len() > 1);
        with_several.map(|peers| SeedCommand::SameHost(peers.iter().map(|peer| peer.addr.clone()).collect()))
    }

    /// Combines the outcome of the machine's join with the failed lookups. Failures are in the order of the
    /// addresses.
    pub(super) fn finish(
        self,
        contacted: Vec<Address>,
        mut not_contacted: Vec<(Address, ExchangeError)>,
    ) -> Result<Joined, JoinFailures> {
        let mut failed = Vec::new();
        for Resolution { text, found } in self.resolutions {
            match found {
                Ok(peers) => {
                    for peer in peers {
                        if let Some(index) =
                            not_contacted.iter().position(|(address, _)| *address == peer.addr)
                        {
                            let (address, reason) = not_contacted.remove(index);
                            failed.push(JoinFailure::Contact { address, reason });
                        }
                    }
                }
                Err(reason) => failed.push(JoinFailure::Resolve { address: text, reason }),
            }
        }
        for (address, reason) in not_contacted {
            failed.push(JoinFailure::Contact { address, reason });
        }

        if contacted.is_empty() && !failed.is_empty() {
            return Err(JoinFailures(failed));
        }
        Ok(Joined { contacted, failed })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::resolve::{Lookups, Resolver, SocketResolver};

    fn refused(port: u16) -> (Address, ExchangeError) {
        (Address::new(&[127, 0, 0, 1], port), ExchangeError::ConnectionRefused("refused".to_owned()))
    }

    async fn targets(texts: &[&str]) -> JoinTargets {
        let runtime = crate::runtime::current().unwrap();
        let resolver: Arc<dyn Resolver> = Arc::new(SocketResolver);
        JoinTargets::new(
            Lookups::start(texts.iter().map(|&text| text.to_owned()).collect(), 7946, &resolver, &runtime)
                .into_results()
                .await,
        )
    }

    #[tokio::test]
    async fn failures_are_in_the_order_of_the_addresses() {
        let targets = targets(&["127.0.0.1:1", "/x", "127.0.0.1:2"]).await;
        assert_eq!(targets.peers().len(), 2);
        let error = targets.finish(vec![], vec![refused(2), refused(1)]).unwrap_err();
        assert_eq!(
            with_causes(&error),
            "no node could be joined (also: failed to resolve /x: empty node name provided; \
             failed to join 127.0.0.1:2: refused): failed to join 127.0.0.1:1: refused"
        );
    }

    #[tokio::test]
    async fn unfit_addresses_are_not_contacted() {
        let odd = |address: &Address| match address.port % 2 {
            0 => Err(ConversionError::new("even")),
            _ => Ok(()),
        };
        let mut targets = targets(&["127.0.0.1:1", "127.0.0.1:2"]).await;
        targets.retain(odd);
        assert_eq!(targets.peers().len(), 1);
        let error = targets.finish(vec![], vec![refused(1)]).unwrap_err();
        assert_eq!(
            with_causes(&error),
            "no node could be joined (also: failed to resolve 127.0.0.1:2: address 127.0.0.1:2: even): \
             failed to join 127.0.0.1:1: refused"
        );
    }

    #[tokio::test]
    async fn join_succeeds_with_one_contact_or_without_addresses() {
        let joined = targets(&["127.0.0.1:1", "127.0.0.1:2"])
            .await
            .finish(vec![refused(2).0], vec![refused(1)])
            .unwrap();
        assert_eq!((joined.contacted.len(), joined.failed.len()), (1, 1));
        assert_eq!(
            targets(&[]).await.finish(vec![], vec![]),
            Ok(Joined { contacted: vec![], failed: vec![] })
        );
    }
}
