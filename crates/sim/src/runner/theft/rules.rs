//! What honest nodes may report. Each event, query, call, value and tag has a token that no other message has.

use std::collections::{BTreeMap, BTreeSet};

use serfdom_proto::serf::state::Entry;
use serfdom_proto::serf::trust::Role;
use serfdom_proto::serf::{Event, Member, MemberEventKind};
use serfdom_proto::swim::Name;

use super::{STOLEN_NAMES, role_of};
use crate::check::{Verdict, ensure};
use crate::{NodeIndex, Sim};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Act {
    Event,
    Query,
    Call,
    Value,
    Tag,
}

/// A message that some version of the role of its sender allows.
struct Permit {
    act: Act,
    /// The name of an event or a query, the recipient of a call, or the key of a value or a tag.
    subject: Name,
    sender: Name,
    /// The stolen invitation that has signed it.
    stolen: Option<u64>,
    /// The nodes that had stored its revocation before the message existed.
    after_revocation: Vec<NodeIndex>,
    /// The nodes that had stored a role without the right, as long as no wider one follows.
    after_narrowing: Vec<NodeIndex>,
}

#[derive(Default)]
pub(super) struct Rules {
    serial: u32,
    permits: BTreeMap<Vec<u8>, Permit>,
    /// The tokens that have taken effect, each with the node and its start count.
    delivered: BTreeSet<(NodeIndex, u32, Vec<u8>)>,
    /// The stamp of the latest role of the thief, if it is a narrow one.
    narrow_stamp: Option<u64>,
}

impl Rules {
    /// A token on which no honest node may act.
    pub(super) fn new_token(&mut self) -> String {
        self.serial += 1;
        format!("m{}", self.serial)
    }

    /// The token for a message of an honest node.
    pub(super) fn permit(&mut self, act: Act, subject: &str, sender: &Name) -> String {
        self.insert(Permit {
            act,
            subject: subject.into(),
            sender: sender.clone(),
            stolen: None,
            after_revocation: Vec::new(),
            after_narrowing: Vec::new(),
        })
    }

    /// The token for a message that a stolen invitation signs under its own name.
    pub(super) fn permit_stolen(
        &mut self,
        sim: &Sim,
        act: Act,
        subject: &str,
        sender: &str,
        id: u64,
    ) -> String {
        let start = subject.split('/').next().unwrap_or_default();
        if act != Act::Call && !["web", "web-extra"].contains(&start) {
            return self.new_token();
        }

        let invitation = format!("invitation/{id:016x}");
        let after_revocation = holders(sim, |record| record.key == *invitation && record.value.is_none());
        let after_narrowing = holders(sim, |record| {
            start == "web-extra" && record.key == *"role/web" && Some(record.stamp) == self.narrow_stamp
        });
        let (subject, sender) = (subject.into(), sender.into());
        self.insert(Permit { act, subject, sender, stolen: Some(id), after_revocation, after_narrowing })
    }

    fn insert(&mut self, permit: Permit) -> String {
        let token = self.new_token();
        self.permits.insert(token.clone().into_bytes(), permit);
        token
    }

    /// Records a new version of the role of the thief. A wide one has no stamp here.
    pub(super) fn change_role(&mut self, narrow_stamp: Option<u64>) {
        self.narrow_stamp = narrow_stamp;
        if narrow_stamp.is_none() {
            self.permits.values_mut().for_each(|permit| permit.after_narrowing.clear());
        }
    }

    /// Checks an event of an honest node.
    pub(super) fn check_event(&mut self, sim: &Sim, at: NodeIndex, event: &Event, is_calm: bool) -> Verdict {
        let Some(node) = sim.node(at) else { return Ok(()) };
        let process = sim.start_count(at);

        match event {
            Event::User(event) => {
                self.check_act(at, Act::Event, &event.name, node.sender_of(event).as_ref(), &event.payload)?;
                self.check_once(at, process, &event.payload)
            }
            Event::Query(query) => {
                self.check_act(at, Act::Query, &query.name, Some(&query.source), &query.payload)?;
                self.check_once(at, process, &query.payload)
            }
            Event::Request(request) => {
                let from = &request.from;
                self.check_act(at, Act::Call, node.name(), Some(from), &request.body)?;

                let role = request.role.as_ref().map(Role::name);
                let is_true = role == Some(honest_index(sim, from).map_or("web", role_of));
                // A call of a node to itself is delivered before the node has its role.
                ensure!(is_true || from == node.name(), [at], "{at} gives '{from}' the role {role:?}");
                // A restart must not repeat a call.
                self.check_once(at, 0, &request.body)
            }
            Event::ValueChanged(key) => match node.value_versions(&key.to_string()).next() {
                Some(entry) => self.check_value(at, entry),
                None => Ok(()),
            },
            Event::Member(event) => {
                let is_departure = matches!(event.kind, MemberEventKind::Failed | MemberEventKind::Leave);
                event
                    .members
                    .iter()
                    .try_for_each(|member| self.check_member(sim, at, member, is_departure && is_calm))
            }
            _ => Ok(()),
        }
    }

