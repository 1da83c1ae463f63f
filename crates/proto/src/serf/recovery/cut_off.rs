//! Detects that this node is cut off: it loses one of several peers, and no peer answers it meanwhile.
//!
//! Such a node lists its peers as failed, as in HashiCorp's Serf. But its own connection is the more likely cause, so
//! it also keeps them as *silent* members. Service discovery can then go on with the last complete list.

use crate::prelude::*;
use crate::serf::{Member, Serf, Status};
use crate::swim::{self, Instant, LoggedName, Name, Severity};

/// Probe intervals after the first answer in which the silent members can return. The others have really failed.
const RETURN_INTERVALS: u32 = 3;

/// The members that have failed while no peer answered.
#[derive(Debug, Default)]
pub(crate) struct SilentMembers {
    members: BTreeMap<Name, Member>,
    /// When the last of them failed.
    last_loss: Instant,
    /// When they are given up. None until a peer answers again.
    release_at: Option<Instant>,
}

impl SilentMembers {
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn to_vec(&self) -> Vec<Member> {
        self.members.values().cloned().collect()
    }

    pub(crate) fn release_at(&self) -> Option<Instant> {
        self.release_at
    }
}

impl Serf {
    /// Handles a member that has just failed, while no peer answered.
    pub(crate) fn lost_in_silence(&mut self, member: &swim::Member) {
        let has_failed =
            self.table.get(member.name.as_bytes()).is_some_and(|it| it.status() == Status::Failed);
        // The silence of a single peer is as likely its failure.
        let had_several_peers = self.has_alive_peers() || self.silent.len() > 0;
        if !has_failed || !had_several_peers {
            return;
        }

        if self.silent.members.is_empty() {
            let name = LoggedName(member.name.as_bytes());
            let text = format_args!(
                "this node is cut off: '{name}' has failed, and no other member answers either; service discovery \
                 keeps the last member list"
            );
            self.log(Severity::Warn, text);
        }
        self.silent.members.insert(member.name.clone(), Member::new(&member.identity, Status::Alive));
        self.silent.last_loss = self.now;
        self.silent.release_at = None;
    }

    /// Forgets a silent member that has returned, or that an operator has removed.
    pub(crate) fn end_silence_of(&mut self, name: &[u8]) {
        if self.silent.members.remove(name).is_none() {
            return;
        }

        self.table.version += 1;
        if self.silent.members.is_empty() {
            self.release_silent();
        }
    }

    /// Schedules the release if a peer has answered since the last loss.
    pub(crate) fn note_last_answer(&mut self, last_answer: Instant) {
        if !self.silent.members.is_empty() && last_answer > self.silent.last_loss {
            let wait = self.config.gossip.probe_interval.saturating_mul(RETURN_INTERVALS);
            self.silent.release_at.get_or_insert(last_answer + wait);
        }
    }

    pub(crate) fn release_silent(&mut self) {
        self.silent = SilentMembers::default();
        self.table.version += 1;
        self.log(Severity::Info, format_args!("this node is no longer cut off"));
    }
}
