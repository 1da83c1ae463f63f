//! The attacks of a thief that has the gossip key, and two invitations with the role `web`.

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::trust::Signatures;
use serfdom_proto::serf::{Command, KeyOperation, Query};
use serfdom_proto::wire::swim::Kind;

use super::forgery::{self, Signer};
use super::rules::Act;
use super::{ADMIN_SECRET, EPOCH, SECOND, STOLEN_NAMES, Theft, readable};
use crate::{Attack, ModelSignatures, NodeIndex, RawMessage};

const STOLEN_SECRETS: [[u8; 32]; 2] = [[101; 32], [102; 32]];

/// The role always allows the first, sometimes the second, and never the others.
const SUBJECTS: [&str; 4] = ["web", "web-extra", "app", "deploy"];
const ACTS: [Act; 5] = [Act::Event, Act::Query, Act::Call, Act::Value, Act::Tag];

/// What the thief has stolen and overheard.
pub(super) struct Loot {
    signers: [Signer; 2],
    /// Serf messages with a proof.
    messages: Vec<Vec<u8>>,
    /// The calls of the last turn.
    calls: Vec<Vec<u8>>,
    full_states: Vec<Vec<u8>>,
}

impl Loot {
    pub(super) fn new() -> Self {
        let admin = ModelSignatures.public_key(&ADMIN_SECRET);
        let signers = STOLEN_SECRETS.map(|secret| Signer::new(&ModelSignatures, admin, secret));
        Self { signers, messages: Vec::new(), calls: Vec::new(), full_states: Vec::new() }
    }

    pub(super) fn invitation(&self, which: usize) -> u64 {
        self.signers[which].id
    }
}

