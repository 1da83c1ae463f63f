//! The side that asks for the key: whom it asks, and when.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use serfdom_proto::serf::{Command, Node, NodeState};
use serfdom_proto::swim::{Address, Backoff, LogLimiter, Peer};
use serfdom_proto::wire::encrypt::Key;
use tokio::sync::mpsc;

use super::decision::Objection;
use super::format::{Refusal, Request};
use super::local::Local;
use super::offer::{Accepts, FetchError, Offer};
use super::session::{Session, SessionError};
use super::view::{self, Records};
use crate::mutex::Mutex;
use crate::net::Dialer;
use crate::runtime::{sleep, timeout};

/// Most peers that one join asks, and most jobs that wait.
pub(super) const PEERS_MAX: usize = 8;
/// The pause before each job. Meanwhile a starting node reaches the peers that share its key.
const JOB_PAUSE: Duration = Duration::from_millis(250);
/// How long an address is left alone after failed handshakes. Other programs log each one as an error.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(2), PAUSE_MAX);
const PAUSE_MAX: Duration = Duration::from_secs(10 * 60);
/// Most addresses with such a pause. The oldest is forgotten first.
const PAUSED_MAX: usize = 256;
/// A revoked node hears it again at each call to a seed or a lost member. So a false claim ends by itself.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// Most peers that a node asks for the proof of its own key.
const PROOF_ATTEMPTS: usize = 3;

/// Work for the background task.
pub(super) enum Job {
    /// A request to this peer has failed, because the peer does not share this primary key.
    Mismatch(Peer, Key),
    /// The member at this address has a signed key, and could not talk to this node.
    Callback(Address),
    /// The node has joined, and may lack the proof of its key.
    FindProof,
}

struct Paused {
    address: Address,
    until: Instant,
    pauses: Backoff,
}

pub(super) struct Client {
    local: Arc<Local>,
    /// A dialer can own the sockets, which must close with the node.
    dialer: Weak<dyn Dialer>,
    timeout: Duration,
    paused: Mutex<Vec<Paused>>,
    warnings: Mutex<LogLimiter>,
    refused_at: Mutex<Option<Instant>>,
}

impl Client {
    pub(super) fn new(local: Arc<Local>, dialer: &Arc<dyn Dialer>, timeout: Duration) -> Self {
        Self {
            local,
            dialer: Arc::downgrade(dialer),
            timeout,
            paused: Mutex::default(),
            warnings: Mutex::default(),
            refused_at: Mutex::default(),
        }
    }

    /// Runs the jobs one at a time, until the node stops.
    pub(super) async fn run(&self, mut jobs: mpsc::Receiver<Job>, ignore_old: bool) -> io::Result<()> {
        while let Some(job) = jobs.recv().await {
            if !matches!(job, Job::FindProof) {
                sleep(&**self.local.endpoint.runtime(), JOB_PAUSE).await;
            }
            if self.local.read(Node::state).await? != NodeState::Alive {
                break;
            }

            let (peer, accepts, wants_callback) = match job {
                // The node has fetched a key meanwhile.
                Job::Mismatch(_, key) if self.local.keys().await?[0] != key => continue,
                Job::Mismatch(peer, _) => (peer, Accepts::Any, true),
                Job::Callback(addr) => (Peer { addr, name: None }, Accepts::Proven, false),
                Job::FindProof => {
                    self.find_proof().await?;
                    continue;
                }
            };
            if self.fetch(&peer, accepts, wants_callback).await.is_ok() {
                // If this fails, the node still calls its seeds and its lost members.
                let _ = self
                    .local
                    .requests
                    .execute(|id| Command::Join { id, peers: vec![peer], ignore_old })
                    .await;
            }
        }
        Ok(())
    }

