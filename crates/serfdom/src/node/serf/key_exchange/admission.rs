//! Asks a member whether it accepts an invitation, before any node runs with it.

use serfdom_proto::serf::trust::Credential;
use serfdom_proto::wire::encrypt::Key;

use super::format::{Refusal, Reply, Request};
use super::session::{Session, SessionError};
use super::tls::Configs;
use crate::net::Stream;

/// What a member says about an invitation.
#[derive(Debug)]
pub enum Admission {
    /// It comes with the current encryption key, which a member in audit mode keeps to itself.
    Granted(Option<Key>),
    /// The invitation is revoked, or a key rotation has excluded it.
    Revoked,
    /// Another admin key has signed the member's invitation.
    Foreign,
    /// The member can't tell, for this reason.
    Undecided(String),
}

/// Runs the key exchange on a connection to a member's gossip port. It has no time limit, and changes nothing.
pub async fn ask_for_admission(credential: &Credential, label: &[u8], stream: Box<dyn Stream>) -> Admission {
    match exchange(credential, label, stream).await {
        Ok(admission) => admission,
        Err(SessionError::Foreign) => Admission::Foreign,
        Err(error) => Admission::Undecided(error.to_string()),
    }
}

async fn exchange(
    credential: &Credential,
    label: &[u8],
    stream: Box<dyn Stream>,
) -> Result<Admission, SessionError> {
    let tls = Configs::new(credential, credential.record().to_bytes());
    let mut session = Session::client(&tls, stream)?;
    session.handshake(credential).await?;
    session.send(&Request { label, callback: None }.encode()).await?;

    let reply = session.receive().await?;
    Ok(match Reply::decode(&reply).ok_or(SessionError::Malformed)? {
        Reply::Offer { key, .. } => Admission::Granted(Key::new(key).ok()),
        Reply::Refusal(Refusal::NotServing) => Admission::Granted(None),
        Reply::Refusal(Refusal::Revoked | Refusal::Excluded) => Admission::Revoked,
        Reply::Refusal(refusal) => Admission::Undecided(refusal.to_string()),
    })
}
