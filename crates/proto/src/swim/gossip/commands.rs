//! The commands of the owner, and the messages of the layer above.

use alloc::vec::Vec;
use core::time::Duration;

use super::Gossip;
use crate::swim::broadcast::Readers;
use crate::swim::command::{Command, CommandId, Failure, KeyChange, KeyringError, Outcome};
use crate::swim::config::META_MAX;
use crate::swim::cx::Cx;
use crate::swim::delegate::Claim;
use crate::swim::exchange::request::Purpose;
use crate::swim::finding::Evidence;
use crate::swim::identity::{Identity, Name, Peer};
use crate::swim::members::update::Update;
use crate::swim::message::Piggyback;
use crate::swim::origin::Origin;
use crate::swim::time::Instant;
use crate::wire::swim::{Accusation, Kind};

impl Gossip {
    pub(crate) fn command(&mut self, cx: &mut Cx<'_>, command: Command) {
        match command {
            Command::Join { id, peers } => {
                self.joins.insert(id, peers);
                self.advance_join(id);
            }
            // Without a second member, the answer may have come from this node itself under another address.
            Command::EndAnsweredJoins if self.view.members().present() < 2 => {}
            Command::EndAnsweredJoins => self.joins.end_answered(&mut self.env),
            Command::EndJoin(id) => self.joins.end(&mut self.env, id),
            Command::Leave { id, timeout } => self.leave(cx, id, timeout),
            Command::UpdateMeta { id, meta, timeout } => {
                if let Err(failure) = self.update_meta(cx, id, meta, timeout) {
                    self.env.finish_command(id, Outcome::Failed(failure));
                }
            }
            Command::SendReliable { id, ref to, .. } if self.lacks_name(to) => {
                self.env.finish_command(id, Outcome::Failed(Failure::NameRequired));
            }
            Command::Ping { id, peer } => self.ping_on_request(cx, id, peer, true),
            Command::Send { to, bytes } => self.send_user(&to, &bytes),
            Command::SendReliable { id, to, bytes } => {
                self.streams.dial_for_message(&mut self.env, id, to, &bytes)
            }
            Command::Wake | Command::Seeds(..) => {}
            Command::Keyring { id, change } => {
                let outcome = match self.change_keyring(change) {
                    Ok(()) => Outcome::Ok,
                    Err(error) => Outcome::Failed(error.into()),
                };
                self.env.finish_command(id, outcome);
            }
        }
    }

    fn leave(&mut self, cx: &mut Cx<'_>, id: CommandId, timeout: Duration) {
        if self.view.has_left() || self.is_name_taken() {
            return self.env.finish_command(id, Outcome::Ok);
        }
        match self.view.leave(&mut self.env, cx) {
            Some(update) => self.spread_for_command(cx, update, id, timeout),
            None => self.env.finish_command(id, Outcome::Ok),
        }
    }

    fn update_meta(
        &mut self,
        cx: &mut Cx<'_>,
        id: CommandId,
        meta: Vec<u8>,
        timeout: Duration,
    ) -> Result<(), Failure> {
        if meta.len() > META_MAX {
            return Err(Failure::MetaTooLong(meta.len()));
        }
        if self.view.has_left() {
            return Err(Failure::Left);
        }

        let old = self.env.replace_meta(meta);
        match self.view.announce(&mut self.env, cx) {
            Ok(update) => {
                self.spread_for_command(cx, update, id, timeout);
                Ok(())
            }
            Err(reason) => {
                self.env.replace_meta(old);
                Err(Failure::Refused(reason))
            }
        }
    }

    /// Spreads the update of a command. The command waits for the broadcast, unless there are no peers.
    fn spread_for_command(&mut self, cx: &mut Cx<'_>, update: Update, id: CommandId, timeout: Duration) {
        if !self.view.has_peers() {
            self.spread(cx, update);
            return self.env.finish_command(id, Outcome::Ok);
        }

        let broadcast = self.with_own_pause(update.broadcast);
        self.disseminator.enqueue(&mut self.env, &self.link, broadcast, Some(id));
        self.handle_change(cx, update.change);
        self.pending.await_broadcast(&mut self.env, id, timeout);
    }