    /// Asks a peer for its key. Succeeds if this node uses that key now.
    pub(super) async fn fetch(
        &self,
        peer: &Peer,
        accepts: Accepts,
        wants_callback: bool,
    ) -> Result<(), FetchError> {
        let fetched = async { self.ask(peer, wants_callback).await?.take(&self.local, accepts).await };
        let Err(error) = Box::pin(fetched).await else { return Ok(()) };

        let text = format!("fetched no encryption key: {error} peer={}", peer.addr);
        match error {
            FetchError::Paused | FetchError::Kept(Objection::Older) => {
                self.local.log(log::Level::Debug, format_args!("{text}"));
            }
            _ => self.local.warn(&self.warnings, format_args!("{text}")),
        }
        Err(error)
    }

    /// A node whose key is from its configuration lacks the proof, with which it rejects older keys and convinces others.
    async fn find_proof(&self) -> io::Result<()> {
        let key = self.local.keys().await?.remove(0);
        let mut servers = self.local.read(view::servers).await?;

        for _ in 0..PROOF_ATTEMPTS.min(servers.len()) {
            if self.local.proof_of(&key).is_some() {
                break;
            }
            let server = servers.swap_remove(self.local.endpoint.random() as usize % servers.len());
            if let Ok(offer) = self.ask(&Peer { addr: server.addr, name: Some(server.name) }, false).await {
                let _ = offer.take(&self.local, Accepts::Own).await;
            }
        }
        Ok(())
    }

    async fn ask(&self, peer: &Peer, wants_callback: bool) -> Result<Offer, FetchError> {
        let runtime = self.local.endpoint.runtime();
        if self.paused.lock().iter().any(|paused| paused.address == peer.addr && paused.until > runtime.now())
        {
            return Err(FetchError::Paused);
        }

        let result = timeout(&**runtime, self.timeout, self.exchange(peer, wants_callback)).await;
        let result = result.unwrap_or_else(|| Err(SessionError::Io(ErrorKind::TimedOut.into()).into()));
        self.update_pause(&peer.addr, result.as_ref().err());
        result
    }

    async fn exchange(&self, peer: &Peer, wants_callback: bool) -> Result<Offer, FetchError> {
        let local = &self.local;
        let key = local.keys().await?.remove(0);
        let has_proof = local.proof_of(&key).is_some();
        let callback = local.endpoint.advertise_addr().socket_addr().filter(|_| wants_callback && has_proof);

        let dialer = self.dialer.upgrade().ok_or(FetchError::Paused)?;
        let connecting = dialer.dial(peer.addr.clone(), peer.name.clone());
        drop(dialer);

        let mut session = Session::client(&local.tls, connecting.await?.stream)?;
        let server = session.handshake(&local.credential).await?;
        session.send(&Request { label: &local.label, callback }.encode()).await?;
        let server_id = server.id;
        let offer = Offer::read(&local.credential, server, &session.receive().await?);

        // A machine that is revoked itself may say anything.
        if matches!(offer, Err(FetchError::Refused(Refusal::Revoked)))
            && !local.read(Records::of).await?.revoked.contains(&server_id)
        {
            *self.refused_at.lock() = Some(local.endpoint.runtime().now());
        }
        offer
    }

    /// Whether a member has recently refused this node because its invitation is revoked.
    pub(super) fn is_refused(&self) -> bool {
        let now = self.local.endpoint.runtime().now();
        self.refused_at.lock().is_some_and(|time| now < time + REFUSAL_LIFETIME)
    }

    pub(super) fn end_pauses(&self, peers: &[Peer]) {
        self.paused.lock().retain(|paused| peers.iter().all(|peer| peer.addr != paused.address));
    }

    fn update_pause(&self, address: &Address, error: Option<&FetchError>) {
        let mut paused = self.paused.lock();
        let earlier = paused.iter().position(|it| it.address == *address).map(|index| paused.remove(index));
        let mut pauses = earlier.map_or(PAUSES, |earlier| earlier.pauses);
        let pause = match error {
            Some(FetchError::Session(SessionError::Unsupported)) => PAUSE_MAX,
            Some(FetchError::Session(_)) => pauses.next_pause(),
            _ => return,
        };

        if paused.len() == PAUSED_MAX {
            paused.remove(0);
        }
        paused.push(Paused {
            address: address.clone(),
            until: self.local.endpoint.runtime().now() + pause,
            pauses,
        });
    }
}
