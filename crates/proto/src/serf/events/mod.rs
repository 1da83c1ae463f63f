//! User events of this node and of other nodes. Each event is stored, reported and forwarded once.

use crate::prelude::*;
use crate::serf::{Clock, Delivery, Failure, QueueKind, Serf, encode, event};
use crate::swim::{Name, Origin, Severity, Topic};
use crate::wire::serf::UserEvent;
use crate::wire::{Malformed, MessageKind, serf};

/// Most bytes of the name and payload of a user event together, whatever the configuration. Also applies to peers.
pub const USER_EVENT_MAX: usize = 9 * 1024;

/// The user event is too long. The messages are those of HashiCorp's Serf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EventTooLong {
    /// Name and payload exceed this limit, [`crate::serf::Config::user_event_size_limit`].
    #[error("user event exceeds configured limit of {0} bytes before encoding")]
    Configured(usize),
    /// The encoded message exceeds this limit, [`crate::serf::Config::user_event_size_limit`].
    #[error("encoded user event exceeds configured limit of {0} bytes after encoding")]
    EncodedConfigured(usize),
}

/// Most events kept per Lamport time.
const PER_TIME_MAX: usize = 4096;
/// Most bytes kept in total. Peers reject full states of 20 MiB, so the limit is far below that.
const BYTES_MAX: usize = 4 << 20;
/// Approximate memory of a stored event, besides its name and payload.
const OVERHEAD_BYTES: usize = 128;

/// A stored event, as sent to peers in full states.
#[derive(Debug, Clone)]
pub(crate) struct StoredEvent {
    name: Name,
    /// An absent and an empty payload mean the same, but are encoded differently. The original form is kept.
    payload: Option<Arc<[u8]>>,
}

impl StoredEvent {
    pub(crate) fn to_wire(&self) -> serf::Event<'_> {
        serf::Event { name: self.name.as_bytes(), payload: self.payload.as_deref().map(Cow::Borrowed) }
    }

    /// The approximate memory of the event, in bytes.
    fn size(&self) -> usize {
        self.name.as_bytes().len() + self.payload.as_ref().map_or(0, |payload| payload.len()) + OVERHEAD_BYTES
    }
}

/// Events by Lamport time. At a limit, the earliest times are dropped.
#[derive(Debug)]
pub(crate) struct EventBuffer {
    /// Most Lamport times kept.
    size: usize,
    /// Empty on an idle node, to save memory.
    pub(crate) slots: BTreeMap<u64, VecDeque<StoredEvent>>,
    bytes: usize,
}

impl EventBuffer {
    pub(crate) fn new(size: usize) -> Self {
        Self { size, slots: BTreeMap::new(), bytes: 0 }
    }

    pub(crate) fn push(&mut self, ltime: u64, event: StoredEvent) {
        let slot = self.slots.entry(ltime).or_default();
        self.bytes += event.size();
        slot.push_back(event);
        if slot.len() > PER_TIME_MAX {
            self.bytes -= slot.pop_front().map_or(0, |event| event.size());
        }
        while self.slots.len() > self.size || self.bytes > BYTES_MAX {
            let Some((_, slot)) = self.slots.pop_first() else { return };
            self.bytes -= slot.iter().map(StoredEvent::size).sum::<usize>();
        }
    }
}

impl Serf {
    /// Fires an event of this node: reports it locally and broadcasts it.
    pub(crate) fn fire_event(&mut self, name: &Name, payload: &[u8], coalesce: bool) -> Result<(), Failure> {
        let limit = self.config.user_event_size_limit;
        if name.as_bytes().len() + payload.len() > limit {
            return Err(EventTooLong::Configured(limit).into());
        }
        let payload = (!payload.is_empty()).then_some(Cow::Borrowed(payload));
        let ltime = self.event_clock.time();
        let event = UserEvent { ltime, name: name.as_bytes(), payload, coalesce };
        let message = encode(MessageKind::UserEvent, &event);
        if message.len() > limit {
            return Err(EventTooLong::EncodedConfigured(limit).into());
        }
        // The event is always new, because the clock is later than all times that it has witnessed.
        self.user_event(&event, Delivery::Gossiped);
        let (len, room) = (message.len(), self.queues.room);
        if len <= room {
            self.broadcast(QueueKind::OwnEvent, &message, None, Origin::UNKNOWN);
            return Ok(());
        }
        // The event is not rejected: full states still distribute it, which configurations with a high limit rely on.
        self.stats.dropped_broadcasts += 1;
        let text = format_args!(
            "user event '{name}' of {len} bytes exceeds the {room} bytes of a datagram: \
             it is not gossiped, only full state exchanges distribute it"
        );
        self.notice(Severity::Warn, Topic::Limit, text);
        Ok(())
    }