    /// Runs a ping command. Without `piggyback` the ping carries no gossip, so that none is wasted on a peer
    /// that is down or sent to another cluster.
    pub(crate) fn ping_on_request(&mut self, cx: &mut Cx<'_>, id: CommandId, peer: Peer, piggyback: bool) {
        self.env.set_time(cx.now());
        if self.lacks_name(&peer) {
            return self.env.finish_command(id, Outcome::Failed(Failure::NameRequired));
        }

        let piggyback = if piggyback { Piggyback::Broadcasts } else { Piggyback::Nothing };
        let ping = self.pending.begin_ping(&mut self.env, id, peer, piggyback);
        self.send(cx, ping);
    }

    fn lacks_name(&self, peer: &Peer) -> bool {
        self.env.config().require_node_names && peer.name().is_empty()
    }

    /// Sends a message of the layer above in a datagram of its own.
    pub(crate) fn send_user(&mut self, to: &Peer, message: &[u8]) {
        // Use the encoding that every member reads: a message that cannot be read would be lost without
        // notice.
        let encoding = self.common_encoding(to);
        let message = [&[Kind::User as u8], message].concat();
        self.link.send(&mut self.env, to, &message, encoding);
    }

    /// Sends a message of the layer above on a stream, without compression. Ends like [`Command::SendReliable`].
    pub(crate) fn send_bulk(&mut self, now: Instant, id: CommandId, to: Peer, message: &[u8]) {
        self.env.set_time(now);
        self.streams.dial_with_message(&mut self.env, Purpose::Bulk(id), to, message);
    }

    /// Gossips a message of the layer above among `readers`, such as the members that
    /// [read state](Delegate::reads_state). Call [`Gossip::wake`] afterwards.
    pub(crate) fn gossip_state(
        &mut self,
        readers: Readers,
        subject: Option<Name>,
        message: &[u8],
        origin: Origin,
    ) {
        let message = [&[Kind::User as u8], message].concat();
        self.disseminator.enqueue_for(&mut self.env, &self.link, readers, subject, &message, origin);
    }

    /// Declares that another member has left, as if it had announced that itself.
    pub(crate) fn declare_left(&mut self, cx: &mut Cx<'_>, name: &[u8]) {
        self.env.set_time(cx.now());
        let Some(slot) = self.view.members().find(name) else { return };

        let incarnation = self.view.members()[slot].incarnation;
        self.apply_dead(cx, &Accusation { incarnation, node: name, from: name }, Evidence::Unknown);
    }

    /// Declares that another member is alive, as if it had refuted all claims itself. A node that has its name at another
    /// address counts as left.
    pub(crate) fn declare_alive(&mut self, cx: &mut Cx<'_>, member: &Identity) {
        self.env.set_time(cx.now());
        let name = member.name.as_bytes();
        if self.view.members().get(name).is_some_and(|listed| listed.addr != member.addr) {
            self.declare_left(cx, name);
        }

        let listed = self.view.members().get(name).map(|listed| listed.incarnation);
        let known = listed.or_else(|| self.view.departed_incarnation(cx.now(), name)).unwrap_or_default();
        self.apply_alive(cx, &Claim::alive(member, known.saturating_add(1)));
    }

    pub(crate) fn change_keyring(&mut self, change: KeyChange) -> Result<(), KeyringError> {
        let is_install = matches!(change, KeyChange::Install(_));
        self.link.change_keyring(change)?;
        // With the new key, the other side of a partition could read a repeat and run this side's key query.
        self.disseminator.drop_repeats(&mut self.env);

        // The first key adds overhead to datagrams.
        if is_install {
            self.disseminator.drop_oversized(&mut self.env, &self.link);
        }
        Ok(())
    }
}
