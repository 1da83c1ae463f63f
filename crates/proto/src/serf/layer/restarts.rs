//! Writes the resumption of this node, and continues from that of its predecessor.

use alloc::borrow::Cow;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Layer;
use crate::serf::delivery::cutoff::Times;
use crate::serf::event::{self, Event, MemberChange, MemberEventKind};
use crate::serf::mark;
use crate::serf::member::Status;
use crate::serf::members::table::Record;
use crate::serf::message::{Exchange, decode};
use crate::serf::patience::Patience;
use crate::serf::resumption::{FORMAT, Progress, Resumption, SavedEvent, SavedMember, identity_of};
use crate::serf::roster::Authority;
use crate::swim::{self, Cx, Gossip, Identity, Instant, Name, State};
use crate::wire::codecs::Codecs;
use crate::wire::serf::{PushPull, UserEvent};
use crate::wire::{Dialect, List, MessageKind, Writer};

impl Layer {
    pub(crate) fn resumption(&self, gossip: &Gossip) -> Vec<u8> {
        let (table, me) = (self.members.table(), self.cx.name());
        let listed =
            table.iter().filter(|record| record.name() != me).map(|record| self.save(gossip, record));
        let missing = self.recovery.missing_members().map(|peer| SavedMember::at(peer.name(), &peer.addr));
        let members: Vec<_> = listed.chain(missing).collect();
        let local = table.get(me.as_bytes()).map(|record| self.save(gossip, record));

        let mut full_state = Vec::new();
        self.write_state(&mut full_state);
        let identities = self.kept_identities();
        let events = self.save_events(&identities);
        let first_state = self.recovery.first_state();
        let lost_sites: Vec<&[u8]> = self.sites.names().map(Name::as_bytes).collect();

        let in_doubt = self.verified_events.in_doubt();
        let replays = self.cx.verifier.as_ref().map(|verifier| verifier.resumption()).unwrap_or_default();
        let resumption = Resumption {
            format: FORMAT,
            label: &self.cx.config().gossip.label,
            local: local.unwrap_or_default(),
            members: List::of(&members),
            full_state: &full_state,
            lost_sites: List::of(&lost_sites),
            in_doubt: List::of(&in_doubt),
            replays: &replays,
            progress: Progress {
                has_joined: self.joins.has_joined(),
                is_merged: first_state.is_merged(),
                is_settled: first_state.has_begun_settling() && !first_state.is_settling(self.cx.now()),
                is_alone: self.recovery.is_alone(),
                has_waited: self.patience.is_over(),
                has_cutoff: self.cutoff.is_decided(),
                first_event: self.cutoff.start().event.max(self.cutoff.replay_start()),
            },
            events: List::of(&events),
            replica: &self.replica.resumption(),
        };
        let mut bytes = Vec::new();
        resumption.write(&mut Writer::new(&mut bytes, Dialect::Gossip));
        bytes
    }

