//! The side that hands out the key.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use serfdom_proto::serf::trust::{Invitation, Record};
use serfdom_proto::swim::{Address, LogLimiter};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::{Semaphore, mpsc};
use zeroize::Zeroizing;

use super::client::Job;
use super::format::{Refusal, Reply, Request};
use super::local::Local;
use super::session::{RateLimit, STEP_PAUSE, Session, SessionError};
use super::view;
use crate::mutex::Mutex;
use crate::net::{Connecting, Connection, Listener, Stream};

/// The first byte of a TLS handshake. No gossip stream begins with it.
const HANDSHAKE: u8 = 22;
/// The size of the first read. A ping or the start of a handshake fits.
const FIRST_READ: usize = 512;
/// Most replies that are in memory at a time.
const REPLIES_MAX: usize = 8;
/// A reply costs a further pause for each so many bytes.
const BYTES_PER_STEP: usize = 32 << 10;

struct Server {
    local: Arc<Local>,
    jobs: mpsc::Sender<Job>,
    limit: RateLimit,
    replies: Semaphore,
    warnings: Mutex<LogLimiter>,
}

/// Answers the handshakes among the connections of a listener, and passes the others on.
pub(super) fn listen(
    inner: Box<dyn Listener>,
    local: Arc<Local>,
    jobs: mpsc::Sender<Job>,
) -> Box<dyn Listener> {
    let limit = RateLimit::new(local.endpoint.runtime().clone());
    let server =
        Server { local, jobs, limit, replies: Semaphore::new(REPLIES_MAX), warnings: Mutex::default() };
    Box::new(SharedListener { inner, server: Arc::new(server) })
}

struct SharedListener {
    inner: Box<dyn Listener>,
    server: Arc<Server>,
}

impl Listener for SharedListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        let (connecting, from) = ready!(self.inner.poll_accept(cx))?;
        Poll::Ready(Ok((Box::pin(self.server.clone().accept(connecting, from.clone())), from)))
    }
}

impl Server {
    /// To the node, an exchange is a stream without bytes. So its limits and its timeout for streams apply.
    async fn accept(self: Arc<Self>, connecting: Connecting, from: Address) -> io::Result<Connection> {
        let connection = connecting.await?;
        let mut stream = Box::new(BufReader::with_capacity(FIRST_READ, connection.stream));
        if stream.fill_buf().await?.first() != Some(&HANDSHAKE) {
            return Ok(Connection { stream, ..connection });
        }

        // Boxed, so that gossip streams do not pay for the state of TLS.
        if let Err(error) = Box::pin(self.serve(stream, &from)).await {
            self.local.warn(&self.warnings, format_args!("refused the encryption key: {error} from={from}"));
        }
        Ok(Connection::new(tokio::io::empty()))
    }

    async fn serve(&self, stream: Box<dyn Stream>, from: &Address) -> Result<(), SessionError> {
        let mut session = Session::server(&self.local.tls, stream, &self.limit)?;
        let client = session.handshake(&self.local.credential).await?;
        let request = session.receive().await?;
        let request = Request::decode(&request).ok_or(SessionError::Malformed)?;

        let id = client.id;
        let slot = self.replies.acquire().await;
        let offer = if request.label == self.local.label {
            self.offer(client).await?
        } else {
            Err(Refusal::OtherLabel)
        };
        // A client chooses this address, so its callback must not crowd out the work of the node.
        if let Some(address) = request.callback
            && self.jobs.capacity() == self.jobs.max_capacity()
            && !matches!(offer, Err(Refusal::Revoked | Refusal::Excluded | Refusal::OtherLabel))
        {
            let _ = self.jobs.try_send(Job::Callback(address.into()));
        }

        match offer {
            Ok(offer) => {
                self.limit.wait(STEP_PAUSE * (1 + offer.len() / BYTES_PER_STEP) as u32).await;
                session.send(&offer).await?;
                self.local.log(
                    log::Level::Debug,
                    format_args!("sent the encryption key: invitation={id:016x} to={from}"),
                );
                drop(slot);
            }
            Err(refusal) => {
                drop(slot);
                // Members that start together ask each other too early, which is no fault.
                if matches!(refusal, Refusal::Revoked | Refusal::Excluded | Refusal::OtherLabel) {
                    self.local.warn(
                        &self.warnings,
                        format_args!(
                            "refused the encryption key: {refusal} invitation={id:016x} from={from}"
                        ),
                    );
                }
                session.send(&Reply::Refusal(refusal).encode()).await?;
            }
        }
        session.close().await;
        Ok(())
    }

    async fn offer(&self, client: Invitation) -> io::Result<Result<Zeroizing<Vec<u8>>, Refusal>> {
        // The key is read before the records, so they include each revocation that preceded it.
        let key = self.local.keys().await?.remove(0);
        let proof = self.local.proof_of(&key);
        if self.local.excluded(&key).contains(&client.id) {
            return Ok(Err(Refusal::Excluded));
        }

        let own = self.local.credential.invitation().clone();
        let rotation = proof.as_ref().map(|proof| proof.rotation.clone());
        let admitted =
            self.local.read(move |node| view::admit(node, &own, &client, rotation.as_ref())).await?;

        Ok(admitted.map(|records| {
            let proof = proof.as_ref().filter(|proof| !records.revoked.contains(&proof.signer));
            let records: Vec<_> = records.preceding.iter().map(Record::to_bytes).collect();
            let reply = Reply::Offer {
                key: key.as_bytes(),
                proof: proof.map_or(&[], |proof| &proof.bytes),
                records: records.iter().map(Vec::as_slice).collect(),
            };
            Zeroizing::new(reply.encode())
        }))
    }
}
