//! Handshakes and proofs that no honest node would make, and the stored format.

use std::path::Path;

use serfdom_proto::serf::trust::{Credential, Role};
use serfdom_proto::wire::encrypt::Key;
use tokio::time::Instant;

use super::format::Stored;
use super::proofs::{Proofs, RotationProof};
use super::session::{RateLimit, STEP_PAUSE, Session, SessionError};
use super::tls::Configs;
use crate::runtime;
use crate::trust::{create_credential, generate_admin_key, read_admin_key};

/// An admin, a member of its cluster, and the admin of another cluster.
fn credentials() -> [Credential; 3] {
    let (ours, other) = (generate_admin_key().unwrap(), generate_admin_key().unwrap());
    [(&ours, Role::ADMIN), (&ours, "web"), (&other, Role::ADMIN)]
        .map(|(admin, role)| create_credential(admin, "n", role).unwrap())
}

fn honest(credential: &Credential) -> Configs {
    Configs::new(credential, credential.record().to_bytes())
}

/// Sends a message. Returns the results of the client and of the server.
async fn deliver(
    [client, server]: [&Configs; 2],
    reader: &Credential,
    limit: &RateLimit,
    message: &[u8],
) -> (Result<(), SessionError>, Result<Vec<u8>, SessionError>) {
    let (near, far) = tokio::io::duplex(1 << 20);
    let send = async {
        let mut session = Session::client(client, Box::new(near))?;
        session.handshake(reader).await?;
        Ok(session.send(message).await?)
    };
    let receive = async {
        let mut session = Session::server(server, Box::new(far), limit)?;
        session.handshake(reader).await?;
        Ok(session.receive().await?.to_vec())
    };
    tokio::join!(send, receive)
}

#[tokio::test(start_paused = true)]
async fn copied_foreign_or_damaged_record_fails_the_handshake_on_either_side() {
    let [admin, web, foreign] = credentials();
    let limit = RateLimit::new(runtime::current().unwrap());
    let mut damaged = web.record().to_bytes();
    *damaged.last_mut().unwrap() ^= 1;

    for certificate in [admin.record().to_bytes(), foreign.record().to_bytes(), damaged, vec![0]] {
        let (bad, good) = (Configs::new(&web, certificate), honest(&admin));

        let (_, received) = deliver([&bad, &good], &admin, &limit, b"hi").await;
        assert!(matches!(received, Err(SessionError::Foreign)), "{received:?}");
        let (sent, _) = deliver([&good, &bad], &admin, &limit, b"hi").await;
        assert!(matches!(sent, Err(SessionError::Foreign)), "{sent:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn handshakes_take_turns_and_a_long_request_is_refused() {
    let [admin, web, _] = credentials();
    let limit = RateLimit::new(runtime::current().unwrap());
    let sides = [&honest(&web), &honest(&admin)];
    let began = Instant::now();

    let (short, long) =
        tokio::join!(deliver(sides, &admin, &limit, b"hi"), deliver(sides, &admin, &limit, &[0; 9000]));

    assert_eq!(short.1.unwrap(), b"hi");
    assert!(matches!(long.1, Err(SessionError::Malformed)));
    // The clock is virtual, so this counts the pauses.
    assert!(began.elapsed() >= 4 * STEP_PAUSE);
}

#[test]
fn only_an_unchanged_proof_of_an_admin_is_valid() {
    let [admin, web, foreign] = credentials();
    let key = Key::new(&[1; 32]).unwrap();
    let sign = |signer| Proofs::default().sign(signer, &key, &[7], vec![8], vec![6], 9);

    let proof = RotationProof::verify(&web, &sign(&admin)).unwrap();
    assert!(proof.is_for(&key) && !proof.is_for(&Key::new(&[2; 32]).unwrap()));
    assert!(RotationProof::verify(&admin, &sign(&web)).is_none());
    assert!(RotationProof::verify(&admin, &sign(&foreign)).is_none());

    for index in 0..proof.rotation.encode().len() + 64 {
        let mut changed = proof.bytes.clone();
        changed[index] ^= 1;
        assert!(RotationProof::verify(&web, &changed).is_none(), "{index}");
    }
}

#[test]
fn proof_of_the_primary_key_outlasts_unfinished_rotations() {
    let [admin, ..] = credentials();
    let keys = [1, 2, 3, 4, 5, 6].map(|byte| Key::new(&[byte; 32]).unwrap());
    let mut proofs = Proofs::default();
    for key in &keys {
        let proof = proofs.sign(&admin, key, &[], Vec::new(), Vec::new(), 0);
        proofs.add(RotationProof::verify(&admin, &proof).unwrap(), &keys[0]);
    }

    let dates = keys.map(|key| proofs.of(&key).map(|proof| proof.rotation.date));
    assert_eq!(dates, [Some(0), None, None, Some(3), Some(4), Some(5)]);
}

#[test]
fn file_of_format_1_opens_whole_and_a_cut_one_does_not() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compatibility");
    let admin = read_admin_key(&std::fs::read_to_string(folder.join("0.2.0/issued/admin.key")).unwrap());
    let reader = create_credential(&admin.unwrap(), "n", "web").unwrap();
    let path = folder.join("formats/rotations-1.bin");
    let bytes = std::fs::read(&path).unwrap();

    let proofs = Proofs::read(&path, &reader).unwrap();

    assert_eq!(proofs.source.unwrap().invitation, 0x2858_0d6f_d68f_3dc7);
    assert_eq!(Stored::decode(&bytes).unwrap().proofs.len(), 1);
    assert_eq!(proofs.encode(), bytes);
    assert!((0..bytes.len()).all(|len| Stored::decode(&bytes[..len]).is_none()));
}
