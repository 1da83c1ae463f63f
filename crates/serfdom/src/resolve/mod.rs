//! Resolution of join addresses.

mod address;
mod system;

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use serfdom_proto::swim::{Address, Peer};
use tokio::sync::{Semaphore, oneshot};

pub use self::address::{AddressError, JoinAddress};
pub use self::system::{SocketResolver, SystemResolver};
use crate::identity::ConversionError;
use crate::net::Boxed;
use crate::runtime::{Runtime, timeout};

/// Limit for the addresses of one name. A name with more stands for a whole cluster, and a few are enough to join it.
const ADDRESSES_MAX: usize = 64;
/// Limit for a lookup. The timeouts of the system's resolvers are often longer.
const LOOKUP_MAX: Duration = Duration::from_secs(10);
/// Limit for concurrent lookups, because each may occupy a thread.
const LOOKUPS_MAX: usize = 16;

/// Resolves the addresses passed to [`crate::Serf::join`]. [`SystemResolver`] and [`SocketResolver`] are built in.
///
/// A join resolves up to 16 addresses concurrently, waits at most 10 seconds for each, and uses the first 64
/// peers of each. The example `custom_identity` has a resolver.
///
/// ```
/// use std::sync::Arc;
///
/// use serfdom::net::Boxed;
/// use serfdom::runtime::Runtime;
/// use serfdom::{Config, Peer, ResolveError, Resolver, SystemResolver};
///
/// /// Looks up each host in one domain.
/// #[derive(Debug)]
/// struct InDomain(&'static str);
///
/// impl Resolver for InDomain {
///     fn resolve(
///         &self,
///         text: &str,
///         port: u16,
///         runtime: &Arc<dyn Runtime>,
///     ) -> Boxed<Result<Vec<Peer>, ResolveError>> {
///         SystemResolver.resolve(&format!("{text}.{}", self.0), port, runtime)
///     }
/// }
///
/// let config = Config { resolver: Arc::new(InDomain("example.com")), ..Config::lan("web-1") };
/// ```
pub trait Resolver: fmt::Debug + Send + Sync + 'static {
    /// Returns the peers to contact, the best first. `port` is the default port. The call must return at once; slow
    /// work belongs in the future. The future runs as a task on `runtime`, and is dropped if the join is cancelled.
    ///
    /// # Errors
    /// The future fails if the text is no address, or its lookup fails. The join continues with its other
    /// addresses.
    fn resolve(&self, text: &str, port: u16, runtime: &Arc<dyn Runtime>) -> Boxed<Found>;
}

/// The result of a [`Resolver`].
pub(crate) type Found = Result<Vec<Peer>, ResolveError>;

/// An address as it was passed to a join, with the peers that it stands for.
#[derive(Clone)]
pub(crate) struct Resolution {
    pub(crate) text: String,
    pub(crate) found: Found,
}

/// Why an address could not be resolved. No peer was contacted for it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The text is not a valid join address.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// The lookup of this host failed, or found no address.
    #[error("lookup {host}: {reason}")]
    Lookup {
        /// The name that was looked up.
        host: String,
        /// The cause, such as `no such host` or `i/o timeout`.
        reason: String,
    },
    /// The host is a name, and [`SocketResolver`] only accepts IP addresses.
    #[error("{0:?} is not an IP address, and this resolver does not look up names")]
    Name(String),
    /// The address cannot be converted to the node's [address type](crate::NodeAddress).
    #[error("address {address}: {reason}")]
    Conversion {
        /// The first address that the resolver returned. The type rejects all of them.
        address: Address,
        /// Why the type rejects this address.
        reason: ConversionError,
    },
    /// A command in the agent's `retry_join` has failed, or has printed no address.
    #[doc(hidden)]
    #[error("{0}")]
    Command(String),
    /// A seed's name no longer lists the live member that it used to, and lists no other one.
    #[doc(hidden)]
    #[error(
        "its name has moved from the live member at {member} to {found}, which may be in another cluster"
    )]
    Moved { member: Address, found: Address },
}

impl ResolveError {
    /// Creates a [`ResolveError::Lookup`].
    pub fn lookup(host: impl Into<String>, reason: impl fmt::Display) -> Self {
        Self::Lookup { host: host.into(), reason: reason.to_string() }
    }
}

/// Lookups that run at the same time, until this is dropped.
pub(crate) struct Lookups {
    /// In the order of the texts. A lookup that is still running counts as timed out.
    pub(crate) results: Vec<Resolution>,
    running: Vec<(usize, oneshot::Receiver<Found>)>,
}

