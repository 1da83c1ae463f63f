//! User events of this node and of other nodes. Each event is stored, reported and forwarded once.

mod buffer;
mod signed;

use alloc::borrow::Cow;
use alloc::sync::Arc;
use alloc::vec::Vec;

use self::buffer::{EventBuffer, StoredEvent, WireEvents};
pub(crate) use self::signed::verify;
use crate::serf::command::Failure;
use crate::serf::config::Config;
use crate::serf::context::Context;
use crate::serf::delivery::cutoff::Cutoff;
use crate::serf::delivery::duplicates::{Admission, Delivery, DuplicateFilter, Subject};
use crate::serf::delivery::name_counts::NameCounts;
use crate::serf::event;
use crate::serf::message::{Exchange, encode};
use crate::serf::output::broadcast::QueueKind;
use crate::serf::snapshot::Snapshot;
use crate::serf::trust::Proof;
use crate::serf::user_event::{EventTooLong, USER_EVENT_MAX};
use crate::swim::{Name, Origin, Severity, Topic};
use crate::wire::serf::{Event, PushPull, UserEvent, UserEvents};
use crate::wire::{Malformed, MessageKind};

/// Lamport times of a peer's event buffer that are sorted at once: eight times its default size. A longer
/// buffer is processed in parts, because a state with many empty entries would expand in memory.
const SORTED_MAX: usize = 4096;

/// The event clock, and the latest user events.
#[derive(Debug)]
pub(crate) struct Events {
    duplicates: DuplicateFilter,
    buffer: EventBuffer,
    names: NameCounts,
}

impl Events {
    pub(crate) fn new(config: &Config, hash_seed: u64) -> Self {
        Self {
            duplicates: DuplicateFilter::new(Subject::Event, config.event_buffer, hash_seed),
            buffer: EventBuffer::new(config.event_buffer),
            names: NameCounts::default(),
        }
    }

    pub(crate) fn restore(&mut self, snapshot: &Snapshot) {
        self.duplicates.clock_mut().restore(snapshot.event_clock);
    }

    /// The time of the event clock.
    pub(crate) fn time(&self) -> u64 {
        self.duplicates.time()
    }

    pub(crate) fn take_names(&mut self) -> Vec<(Name, u64)> {
        self.names.take()
    }