    fn save<'a>(&self, gossip: &Gossip, record: &'a Record) -> SavedMember<'a> {
        let name = record.name().as_bytes();
        SavedMember {
            incarnation: gossip.incarnation_of(name),
            ltime: record.status_ltime(),
            since: record.condition().since.as_nanos(),
            cause: record.cause().as_str().as_bytes(),
            reporter: record.cause().reporter().map_or(&[], |reporter| reporter.as_bytes()),
            is_unreachable: record.is_unreachable(),
            is_silent: self.recovery.silent().get(name).is_some(),
            pause_end: gossip.pause_of(name).map_or(0, Instant::as_nanos),
            has_open_port: gossip.has_open_port(name),
            ..SavedMember::of(record.identity(), record.status())
        }
    }

    /// The members of the events that the outbox has kept back, in their order.
    fn kept_identities(&self) -> Vec<Identity> {
        let members = self.cx.outbox.kept().iter().flat_map(|event| match event {
            Event::Member(event) => &event.members[..],
            _ => &[],
        });
        members.map(identity_of).collect()
    }

    fn save_events<'a>(&'a self, identities: &'a [Identity]) -> Vec<SavedEvent<'a>> {
        let mut identities = identities.iter();
        let mut saved = Vec::new();
        for event in self.cx.outbox.kept() {
            match event {
                Event::Member(event) => {
                    saved.extend(event.members.iter().zip(&mut identities).map(|(member, identity)| {
                        SavedEvent {
                            member: Some(SavedMember::of(identity, member.status)),
                            kind: event.kind.as_str().as_bytes(),
                            user: None,
                        }
                    }));
                }
                Event::User(event::UserEvent { ltime, name, payload, coalesce }) => {
                    let payload = Some(Cow::Borrowed(&payload[..]));
                    let user =
                        UserEvent { ltime: *ltime, name: name.as_bytes(), payload, coalesce: *coalesce };
                    saved.push(SavedEvent { user: Some(user), ..SavedEvent::default() });
                }
                _ => {}
            }
        }
        saved
    }

    /// Continues where the predecessor of this node has ended. It repeats no event of the predecessor.
    pub(crate) fn resume(&mut self, gossip: &mut Gossip, resumption: &Resumption<'_>) {
        if let Some(verifier) = &mut self.cx.verifier {
            verifier.resume(resumption.replays);
        }
        self.resume_members(gossip, resumption);
        self.resume_sites(gossip, resumption);
        self.resume_clocks(resumption);
        self.roster.merge(&self.cx, self.members.table(), Authority::default(), resumption.full_state);
        if resumption.progress.has_waited {
            self.patience = Patience::over(self.cx.now());
        }
        if resumption.progress.has_joined {
            self.joins.mark_joined();
        }
        self.recovery.resume(&self.cx, self.members.table(), resumption.progress);
        self.replica.resume(&mut self.cx, self.members.table(), resumption.replica);
        self.resume_events(resumption);
    }

    fn resume_members(&mut self, gossip: &mut Gossip, resumption: &Resumption<'_>) {
        let (now, config) = (self.cx.now(), &self.cx.config().gossip);
        let (mut listed, missing): (Vec<_>, Vec<_>) = (resumption.members.iter())
            .filter(|saved| config.allows(&saved.addr().host) && !self.cx.is_me(saved.name))
            .take(config.limits.max_members.saturating_sub(1))
            .partition(|saved| saved.status() != Status::None);
        // Restore the silent members first, because a member only becomes silent while other peers are alive.
        listed.sort_by_key(|saved| !saved.is_silent);
        let members: Vec<_> = listed.iter().map(|saved| gossip_member(config, saved)).collect();

        self.members.add_silently(now, &members);
        gossip.resume(&mut Cx::new(now, self, None), resumption.local.incarnation, &members);
        for (saved, member) in listed.iter().zip(&members) {
            if saved.is_unreachable && saved.cause == b"site" {
                self.sites.set_covered(&member.name, true);
            } else if saved.is_unreachable {
                gossip.resume_verdict(&mut Cx::new(now, self, None), member);
            }
            if saved.has_open_port {
                gossip.resume_open_port(saved.name);
            }
            gossip.resume_pause(saved.name, Instant::from_nanos(saved.pause_end));
            self.resume_member(saved, &member.identity);
        }

        self.members.resume(now, &SavedMember { status: Status::Alive as u8, ..resumption.local });
        for saved in missing {
            self.recovery.resume_missing(now, &saved.name.into(), &saved.addr());
        }
    }

    fn resume_member(&mut self, saved: &SavedMember<'_>, identity: &Arc<Identity>) {
        self.members.resume(self.cx.now(), saved);
        let (cx, table) = (&mut self.cx, self.members.table());
        let change = last_change(identity, saved.status());

        self.persistence.record_member(cx, table, &change);
        self.recovery.member_alive(cx, identity);
        self.recovery.member_changed(cx, &change);
        self.record_in_roster(&last_change(identity, Status::Alive));
        if change.kind != MemberEventKind::Join {
            self.record_in_roster(&change);
        }
        if saved.is_silent {
            self.member_failed_in_silence(&identity.name);
        }
    }

    fn resume_sites(&mut self, gossip: &mut Gossip, resumption: &Resumption<'_>) {
        for site in resumption.lost_sites.iter().map(Name::from) {
            self.sites.insert(&site, None);
            gossip.resume_lost_site(&site);

            // After the restart, this node may have no site or belong to the lost site. Either ends the loss.
            let own = self.cx.config().site.as_ref();
            if own.is_none_or(|own| own.as_bytes() == site.as_bytes()) {
                self.return_site(&site);
            }
        }
    }

    fn resume_clocks(&mut self, resumption: &Resumption<'_>) {
        let Ok(state) = decode::<PushPull<'_>>(MessageKind::PushPull, resumption.full_state) else { return };
        let exchange = Exchange { is_join: false, is_initiated: true };
        self.members.merge_clock(&state, exchange);
        self.events.merge_clock(&state, exchange);
        self.queries.merge_clock(&state, exchange);
        self.events.remember(&mut self.cx, &state, resumption.full_state);

        if resumption.progress.has_cutoff {
            // Reject earlier queries, and events older than the buffer: the predecessor may have run them.
            let Times { event, query } = self.clocks();
            let buffered = event.saturating_sub(self.cx.config().event_buffer as u64);
            self.cutoff.resume(Times { event: resumption.progress.first_event.max(buffered), query });
        }
    }

    fn resume_events(&mut self, resumption: &Resumption<'_>) {
        let enforces_roles = self.cx.enforces_roles();
        if enforces_roles {
            self.resume_verified_events(resumption);
        }

        let (cx, table) = (&mut self.cx, self.members.table());
        let before = Arc::new(resumption.local.identity());
        let reported = table.iter().map(|record| {
            let identity = if *record.name() == before.name { &before } else { record.identity() };
            last_change(identity, record.status())
        });
        if enforces_roles {
            cx.outbox.assume_reported(self.verified_events.reported());
        } else {
            cx.outbox.assume_reported(reported);
        }

        for saved in resumption.events.iter() {
            if let Some(event) = saved.member_event() {
                cx.outbox.push(Event::Member(event));
            } else if let Some(UserEvent { ltime, name, payload, coalesce }) = saved.user {
                let payload = payload.unwrap_or_default().into();
                cx.outbox.push(Event::User(event::UserEvent { ltime, name: name.into(), payload, coalesce }));
            }
        }

        if let Some(local) = table.get(before.name.as_bytes())
            && !enforces_roles
            && !mark::is_only_difference(&before, local.identity())
        {
            let update = MemberChange {
                kind: MemberEventKind::Update,
                ..last_change(local.identity(), Status::Alive)
            };
            cx.outbox.member_event(cx.now(), &update);
        }
    }
}

fn gossip_member(config: &swim::Config, saved: &SavedMember<'_>) -> swim::Member {
    let state = match saved.status() {
        Status::Alive | Status::Leaving => State::Alive,
        Status::Left => State::Left,
        Status::Failed | Status::None => State::Dead,
    };
    let identity = config.share(saved.identity());
    swim::Member { identity, incarnation: saved.incarnation, state, codecs: Codecs::NONE, since: None }
}

/// The change that has led to this status.
fn last_change(identity: &Arc<Identity>, status: Status) -> MemberChange {
    let kind = match status {
        Status::Left => MemberEventKind::Leave,
        Status::Failed => MemberEventKind::Failed,
        _ => MemberEventKind::Join,
    };
    MemberChange { kind, identity: identity.clone(), status, is_forced: false }
}
