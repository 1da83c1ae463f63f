//! The targets of a join, and the report about which nodes were contacted.

use std::fmt;

use crate::resolve::Resolution;
use crate::{Address, ConversionError, ExchangeError, Peer, ResolveError};

/// The result of a join that contacted at least one node, or that had no addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Joined<A = Address> {
    /// The nodes that completed a push/pull.
    pub contacted: Vec<A>,
    /// The addresses that failed.
    pub failed: Vec<JoinFailure>,
}

/// Why an address was not joined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum JoinFailure {
    /// The address, as passed to the join, could not be resolved.
    #[error("failed to resolve {address}: {reason}")]
    Resolve { address: String, reason: ResolveError },
    /// The push/pull with the node at this address failed.
    #[error("failed to join {address}: {reason}")]
    Contact { address: Address, reason: ExchangeError },
}

/// All failures of a join that contacted no node. The message has one line for each, as that of HashiCorp's Serf.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct JoinFailures(pub Vec<JoinFailure>);

impl fmt::Display for JoinFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} error{} occurred:", self.0.len(), if self.0.len() == 1 { "" } else { "s" })?;
        self.0.iter().try_for_each(|failure| writeln!(f, "\t* {failure}"))?;
        f.write_str("\n")
    }
}

/// The addresses of a join and the peers they resolve to.
pub(crate) struct JoinTargets(pub(crate) Vec<Resolution>);

impl JoinTargets {
    /// Removes peers whose address does not fit. An address without any other peer becomes a failure.
    pub(crate) fn only(mut self, fits: impl Fn(&Address) -> Result<(), ConversionError>) -> Self {
        for Resolution { found, .. } in &mut self.0 {
            let Ok(peers) = found else { continue };
            let Some(address) = peers.first().map(|first| first.addr.clone()) else { continue };
            peers.retain(|peer| fits(&peer.addr).is_ok());
            if let ([], Err(reason)) = (peers.as_slice(), fits(&address)) {
                *found = Err(ResolveError::Conversion { address, reason });
            }
        }
        self
    }

    /// The peers to contact.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.0.iter().flat_map(|resolution| &resolution.found).flatten().cloned().collect()
    }

    /// Combines the results. Failures are in the order of the addresses.
    pub(crate) fn finish(
        self,
        contacted: Vec<Address>,
        mut failed: Vec<(Address, ExchangeError)>,
    ) -> Result<Joined, JoinFailures> {
        let not_contacted = |(address, reason)| JoinFailure::Contact { address, reason };
        let mut failures = Vec::new();
        for Resolution { text, found } in self.0 {
            match found {
                Ok(peers) => failures.extend(peers.iter().filter_map(|peer| {
                    failed.extract_if(.., |(address, _)| *address == peer.addr).next().map(not_contacted)
                })),
                Err(reason) => failures.push(JoinFailure::Resolve { address: text, reason }),
            }
        }
        failures.extend(failed.into_iter().map(not_contacted));
        if contacted.is_empty() && !failures.is_empty() {
            return Err(JoinFailures(failures));
        }
        Ok(Joined { contacted, failed: failures })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::resolve::{Resolver, SocketResolver, resolve_all};

    fn refused(port: u16) -> (Address, ExchangeError) {
        (Address::new(&[127, 0, 0, 1], port), ExchangeError::ConnectionRefused("refused".to_owned()))
    }

    async fn targets(texts: &[&str]) -> JoinTargets {
        let runtime = crate::runtime::current().unwrap();
        let resolver: Arc<dyn Resolver> = Arc::new(SocketResolver);
        JoinTargets(
            resolve_all(texts.iter().map(|&text| text.to_owned()).collect(), 7946, &resolver, &runtime).await,
        )
    }

    #[tokio::test]
    async fn failures_are_in_the_order_of_the_addresses() {
        let targets = targets(&["127.0.0.1:1", "/x", "127.0.0.1:2"]).await;
        assert_eq!(targets.peers().len(), 2);
        let error = targets.finish(vec![], vec![refused(2), refused(1)]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "3 errors occurred:\n\t* failed to join 127.0.0.1:1: refused\n\
             \t* failed to resolve /x: empty node name provided\n\
             \t* failed to join 127.0.0.1:2: refused\n\n"
        );
    }

    #[tokio::test]
    async fn unfit_addresses_are_not_contacted() {
        let odd = |address: &Address| match address.port % 2 {
            0 => Err(ConversionError::new("even")),
            _ => Ok(()),
        };
        let targets = targets(&["127.0.0.1:1", "127.0.0.1:2"]).await.only(odd);
        assert_eq!(targets.peers().len(), 1);
        let error = targets.finish(vec![], vec![refused(1)]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "2 errors occurred:\n\t* failed to join 127.0.0.1:1: refused\n\
             \t* failed to resolve 127.0.0.1:2: address 127.0.0.1:2: even\n\n"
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