    /// Encodes an event of this node. Fails if it is too long.
    pub(crate) fn encode<'a>(
        &self,
        cx: &Context,
        new: &NewEvent<'a>,
    ) -> Result<(UserEvent<'a>, Vec<u8>), Failure> {
        let limit = cx.config().user_event_size_limit;
        if new.name.as_bytes().len() + new.payload.len() > limit {
            return Err(EventTooLong::Configured(limit).into());
        }

        let event = UserEvent {
            ltime: self.time(),
            name: new.name.as_bytes(),
            payload: if new.payload.is_empty() { None } else { Some(Cow::Borrowed(new.payload)) },
            coalesce: new.coalesce,
        };
        let message = encode(MessageKind::UserEvent, &event);
        if message.len() > limit {
            return Err(EventTooLong::EncodedConfigured(limit).into());
        }
        Ok((event, message))
    }

    /// Fires an event of this node: reports it locally and broadcasts it.
    pub(crate) fn fire(
        &mut self,
        cx: &mut Context,
        cutoff: &Cutoff,
        new: &NewEvent<'_>,
    ) -> Result<Admission, Failure> {
        let (event, mut message) = self.encode(cx, new)?;
        let proof = signed::sign(cx, event.name, &mut message)?;

        // The event is always new, because the clock is later than all times that it has witnessed.
        let admission = self.receive(cx, cutoff, &event, proof, Delivery::Gossiped);

        let len = message.len();
        let room = cx.queues.room();
        if len <= room {
            cx.broadcast(QueueKind::OwnEvent, &message, None, Origin::UNKNOWN);
        } else {
            // The event is not rejected: full states still distribute it, which configurations with a high
            // limit rely on.
            cx.stats.dropped_broadcasts += 1;
            let name = new.name;
            let text = format_args!(
                "user event '{name}' of {len} bytes exceeds the {room} bytes of a datagram: \
                 it is not gossiped, only full state exchanges distribute it"
            );
            cx.notice(Severity::Warn, Topic::Limit, text);
        }
        Ok(admission)
    }

    /// Stores and reports an event if it is new. `proof` must be verified.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        cutoff: &Cutoff,
        event: &UserEvent<'_>,
        proof: Option<Proof>,
        via: Delivery,
    ) -> Admission {
        let ltime = event.ltime;
        let payload = event.payload.as_deref().unwrap_or_default();
        let admission = self.duplicates.admit(cx, cutoff.start().event, ltime, (event.name, payload), via);
        if admission == Admission::Rejected {
            return admission;
        }

        cx.stats.events += 1;
        self.names.count(event.name);

        let name = Name::from(event.name);
        let payload: Arc<[u8]> = payload.into();
        let stored_payload = if event.payload.is_some() { Some(payload.clone()) } else { None };
        let signed = proof.map(|proof| (proof, event.coalesce));
        self.buffer.push(ltime, StoredEvent { name: name.clone(), payload: stored_payload, signed });

        // Coalescing keeps only the latest events by Lamport time. An event whose time other nodes may not
        // follow is reported at once, so that it does not displace their events.
        let coalesce = event.coalesce && admission.is_accepted() && via == Delivery::Gossiped;
        cx.outbox.user_event(cx.now(), event::UserEvent { ltime, name, payload, coalesce });
        admission
    }

    /// The events for a full state of this node.
    pub(crate) fn local_state(&self) -> WireEvents<'_> {
        self.buffer.to_wire()
    }

    pub(crate) fn merge_clock(&mut self, state: &PushPull<'_>, exchange: Exchange) {
        self.duplicates.clock_mut().witness_clock(state.event_ltime, exchange.is_initiated);
    }

    /// Stores the events in the full state of this node's predecessor, which has reported them.
    pub(crate) fn remember(&mut self, cx: &mut Context, state: &PushPull<'_>, encoded_state: &[u8]) {
        let mut proofs = signed::proofs_in(encoded_state);
        let mut slots: Vec<UserEvents<'_>> = state.events.iter().flatten().collect();
        slots.sort_by_key(|slot| slot.ltime);

        for UserEvents { ltime, events } in slots {
            for Event { name, payload } in events.iter() {
                let key = (name, payload.as_deref().unwrap_or_default());
                let _ = self.duplicates.admit(cx, 0, ltime, key, Delivery::Direct);
                let signed = proofs.remove(&(ltime, name, payload.clone().unwrap_or_default()));
                self.buffer
                    .push(ltime, StoredEvent { name: name.into(), payload: payload.map(Arc::from), signed });
            }
        }
    }

    /// Reports the new events in the full state of a peer, without their proofs. `on_event` receives the decision about each.
    pub(crate) fn merge_events(
        &mut self,
        cx: &mut Context,
        cutoff: &Cutoff,
        state: &PushPull<'_>,
        mut on_event: impl FnMut(Admission),
    ) {
        let mut slots = state.events.iter().flatten().peekable();
        while slots.peek().is_some() {
            // The slots of a ring buffer are not in the order of time after it has wrapped.
            let mut batch: Vec<UserEvents<'_>> = slots.by_ref().take(SORTED_MAX).collect();
            batch.sort_by_key(|slot| slot.ltime);

            for slot in batch.iter().filter(|slot| slot.ltime >= cutoff.replay_start()) {
                for Event { name, payload } in slot.events.iter() {
                    let event = UserEvent { ltime: slot.ltime, name, payload, coalesce: false };
                    match check_length(&event) {
                        Ok(()) => on_event(self.receive(cx, cutoff, &event, None, Delivery::Direct)),
                        Err(err) => cx.reject_malformed(format_args!("user event in a remote state"), &err),
                    }
                }
            }
        }
    }
}

/// A user event that this node is asked to fire.
#[derive(Debug)]
pub(crate) struct NewEvent<'a> {
    pub(crate) name: &'a Name,
    pub(crate) payload: &'a [u8],
    pub(crate) coalesce: bool,
}

/// Rejects user events that are longer than any node can fire.
pub(crate) fn check_length(event: &UserEvent<'_>) -> Result<(), Malformed> {
    let payload = event.payload.as_deref().unwrap_or_default();
    let len = event.name.len() + payload.len();
    if len > USER_EVENT_MAX { Err(Malformed::TooLong(len)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{config, context};
    use crate::wire::List;

    #[test]
    fn fired_event_is_queued_and_its_echo_is_rejected() {
        let cx = &mut context();
        let cutoff = Cutoff::new(&config());
        let mut events = Events::new(&config(), 1);

        let new = NewEvent { name: &"deploy".into(), payload: b"", coalesce: false };
        assert_eq!(events.fire(cx, &cutoff, &new), Ok(Admission::Accepted { ltime: 1 }));
        assert_eq!(cx.queues.len(QueueKind::OwnEvent), 1);

        let echo = UserEvent { ltime: 1, name: b"deploy", payload: None, coalesce: false };
        assert_eq!(events.receive(cx, &cutoff, &echo, None, Delivery::Gossiped), Admission::Rejected);
        assert_eq!(events.take_names(), [("deploy".into(), 1)]);
    }

    #[test]
    fn events_of_a_full_state_are_merged_in_the_order_of_time() {
        let cx = &mut context();
        let mut events = Events::new(&config(), 1);
        let deploy = [Event { name: b"deploy", payload: None }];
        let slots = [9, 7].map(|ltime| Some(UserEvents { ltime, events: List::of(&deploy) }));
        let state = PushPull { events: List::of(&slots), ..PushPull::default() };

        let mut admissions = Vec::new();
        events.merge_events(cx, &Cutoff::new(&config()), &state, |admission| admissions.push(admission));
        assert_eq!(admissions, [Admission::Accepted { ltime: 7 }, Admission::Accepted { ltime: 9 }]);
    }
}
