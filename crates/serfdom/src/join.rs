//! Joins: resolves the addresses and reports which nodes were contacted.

use std::fmt;
use std::sync::Arc;

use crate::resolve::resolve_all;
use crate::runtime::Runtime;
use crate::{Address, ConversionError, ExchangeError, Peer, ResolveError, Resolver};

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
    #[error("failed to resolve {address}: {why}")]
    Resolve { address: String, why: ResolveError },
    /// The push/pull with the node at this address failed.
    #[error("failed to join {address}: {why}")]
    Contact { address: Address, why: ExchangeError },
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
pub(crate) struct JoinTargets {
    texts: Vec<String>,
    resolved: Vec<Result<Vec<Peer>, ResolveError>>,
}

impl JoinTargets {
    pub(crate) async fn resolve<S: AsRef<str>>(
        addresses: impl IntoIterator<Item = S>,
        port: u16,
        resolver: &Arc<dyn Resolver>,
        runtime: &Arc<dyn Runtime>,
    ) -> Self {
        let texts: Vec<String> = addresses.into_iter().map(|a| a.as_ref().to_owned()).collect();
        let resolved = resolve_all(&texts, port, resolver, runtime).await;
        Self { texts, resolved }
    }

    /// Removes peers whose address does not fit. An address without any other peer becomes a failure.
    pub(crate) fn only(mut self, fits: impl Fn(&Address) -> Result<(), ConversionError>) -> Self {
        for found in &mut self.resolved {
            let Ok(peers) = found else { continue };
            let first = peers.extract_if(.., |peer| fits(&peer.addr).is_err()).reduce(|first, _| first);
            if let Some(Peer { addr: address, .. }) = first.filter(|_| peers.is_empty())
                && let Err(why) = fits(&address)
            {
                *found = Err(ResolveError::Conversion { address, why });
            }
        }
        self
    }

    /// The peers to contact.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.resolved.iter().flatten().flatten().cloned().collect()
    }

    /// Combines the results. Failures are in the order of the addresses.
    pub(crate) fn finish(
        self,
        contacted: Vec<Address>,
        mut failed: Vec<(Address, ExchangeError)>,
    ) -> Result<Joined, JoinFailures> {
        let mut failures = Vec::new();
        for (text, resolved) in self.texts.into_iter().zip(self.resolved) {
            match resolved {
                Ok(peers) => failures.extend(peers.iter().filter_map(|peer| {
                    let at = failed.iter().position(|(addr, _)| *addr == peer.addr)?;
                    let (address, why) = failed.remove(at);
                    Some(JoinFailure::Contact { address, why })
                })),
                Err(why) => failures.push(JoinFailure::Resolve { address: text, why }),
            }
        }
        failures.extend(failed.into_iter().map(|(address, why)| JoinFailure::Contact { address, why }));
        if contacted.is_empty() && !failures.is_empty() {
            return Err(JoinFailures(failures));
        }
        Ok(Joined { contacted, failed: failures })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve::SocketResolver;

    fn refused(port: u16) -> (Address, ExchangeError) {
        (Address::new(&[127, 0, 0, 1], port), ExchangeError::ConnectionRefused("refused".to_owned()))
    }

    async fn plan(texts: &[&str]) -> JoinTargets {
        let runtime = crate::runtime::current().unwrap();
        let resolver: Arc<dyn Resolver> = Arc::new(SocketResolver);
        JoinTargets::resolve(texts, 7946, &resolver, &runtime).await
    }

    #[tokio::test]
    async fn failures_are_in_the_order_of_the_addresses() {
        let plan = plan(&["127.0.0.1:1", "/x", "127.0.0.1:2"]).await;
        assert_eq!(plan.peers().len(), 2);
        let error = plan.finish(vec![], vec![refused(2), refused(1)]).unwrap_err();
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
        let plan = plan(&["127.0.0.1:1", "127.0.0.1:2"]).await.only(odd);
        assert_eq!(plan.peers().len(), 1);
        let error = plan.finish(vec![], vec![refused(1)]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "2 errors occurred:\n\t* failed to join 127.0.0.1:1: refused\n\
             \t* failed to resolve 127.0.0.1:2: address 127.0.0.1:2: even\n\n"
        );
    }

    #[tokio::test]
    async fn join_succeeds_with_one_contact_or_without_addresses() {
        let joined =
            plan(&["127.0.0.1:1", "127.0.0.1:2"]).await.finish(vec![refused(2).0], vec![refused(1)]).unwrap();
        assert_eq!((joined.contacted.len(), joined.failed.len()), (1, 1));
        assert_eq!(plan(&[]).await.finish(vec![], vec![]), Ok(Joined { contacted: vec![], failed: vec![] }));
    }
}
