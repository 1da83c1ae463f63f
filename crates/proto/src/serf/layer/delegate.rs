//! What the gossip layer reports to this layer, and requests of it.

use alloc::vec::Vec;

use super::Layer;
use crate::serf::condition::Cause;
use crate::serf::mark;
use crate::serf::members::admission;
use crate::serf::message::Exchange;
use crate::swim::{
    Backlog, Claim, Delegate, Identity, Instant, Notification, Recipient, Refusal, State, retransmit_limit,
};
use crate::wire::serf::MessageKind;

impl Delegate for Layer {
    fn notify(&mut self, now: Instant, notification: Notification<'_>) {
        self.cx.set_now(now);
        match notification {
            Notification::Joined(member) => self.member_joined(member),
            Notification::Dead { member, finding } => self.member_gone(member, Cause::of(finding)),
            Notification::Left(member) if member.state == State::Left => {
                self.member_gone(member, Cause::Left)
            }
            Notification::Left(_) | Notification::ExchangedInSurge { .. } => {}
            Notification::Unreachable { member, finding } => self.member_unreachable(&member.name, finding),
            Notification::Reachable(member) => self.member_answered(&member.name),
            Notification::SiteLost { site, exception } => self.site_lost(site, exception),
            Notification::SiteAnswered(site) => self.site_answered(site),
            Notification::Updated(member) => self.member_updated(member),
            Notification::Conflict { existing, other, .. } => self.name_claimed_twice(existing, other),
            Notification::Disputed { name, other } => self.conflict.disputes.record_claim(now, name, other),
            Notification::Message { bytes: [], .. } => {}
            Notification::Message { bytes, from, certificate } => {
                self.cx.stats.messages_received += 1;
                self.cx.stats.bytes_received += bytes.len() as u64;
                self.receive(from, certificate, bytes);
            }
            Notification::RemoteState { bytes: [], .. } => self.merge_empty_state(),
            Notification::RemoteState { bytes, join, initiated } => {
                self.merge_state(bytes, Exchange { is_join: join, is_initiated: initiated });
            }
            Notification::PingCompleted { member, rtt, payload } => {
                if let Some(coordinates) = &mut self.coordinates
                    && let Some(record) = self.members.table().get(member.name.as_bytes())
                {
                    coordinates.receive_ack(&mut self.cx, record, rtt, payload);
                }
            }
            Notification::LostInSilence(member) => self.member_failed_in_silence(&member.name),
            Notification::LostUnconfirmed(member) => self.recovery.member_failed_unconfirmed(&member.name),
            Notification::AnsweredOnlyByStream(member) => {
                self.replica.probed_by_stream(&mut self.cx, self.members.table(), &member.name);
            }
            Notification::UnknownPeer(peer) => {
                self.recovery.pinged_by_unknown_peer(&self.cx, self.members.table(), peer);
            }
        }
    }

    fn broadcasts(&mut self, to: Recipient, overhead: usize, limit: usize, put: &mut dyn FnMut(&[u8])) {
        let transmissions =
            retransmit_limit(self.cx.config().gossip.retransmit_mult, self.members.table().len());
        let stats = &mut self.cx.stats;
        self.cx.queues.take(to, overhead, limit, transmissions, &mut |message| {
            stats.messages_sent += 1;
            stats.bytes_sent += message.len() as u64;
            put(message);
        });
    }

    fn has_broadcasts(&self) -> bool {
        !self.cx.queues.is_empty()
    }

    fn backlog(&self, overhead: usize) -> Backlog {
        self.cx.queues.backlog(overhead)
    }

    fn local_state(&mut self, _join: bool, out: &mut Vec<u8>) {
        self.write_state(out);
    }

    fn accept_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
        let result = admission::check_alive(self.cx.config(), claim);
        self.cx.stats.refused_claims += u64::from(result.is_err());
        result
    }

    fn accept_merge(&mut self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        let result = admission::check_merge(self.cx.config(), claims);
        self.cx.stats.refused_claims += u64::from(result.is_err());
        result
    }

    fn filters_merges(&self) -> bool {
        let policies = &self.cx.config().policies;
        policies.identity.is_some() || policies.merge.is_some()
    }

    /// A peer that the identity policy rejects gets the reason, so that it does not count the join as
    /// successful.
    fn explains_refusals(&self) -> bool {
        self.cx.config().policies.identity.is_some()
    }

    /// A container or a virtual machine often restarts under its name at another address.
    fn releases_dead_names(&self) -> bool {
        true
    }

    fn detects_unreachable(&self, member: &Identity) -> bool {
        mark::has_reachability(&member.meta)
    }

    fn reads_state(&self, member: &Identity) -> bool {
        mark::has_state(&member.meta)
    }

    fn reads_parts(&self, member: &Identity) -> bool {
        mark::has_parts(&member.meta)
    }

    fn is_forwarded_unchanged(&self, message: &[u8]) -> bool {
        matches!(MessageKind::split(message), Ok((MessageKind::UserEvent | MessageKind::Query, _)))
    }

    fn reads_list_digests(&self, member: &Identity) -> bool {
        mark::has_lineage(&member.meta)
    }

    fn probe_attachment(&mut self, target: &Identity) -> Option<Vec<u8>> {
        self.replica.digests_for_probe(&mut self.cx, self.members.table(), target)
    }

    fn ack_payload(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(coordinates) = &self.coordinates else { return false };
        coordinates.write_ack(&mut self.cx, out);
        true
    }
}