    /// Handles a user event, and reports it if it is new. Returns whether to forward it.
    pub(crate) fn user_event(&mut self, event: &UserEvent<'_>, via: Delivery) -> bool {
        let &UserEvent { ltime, name, ref payload, coalesce } = event;
        let plain = payload.as_deref().unwrap_or_default();
        let Some(is_plausible) = self.admit(Clock::Event, ltime, (name, plain), via) else {
            return false;
        };
        self.stats.events += 1;
        self.event_names.count(name);

        let name = Name::from(name);
        let shared: Arc<[u8]> = plain.into();
        let payload = payload.is_some().then(|| shared.clone());
        self.events.push(ltime, StoredEvent { name: name.clone(), payload });
        // Coalescing keeps only the latest events by Lamport time. An event whose time other nodes may not
        // follow is reported at once, so that it does not displace theirs.
        let coalesce = coalesce && is_plausible && via == Delivery::Gossiped;
        self.outbox.user_event(self.now, event::UserEvent { ltime, name, payload: shared, coalesce });
        is_plausible
    }
}

/// Rejects user events that are longer than any node can fire.
pub(crate) fn check_length(event: &UserEvent<'_>) -> Result<(), Malformed> {
    let len = event.name.len() + event.payload.as_ref().map_or(0, |payload| payload.len());
    if len > USER_EVENT_MAX { Err(Malformed::TooLong(len)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;
    use alloc::vec::Vec;

    fn event(name: &str) -> StoredEvent {
        StoredEvent { name: name.into(), payload: None }
    }

    fn times(buffer: &EventBuffer) -> Vec<u64> {
        buffer.slots.keys().copied().collect()
    }

    #[test]
    fn earliest_times_are_dropped_first() {
        let mut buffer = EventBuffer::new(3);
        for ltime in [5, 3, 9, 9, 4] {
            buffer.push(ltime, event("e"));
        }
        assert_eq!((times(&buffer), buffer.bytes), ([4, 5, 9].into(), 4 * (1 + OVERHEAD_BYTES)));
        assert_eq!(buffer.slots[&9].len(), 2);
        buffer.push(1, event("e"));
        assert_eq!((times(&buffer), buffer.bytes), ([4, 5, 9].into(), 4 * (1 + OVERHEAD_BYTES)));
    }

    #[test]
    fn full_ring_keeps_the_latest_events() {
        let mut buffer = EventBuffer::new(100);
        for ltime in 0..20 {
            buffer.push(ltime, event(&"e".repeat(BYTES_MAX / 8 - OVERHEAD_BYTES)));
        }
        assert_eq!(times(&buffer), (12..20).collect::<Vec<_>>());
        buffer.push(20, event(&"e".repeat(BYTES_MAX - OVERHEAD_BYTES)));
        assert_eq!((times(&buffer), buffer.bytes), ([20].into(), BYTES_MAX));
    }

    #[test]
    fn events_per_lamport_time_are_limited() {
        let mut buffer = EventBuffer::new(8);
        for n in 0..PER_TIME_MAX + 2 {
            buffer.push(3, event(&n.to_string()));
        }
        assert_eq!(buffer.slots[&3][0].name, "2");
        assert_eq!(
            buffer.bytes,
            (2..PER_TIME_MAX + 2).map(|n| n.to_string().len() + OVERHEAD_BYTES).sum::<usize>()
        );
    }
}
