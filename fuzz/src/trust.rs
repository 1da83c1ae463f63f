//! The targets for proofs, records and credentials, and for a node that enforces roles.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::trust::{AdminKey, Credential, Proof, Record, Right, Role, Signatures};
use serfdom_proto::serf::{Command, Config, Event, Member};
use serfdom_proto::swim::Address;
use serfdom_sim::{ModelSignatures, RawMessage, Sim};

use crate::forged;
use crate::forgery::{self, Signer};
use crate::seeds::Seeds;

const SECOND: Duration = Duration::from_secs(1);

const ADMIN_SECRET: [u8; 32] = [0; 32];
/// The input has this key. The two nodes have the role `admin`.
const STOLEN_SECRET: [u8; 32] = [9; 32];
const STOLEN_NAME: &str = "web-1";
/// The only event, query and key that the stolen role allows.
const ALLOWED: &str = "web";
const KEPT: &str = "kept";

thread_local! {
    /// The signatures that honest keys have made for the current input.
    static ISSUED: RefCell<BTreeSet<Vec<u8>>> = const { RefCell::new(BTreeSet::new()) };
}

/// The model of signatures, made unforgeable. A fuzzer observes comparisons, and would copy the expected signature.
struct Unforgeable;

impl Signatures for Unforgeable {
    fn public_key(&self, secret: &[u8; 32]) -> [u8; 32] {
        ModelSignatures.public_key(secret)
    }

    fn sign(&self, secret: &[u8; 32], message: &[u8]) -> [u8; 64] {
        let signature = ModelSignatures.sign(secret, message);
        ISSUED.with_borrow_mut(|issued| issued.insert([&signature, message].concat()));
        signature
    }

    fn verify(&self, public: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
        let is_available = *public == self.public_key(&STOLEN_SECRET)
            || ISSUED.with_borrow(|issued| issued.contains(&[signature, message].concat()));
        is_available && ModelSignatures.verify(public, message, signature)
    }
}

/// Input: a proof, a record, or the text of a credential or of an admin key. Whatever is read must survive its encoding.
pub fn records(bytes: &[u8]) {
    if let Some(proof) = Proof::from_bytes(bytes) {
        assert_eq!(proof.as_bytes(), bytes);
        assert_eq!(proof.signer().to_be_bytes(), bytes[1..9]);
    }
    if let Some(record) = Record::from_bytes(bytes) {
        assert_eq!(Record::from_bytes(&record.to_bytes()), Some(record));
    }

    let text = String::from_utf8_lossy(bytes);
    if let Ok(credential) = Credential::from_text(&ModelSignatures, &text) {
        let again = Credential::from_text(&ModelSignatures, &credential.to_text()).expect("its own text");
        assert_eq!((again.record(), again.cluster()), (credential.record(), credential.cluster()));
    }
    if let Ok(key) = AdminKey::from_text(&ModelSignatures, &text) {
        assert_eq!(*key.to_text(), text.trim());
    }
}

/// Input: messages and pauses for a node with a credential, each after a byte for its kind and two for its length. With
/// the kinds 3 to 7, a stolen key signs the part: a subject, a zero byte, and a payload.
pub fn trust(mut bytes: &[u8]) {
    let mut sim = cluster();
    while let [kind, low, high, rest @ ..] = bytes {
        let length = u16::from_le_bytes([*low, *high]);
        let (part, after) = rest.split_at(rest.len().min(usize::from(length)));
        bytes = after;

        let (bytes, stream) = match kind % 8 {
            0 => (part.to_vec(), false),
            1 => (part.to_vec(), true),
            2 => {
                run(&mut sim, Duration::from_millis(length.into()));
                continue;
            }
            _ => (forgery::datagram(&sign(&sim, *kind, part)), false),
        };
        sim.inject(0, RawMessage { from: thief(), bytes, stream });
        run(&mut sim, Duration::ZERO);
    }
    run(&mut sim, 3 * SECOND);

    for node in sim.nodes() {
        let kept = node.value(KEPT).expect("the node stays caught up").expect("the value stays");
        assert_eq!(kept.value.as_deref(), Some(KEPT.as_bytes()));

        let status = node.trust_status().expect("a credential");
        assert!(status.revoked.is_empty() && status.collected_until.is_none() && status.invalid_values == 0);
    }
}

/// The high bits of the kind select the name of the sender, and the stamp.
fn sign(sim: &Sim, kind: u8, part: &[u8]) -> Vec<u8> {
    let signer = Signer::new(&ModelSignatures, ModelSignatures.public_key(&ADMIN_SECRET), STOLEN_SECRET);
    let sender = if kind & 8 == 0 { STOLEN_NAME } else { "n0001" }.as_bytes();
    let now = sim.now().as_nanos();
    let stamp = [now, 1, u64::MAX / 2, u64::MAX][usize::from(kind >> 6)];

    let mut fields = part.splitn(2, |byte| *byte == 0);
    let subject = String::from_utf8_lossy(fields.next().unwrap_or_default());
    let payload = fields.next();
    let body = payload.unwrap_or_default();

    match kind % 8 {
        3 => signer.sign_event(now, sender, &forgery::event(stamp, &subject, body)),
        4 => signer.sign_query(now, &forgery::query(stamp, sender, &thief(), subject.as_bytes(), body)),
        5 => signer.value(sender, &subject, stamp, payload),
        6 => signer.member_state(sender, stamp, &thief(), [&subject, &String::from_utf8_lossy(body)]),
        _ => signer.call(now, sender, b"n0000", part),
    }
}