    fn find(
        &self,
        at: NodeIndex,
        act: Act,
        subject: &Name,
        sender: Option<&Name>,
        token: &[u8],
    ) -> Verdict<&Permit> {
        let permit = self.permits.get(token).filter(|permit| {
            (permit.act, &permit.subject) == (act, subject)
                && sender.is_none_or(|sender| *sender == permit.sender)
        });
        let token = String::from_utf8_lossy(token);
        ensure!(permit.is_some(), [at], "{at} acts on {act:?} '{subject}' ({token}), which no role allows");
        Ok(permit.expect("the rule holds"))
    }

    fn check_act(
        &self,
        at: NodeIndex,
        act: Act,
        subject: &Name,
        sender: Option<&Name>,
        token: &[u8],
    ) -> Verdict {
        let permit = self.find(at, act, subject, sender, token)?;
        ensure!(
            !permit.after_revocation.contains(&at),
            [at],
            "{at} acts on {act:?} '{subject}' after a revocation"
        );
        ensure!(
            !permit.after_narrowing.contains(&at),
            [at],
            "{at} acts on {act:?} '{subject}' with a former role"
        );
        Ok(())
    }

    fn check_once(&mut self, at: NodeIndex, process: u32, token: &[u8]) -> Verdict {
        let is_new = self.delivered.insert((at, process, token.to_vec()));
        let token = String::from_utf8_lossy(token);
        ensure!(is_new, [at], "{at} acts twice on {token}");
        Ok(())
    }

    /// An admin that has not received a record yet may sign a value of the thief anew.
    fn check_value(&self, at: NodeIndex, entry: &Entry) -> Verdict {
        let Some(token) = &entry.value else { return Ok(()) };

        let permit = self.find(at, Act::Value, &entry.key, Some(&entry.writer), token)?;
        if entry.proof.as_ref().is_none_or(|proof| Some(proof.signer()) == permit.stolen) {
            self.check_act(at, Act::Value, &entry.key, None, token)?;
        }
        Ok(())
    }

    fn check_member(&self, sim: &Sim, at: NodeIndex, member: &Member, is_false_departure: bool) -> Verdict {
        let name = &member.name;
        if let Some(index) = honest_index(sim, name) {
            ensure!(member.addr == sim.addr(index), [at], "{at} reports '{name}' at a false address");
            ensure!(!is_false_departure, [at, index], "{at} reports the running member '{name}' as gone");
        } else {
            ensure!(
                STOLEN_NAMES.iter().any(|stolen| *name == **stolen),
                [at],
                "{at} reports the stranger '{name}'"
            );
        }

        for (key, token) in member.tags() {
            self.check_act(at, Act::Tag, &key.into(), Some(name), token.as_bytes())?;
        }
        Ok(())
    }

    /// No admin sends a key query, so each keyring keeps its one key.
    pub(super) fn check_keys(&self, sim: &Sim, honest: usize) -> Verdict {
        for at in 0..honest {
            let keys = sim.node(at).map_or(1, |node| node.gossip().keyring().keys().len());
            ensure!(keys == 1, [at], "{at} has installed a key of the thief");
        }
        Ok(())
    }

    /// Checks nodes that agree: each confirmed revocation is in effect, and no other.
    pub(super) fn check_revocations(&self, sim: &Sim, honest: usize, revoked: &[u64]) -> Verdict {
        for (at, node) in sim.nodes().take(honest).enumerate() {
            let known = node.trust_status().map(|status| status.revoked).unwrap_or_default();
            ensure!(revoked.iter().all(|id| known.contains(id)), [at], "{at} lacks a revocation");

            let stolen = node.verify_member(STOLEN_NAMES[0].as_bytes()).and_then(Result::ok);
            let is_verified = stolen.is_some_and(|member| known.contains(&member.invitation));
            ensure!(!is_verified, [at], "{at} verifies a revoked member");

            for entry in node.values("").into_iter().flatten() {
                let key = &entry.key;
                let is_signed = entry.proof.as_ref().is_some_and(|proof| !known.contains(&proof.signer()));
                ensure!(is_signed, [at], "{at} shows '{key}' without the proof of a valid invitation");
                self.check_value(at, entry)?;
            }
        }
        Ok(())
    }
}

/// The last node is the stolen one.
fn honest_index(sim: &Sim, name: &Name) -> Option<NodeIndex> {
    (0..sim.node_count() - 1).find(|at| sim.name(*at) == *name)
}

/// The nodes whose disk has such a record.
fn holders(sim: &Sim, is_wanted: impl Fn(&Entry) -> bool) -> Vec<NodeIndex> {
    (0..sim.node_count()).filter(|at| sim.state_disk(*at).content().records.iter().any(&is_wanted)).collect()
}