impl Lookups {
    pub(crate) fn start(
        texts: Vec<String>,
        port: u16,
        resolver: &Arc<dyn Resolver>,
        runtime: &Arc<dyn Runtime>,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(LOOKUPS_MAX));
        let mut lookups = Self { results: Vec::new(), running: Vec::new() };
        for text in texts {
            let (mut sender, found) = oneshot::channel();
            lookups.running.push((lookups.results.len(), found));
            lookups.results.push(Resolution {
                found: Err(ResolveError::lookup(&text, "i/o timeout")),
                text: text.clone(),
            });

            let (permits, resolver, task_runtime) = (permits.clone(), resolver.clone(), runtime.clone());
            runtime.spawn(Box::pin(async move {
                let lookup = async {
                    let _permit = permits.acquire().await;
                    resolve(&text, port, &*resolver, &task_runtime).await
                };
                tokio::select! {
                    biased;
                    // The join was cancelled.
                    () = sender.closed() => {}
                    result = lookup => drop(sender.send(result)),
                }
            }));
        }
        lookups
    }

    /// Waits until all lookups have ended. If the future is dropped, `results` has those that have.
    pub(crate) async fn finish(&mut self) {
        poll_fn(|cx| {
            self.running.retain_mut(|(at, lookup)| {
                let Poll::Ready(result) = Pin::new(lookup).poll(cx) else { return true };
                let Resolution { text, found } = &mut self.results[*at];
                // The task ends early if the runtime shuts down or the resolver panics.
                *found = result.unwrap_or_else(|_| Err(ResolveError::lookup(&*text, "interrupted")));
                false
            });
            if self.running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    pub(crate) async fn into_results(mut self) -> Vec<Resolution> {
        self.finish().await;
        self.results
    }
}

/// Resolves one text, within the limits.
async fn resolve(text: &str, port: u16, resolver: &dyn Resolver, runtime: &Arc<dyn Runtime>) -> Found {
    let Some(found) = timeout(&**runtime, LOOKUP_MAX, resolver.resolve(text, port, runtime)).await else {
        let host = text.parse::<JoinAddress>().map_or_else(|_| text.to_owned(), |address| address.host);
        return Err(ResolveError::lookup(host, "i/o timeout"));
    };
    let mut peers = found?;
    peers.truncate(ADDRESSES_MAX);
    if peers.is_empty() { Err(ResolveError::lookup(text, "no such host")) } else { Ok(peers) }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::{SocketAddr, TcpListener, UdpSocket};
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::SeqCst;
    use std::time::Instant;

    use tokio::sync::Notify;

    use super::*;
    use crate::net::{Connecting, Datagrams, Listener};

    async fn all(texts: &[String], port: u16, resolver: impl Resolver) -> Vec<Result<Vec<String>, String>> {
        let (resolver, runtime): (Arc<dyn Resolver>, _) = (Arc::new(resolver), crate::runtime::current());
        let results = Lookups::start(texts.to_vec(), port, &resolver, &runtime.unwrap()).into_results().await;
        let addresses = |peers: Vec<Peer>| peers.iter().map(|p| p.addr.to_string()).collect();
        results
            .into_iter()
            .map(|result| result.found.map(addresses).map_err(|reason| reason.to_string()))
            .collect()
    }

    async fn resolved(text: &str, resolver: impl Resolver) -> Result<Vec<String>, String> {
        all(&[text.to_owned()], 7946, resolver).await.remove(0)
    }

    #[tokio::test]
    async fn ip_addresses_resolve_to_themselves_with_default_port() {
        for (text, addr) in [
            ("127.0.0.1", "127.0.0.1:7946"),
            ("127.0.0.1:80", "127.0.0.1:80"),
            ("::1", "[::1]:7946"),
            ("[::1]", "[::1]:7946"),
            ("[::1]:80", "[::1]:80"),
            ("x/127.0.0.1:80", "127.0.0.1:80"),
        ] {
            assert_eq!(resolved(text, SystemResolver).await, Ok(vec![addr.to_owned()]), "{text}");
            assert_eq!(resolved(text, SocketResolver).await, Ok(vec![addr.to_owned()]), "{text}");
        }
    }

    #[tokio::test]
    async fn only_system_resolver_looks_up_names() {
        let found = resolved("localhost:80", SystemResolver).await.unwrap();
        assert!(found.contains(&"127.0.0.1:80".to_owned()) || found.contains(&"[::1]:80".to_owned()));
        let error = resolved("nobody.invalid", SystemResolver).await.unwrap_err();
        assert!(error.starts_with("lookup nobody.invalid: "), "{error}");
        assert_eq!(
            resolved("localhost:80", SocketResolver).await,
            Err("\"localhost\" is not an IP address, and this resolver does not look up names".to_owned())
        );
        for result in [resolved("/x", SystemResolver).await, resolved("/x", SocketResolver).await] {
            assert_eq!(result, Err("empty node name provided".to_owned()));
        }
    }

    #[tokio::test]
    async fn results_are_in_the_order_of_the_texts() {
        let texts: Vec<String> = (0..100).map(|n| format!("127.0.0.{n}")).collect();
        for (at, result) in all(&texts, 1, SystemResolver).await.into_iter().enumerate() {
            assert_eq!(result, Ok(vec![format!("127.0.0.{at}:1")]));
        }
    }

    fn peer(port: u16) -> Peer {
        Peer { addr: Address::new(&[127, 0, 0, 1], port), name: None }
    }

    /// Resolves every text to 1000 peers.
    #[derive(Debug)]
    struct ManyPeers;

    impl Resolver for ManyPeers {
        fn resolve(&self, _: &str, port: u16, _: &Arc<dyn Runtime>) -> Boxed<Found> {
            Box::pin(async move { Ok((0..1000).map(|n| peer(port + n)).collect()) })
        }
    }

    #[tokio::test]
    async fn only_first_addresses_of_a_name_are_used() {
        let found = resolved("all", ManyPeers).await.unwrap();
        assert_eq!((found.len(), found[63].as_str()), (64, "127.0.0.1:8009"));
    }

    /// Never finishes, and counts the pending lookups.
    #[derive(Debug, Clone, Default)]
    struct Endless {
        waiting: Arc<AtomicUsize>,
        peak: Arc<AtomicUsize>,
        changed: Arc<Notify>,
    }

    struct Waiting(Endless);

    impl Drop for Waiting {
        fn drop(&mut self) {
            self.0.waiting.fetch_sub(1, SeqCst);
            self.0.changed.notify_one();
        }
    }

    impl Resolver for Endless {
        fn resolve(&self, _: &str, _: u16, _: &Arc<dyn Runtime>) -> Boxed<Found> {
            let now = self.waiting.fetch_add(1, SeqCst) + 1;
            self.peak.fetch_max(now, SeqCst);
            self.changed.notify_one();
            let waiting = Waiting(self.clone());
            Box::pin(async move {
                std::future::pending::<()>().await;
                drop(waiting);
                Ok(vec![])
            })
        }
    }

    async fn until(endless: &Endless, waiting: usize) {
        while endless.waiting.load(SeqCst) != waiting {
            endless.changed.notified().await;
        }
    }

    #[tokio::test]
    async fn lookups_are_limited_and_end_when_the_join_is_cancelled() {
        let (endless, texts) = (Endless::default(), vec!["x".to_owned(); 40]);
        let lookups = tokio::spawn({
            let endless = endless.clone();
            async move { all(&texts, 1, endless).await }
        });
        until(&endless, 16).await;
        lookups.abort();
        until(&endless, 0).await;
        assert_eq!(endless.peak.load(SeqCst), 16);
    }

    /// A runtime whose timers fire at once.
    #[derive(Debug)]
    struct Impatient(Arc<dyn Runtime>);

    impl Runtime for Impatient {
        fn spawn(&self, task: Boxed<()>) {
            self.0.spawn(task);
        }

        fn unblock(&self, work: Box<dyn FnOnce() + Send>) {
            self.0.unblock(work);
        }

        fn sleep_until(&self, _: Instant) -> Boxed<()> {
            Box::pin(async {})
        }

        fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn Datagrams>> {
            self.0.udp(socket)
        }

        fn listen(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
            self.0.listen(listener)
        }

        fn connect(&self, to: SocketAddr) -> Connecting {
            self.0.connect(to)
        }
    }

    #[tokio::test]
    async fn hanging_resolver_times_out() {
        let texts: Vec<String> = (0..40).map(|n| format!("x/host-{n}:80")).collect();
        let (endless, runtime) = (Endless::default(), Impatient(crate::runtime::current().unwrap()));
        let resolver: Arc<dyn Resolver> = Arc::new(endless.clone());
        let results = Lookups::start(texts, 1, &resolver, &(Arc::new(runtime) as _)).into_results().await;
        for (at, result) in results.into_iter().enumerate() {
            assert_eq!(result.found, Err(ResolveError::lookup(format!("host-{at}"), "i/o timeout")));
        }
        until(&endless, 0).await;
    }

    /// Panics for the text `boom`.
    #[derive(Debug)]
    struct Broken;

    impl Resolver for Broken {
        fn resolve(&self, text: &str, port: u16, _: &Arc<dyn Runtime>) -> Boxed<Found> {
            assert_ne!(text, "boom", "as it should");
            Box::pin(async move { Ok(vec![peer(port)]) })
        }
    }

    #[tokio::test]
    async fn panicking_resolver_fails_only_its_own_lookup() {
        let results = all(&["boom".to_owned(), "x".to_owned()], 7, Broken).await;
        assert_eq!(results[0], Err("lookup boom: interrupted".to_owned()));
        assert_eq!(results[1], Ok(vec!["127.0.0.1:7".to_owned()]));
    }
}