/// Runs for a time. No node may report more than the stolen role allows.
fn run(sim: &mut Sim, time: Duration) {
    let until = sim.now() + time;
    while let Some((_, event)) = sim.advance(until) {
        let is_allowed = match &event {
            Event::User(event) => event.name == *ALLOWED,
            Event::Query(query) => query.name == *ALLOWED && query.source == *STOLEN_NAME,
            Event::ValueChanged(key) => *key == *ALLOWED,
            Event::Request(call) => call.from == *STOLEN_NAME && call.role == Some(stolen_role()),
            Event::Member(event) => event.members.iter().all(|member| is_true_member(sim, member)),
            _ => true,
        };
        assert!(is_allowed, "{event:?}");
    }
}

fn is_true_member(sim: &Sim, member: &Member) -> bool {
    let tags = member.tags();
    match (0..2).find(|at| sim.name(*at) == member.name) {
        Some(at) => member.addr.same_socket(&sim.addr(at)) && tags.is_empty(),
        None => {
            let role = stolen_role();
            member.name == *STOLEN_NAME
                && tags.iter().all(|(key, value)| role.allows_tag(key.as_bytes(), value.as_bytes()))
        }
    }
}

fn stolen_role() -> Role {
    Role::new("web").with(Right::Event, ALLOWED).with(Right::Query, ALLOWED).with(Right::Value, ALLOWED)
}

fn thief() -> Address {
    Address::new(&[10, 9, 9, 9], 7946)
}

/// Two nodes at rest, with the records of the thief and one value.
fn cluster() -> Sim {
    ISSUED.take();
    let admin = AdminKey::new(&Unforgeable, &ADMIN_SECRET);

    let mut sim = Sim::new(1);
    for at in 0..2 {
        let credential = admin.invite(&format!("n{at:04}"), Role::ADMIN, &[at as u8 + 1; 32]).ok();
        let config = Config { credential, stored_state: Some(Stored::default()), ..Sim::lan(at) };
        sim.add(config).expect("settings that work");
    }

    let invitation = admin.invite(STOLEN_NAME, "web", &STOLEN_SECRET).expect("a valid name");
    let role = admin.define_role(&stolen_role(), 1).expect("a valid role");
    for write in [Write::record(role), Write::record(invitation.record().clone()), Write::put(KEPT, KEPT)] {
        sim.command(0, |id| Command::Write { id, write });
    }
    sim.run(SECOND / 10);
    sim.join(1, 0);
    sim.run(3 * SECOND);
    sim
}

pub(crate) fn record_seeds() -> Seeds {
    let admin = AdminKey::new(&ModelSignatures, &ADMIN_SECRET);
    let credential = admin.invite("web-*", "web", &STOLEN_SECRET).expect("a valid name");
    let role = admin.define_role(&stolen_role(), 1).expect("a valid role");

    let seeds = [
        ("proof", vec![1; Proof::LEN]),
        ("proof with an attachment", vec![1; Proof::LEN + 1024]),
        ("role", role.to_bytes()),
        ("invitation", credential.record().to_bytes()),
        ("revocation", admin.revoke(1).to_bytes()),
        ("floor", admin.raise_floor(1).to_bytes()),
        ("floor-with-keys", admin.collect(9, [5, 77, 8].map(u64::to_be_bytes).as_flattened()).to_bytes()),
        ("intent", admin.begin_revocation(1, "web-*", vec![2, 3], 4).to_bytes()),
        ("deleted-role", admin.delete_role("web", 2).to_bytes()),
        ("credential", credential.to_text().as_bytes().to_vec()),
        ("credential from Windows", format!("{}\r\n", *credential.to_text()).into_bytes()),
        ("cut credential", credential.to_text().as_bytes()[..100].to_vec()),
        ("admin key", admin.to_text().as_bytes().to_vec()),
    ];
    seeds.map(|(name, bytes)| (name.to_owned(), bytes)).into()
}

/// Each signed message, within the role and beyond it: once for the target to sign, and once as a datagram.
pub(crate) fn trust_seeds() -> Seeds {
    let sim = cluster();
    let part = |kind: u8, bytes: &[u8]| {
        let length = u16::try_from(bytes.len()).expect("a short message").to_le_bytes();
        [&[kind][..], &length, bytes].concat()
    };

    let mut seeds = Vec::new();
    for kind in (3..8).flat_map(|kind| [kind, kind | 8, kind | 0x80]) {
        for subject in [ALLOWED, KEPT] {
            let fields = format!("{subject}\0x");
            let datagram = forgery::datagram(&sign(&sim, kind, fields.as_bytes()));
            seeds.push((format!("signed {kind} {subject}"), part(kind, fields.as_bytes())));
            seeds.push((format!("datagram {kind} {subject}"), part(0, &datagram)));
        }
    }

    for (set, key) in
        [(forgery::VALUES, KEPT), (forgery::MEMBER_STATES, "n0001"), (forgery::RECORDS, "floor")]
    {
        let messages = forged::all_kinds(set.into(), key.as_bytes(), u64::MAX / 2);
        let input = messages.iter().flat_map(|message| part(1, &forged::stream(message)));
        seeds.push((format!("unsigned {key}"), input.collect()));
    }

    let cluster = sim.node(0).and_then(|node| node.values_status().cluster).expect("a settled cluster");
    let lineage = forgery::false_lineage(b"n0001", cluster ^ 1, u64::MAX / 2, cluster);
    seeds.push(("false lineage".to_owned(), part(0, &forgery::datagram(&lineage))));
    seeds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stolen_key_has_its_role() {
        let mut sim = cluster();
        let bytes = forgery::datagram(&sign(&sim, 5, b"web\0x"));
        sim.inject(0, RawMessage { from: thief(), bytes, stream: false });
        sim.run(SECOND);

        assert!(sim.nodes().all(|node| node.value(ALLOWED).is_ok_and(|value| value.is_some())));
    }
}