impl Theft<'_> {
    /// In the audit mode, a node signs whatever it is commanded to.
    pub(super) fn add_stolen_node(&mut self) {
        let [running, spare] = [0, 1].map(|which| {
            self.admin.invite(STOLEN_NAMES[which], "web", &STOLEN_SECRETS[which]).expect("the name is valid")
        });

        let mut config = readable(self.honest);
        config.gossip.name = STOLEN_NAMES[0].into();
        config.credential = Some(running);
        config.trust_audit = true;
        self.sim.add_with_clock(config, EPOCH).expect("the invitation fits");

        self.add_record(0, Write::record(spare.record().clone()));
    }

    /// Keeps the messages that nodes have received in this turn.
    pub(super) fn overhear(&mut self) {
        let mut messages = Vec::new();
        for RawMessage { bytes, stream, .. } in self.sim.recorded().into_iter().flatten() {
            if *stream && bytes.first() == Some(&(Kind::PushPull as u8)) {
                self.loot.full_states.push(bytes.clone());
            }
            messages.extend(forgery::unpack(bytes, *stream));
        }

        messages.retain(|message| forgery::find_proof(message).is_some());
        messages.sort_unstable();
        messages.dedup();
        self.loot.calls = messages.iter().filter(|message| message[0] == forgery::CALL).cloned().collect();
        self.loot.messages.extend(messages);
    }

    pub(super) fn attack(&mut self) {
        match self.rng.below(16) {
            0..3 => self.command_stolen_node(),
            3..7 => self.forge_message(),
            7..11 => self.resend_message(),
            11 => self.resend_full_state(),
            12 => self.forge_response(),
            13 => self.forge_authority(),
            _ => self.forge_claim(),
        }
    }

    /// An act with its subject.
    fn draw_act(&mut self) -> (Act, String) {
        let act = ACTS[self.rng.below(ACTS.len())];
        let subject = SUBJECTS[self.rng.below(SUBJECTS.len())];

        let subject = match act {
            Act::Call => self.sim.name(self.rng.below(self.honest)).to_string(),
            Act::Value if subject == "app" => self.values.nth_key(self.rng.below(100)),
            Act::Value => format!("{subject}/{}", self.rng.below(3)),
            _ => subject.to_owned(),
        };
        (act, subject)
    }

    fn command_stolen_node(&mut self) {
        let (act, subject) = self.draw_act();
        let token =
            self.rules.permit_stolen(&self.sim, act, &subject, STOLEN_NAMES[0], self.loot.invitation(0));
        self.note(self.honest, format_args!("sends {act:?} '{subject}' ({token})"));

        let is_variant = self.rng.below(4) == 0;
        self.sim.command(self.honest, |id| match act {
            Act::Event => {
                Command::UserEvent { id, name: subject.into(), payload: token.into(), coalesce: false }
            }
            Act::Query if is_variant => Command::Query { id, query: KeyOperation::Install.query(&[9; 16]) },
            Act::Query => Command::Query { id, query: Query::new(subject).with_payload(token) },
            Act::Call => Command::Request { id, to: subject.into(), body: token.into(), timeout: SECOND },
            Act::Value if is_variant => Command::Write { id, write: Write::delete_prefix("") },
            Act::Value => Command::Write { id, write: Write::put(subject, token) },
            Act::Tag => Command::SetTags { id, tags: [(subject, token)].into() },
        });
    }

    /// Signs a message with a stolen key, sometimes under the name or the invitation of an honest node.
    fn forge_message(&mut self) {
        let (act, subject) = self.draw_act();
        let (which, victim) = (self.rng.below(2), self.rng.below(self.honest));
        let mut signer = self.loot.signers[which];

        let is_posing = self.rng.below(3) == 0;
        let (sender, addr, token) = if is_posing {
            let credential = self.sim.node(victim).and_then(|node| node.config().credential.as_ref());
            if let Some(credential) = credential.filter(|_| which == 0) {
                signer = signer.posing_as(credential.invitation().id);
            }
            (self.sim.name(victim), self.sim.addr(victim), self.rules.new_token())
        } else {
            let token = self.rules.permit_stolen(&self.sim, act, &subject, STOLEN_NAMES[which], signer.id);
            (STOLEN_NAMES[which].into(), self.sim.addr(self.honest), token)
        };
        self.note(self.honest, format_args!("signs {act:?} '{subject}' ({token}) as '{sender}'"));

        let date = self.date();
        let stamp = [date, date, 1, self.floor + 1, date + (1 << 50), u64::MAX / 2][self.rng.below(6)];
        let gauges = self.sim.node(victim).map(|node| node.gauges());
        let (event_time, query_time) = gauges.map_or((1, 1), |gauges| (gauges.event_time, gauges.query_time));
        let (sender, payload) = (sender.as_bytes(), token.as_bytes());

        let message = match act {
            Act::Event => signer.sign_event(date, sender, &forgery::event(event_time, &subject, payload)),
            Act::Query => signer
                .sign_query(date, &forgery::query(query_time, sender, &addr, subject.as_bytes(), payload)),
            Act::Call => signer.call(date, sender, subject.as_bytes(), payload),
            Act::Value => signer.value(sender, &subject, stamp, (self.rng.below(4) != 0).then_some(payload)),
            Act::Tag => signer.member_state(sender, stamp, &addr, [&subject, &token]),
        };
        self.send(&forgery::datagram(&message), false);
    }

    /// Sends an overheard message again, mostly a recent one.
    fn resend_message(&mut self) {
        let count = self.loot.messages.len();
        if count == 0 {
            return;
        }

        let reach = if self.rng.below(2) == 0 { count } else { count.min(8) };
        let message = self.loot.messages[count - 1 - self.rng.below(reach)].clone();
        let message = self.tamper(message);
        self.send(&forgery::datagram(&message), false);
    }

    fn resend_full_state(&mut self) {
        let count = self.loot.full_states.len();
        if let Some(state) = self.loot.full_states.get(self.rng.below(count + 1)).cloned() {
            let state = self.tamper(state);
            self.send(&state, true);
        }
    }

    /// Strips the proof, changes one bit, or leaves the message as it is.
    fn tamper(&mut self, mut message: Vec<u8>) -> Vec<u8> {
        let kind = message[0];
        match self.rng.below(3) {
            0 => {
                self.note(self.honest, format_args!("strips a message of type {kind:#x}"));
                return forgery::strip_proof(&message);
            }
            1 => {
                let position = self.rng.below(message.len());
                self.note(
                    self.honest,
                    format_args!("changes byte {position} of a message of type {kind:#x}"),
                );
                message[position] ^= 1 << self.rng.below(8);
            }
            _ => self.note(self.honest, format_args!("replays a message of type {kind:#x}")),
        }
        message
    }

    fn forge_response(&mut self) {
        let Some(call) = self.loot.calls.pop() else { return };
        let Some(response) = self.loot.signers[0].response(self.date(), &call, b"forged") else { return };

        let response = self.tamper(response);
        self.send(&forgery::datagram(&response), false);
    }

    /// Forges what only the admin key may declare, or the header that erases values in a cluster without roles.
    fn forge_authority(&mut self) {
        let victim = self.rng.below(self.honest);
        let from = self.sim.name(self.rng.below(self.honest + 1));
        let (from, date) = (from.as_bytes(), self.date());
        let signer = self.loot.signers[0];
        let signer = if self.rng.below(2) == 0 { signer.posing_as(0) } else { signer };

        let Some(node) = self.sim.node(victim) else { return };
        let cluster = node.values_status().cluster.unwrap_or(1);
        let invitation = node.config().credential.as_ref().map_or(0, |credential| credential.invitation().id);

        let choice = self.rng.below(4);
        let message = match choice {
            0 => signer.record(from, "floor", date, Some(&[])),
            1 => signer.record(from, &format!("invitation/{invitation:016x}"), u64::MAX / 2, None),
            2 => forgery::false_lineage(from, cluster, date, 0),
            _ => forgery::false_lineage(from, self.rng.next_u64(), date, cluster),
        };
        self.note(
            self.honest,
            format_args!("forges {}", ["a floor", "a revocation", "a header", "a cluster"][choice]),
        );
        self.send(&forgery::datagram(&message), false);
    }

    /// Claims about members need no proof.
    fn forge_claim(&mut self) {
        let attack = Attack::draw(&mut self.rng, self.honest + 1);
        self.note(self.honest, format_args!("forges {attack:?}"));

        let Some(forged) = attack.forge(&self.sim, self.rng.next_u32()) else { return };
        for to in (0..self.honest).filter(|to| attack.to_all || *to == attack.to) {
            self.sim.inject(to, forged.message.clone());
        }
    }

    /// Delivers bytes to one honest node or to all, also across partitions. A calm run forges no source address: the
    /// invalid signatures would silence the honest member there.
    fn send(&mut self, bytes: &[u8], stream: bool) {
        let source = if self.is_calm { self.honest } else { self.rng.below(self.honest + 1) };
        let message = RawMessage { from: self.sim.addr(source), bytes: bytes.to_vec(), stream };

        let only: NodeIndex = self.rng.below(2 * self.honest);
        for to in (0..self.honest).filter(|to| only >= self.honest || *to == only) {
            self.sim.inject(to, message.clone());
        }
    }
}
