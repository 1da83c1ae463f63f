//! The latest user events, which this node sends to peers in full states.

use alloc::borrow::Cow;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use crate::serf::trust::Proof;
use crate::swim::Name;
use crate::wire::List;
use crate::wire::serf::{Event, UserEvents};

/// Most events kept per Lamport time.
const PER_TIME_MAX: usize = 4096;
/// Most bytes kept in total. Peers reject full states of 20 MiB, so the limit is far below that.
const BYTES_MAX: usize = 4 << 20;
/// Approximate memory of a stored event, besides its name and payload.
const OVERHEAD_BYTES: usize = 128;

#[derive(Debug, Clone)]
pub(super) struct StoredEvent {
    pub(super) name: Name,
    /// An absent and an empty payload mean the same, but are encoded differently. The original form is kept.
    pub(super) payload: Option<Arc<[u8]>>,
    /// Its verified proof, and the flag `coalesce` that the proof covers.
    pub(super) signed: Option<(Proof, bool)>,
}

impl StoredEvent {
    fn to_wire(&self) -> Event<'_> {
        Event { name: self.name.as_bytes(), payload: self.payload.as_deref().map(Cow::Borrowed) }
    }

    /// The approximate memory of the event, in bytes.
    fn size(&self) -> usize {
        let payload = self.payload.as_deref().unwrap_or_default();
        let size = self.name.as_bytes().len() + payload.len() + OVERHEAD_BYTES;
        // A full state has a signed event twice.
        self.signed.as_ref().map_or(size, |(proof, _)| 2 * size + proof.as_bytes().len())
    }
}

/// Events by Lamport time. At a limit, the earliest times are dropped.
#[derive(Debug)]
pub(super) struct EventBuffer {
    /// Most Lamport times kept.
    size: usize,
    /// Empty on an idle node, to save memory.
    slots: BTreeMap<u64, VecDeque<StoredEvent>>,
    bytes: usize,
}

impl EventBuffer {
    pub(super) fn new(size: usize) -> Self {
        Self { size, slots: BTreeMap::new(), bytes: 0 }
    }

    pub(super) fn push(&mut self, ltime: u64, event: StoredEvent) {
        self.bytes += event.size();
        let slot = self.slots.entry(ltime).or_default();
        slot.push_back(event);

        if slot.len() > PER_TIME_MAX
            && let Some(oldest) = slot.pop_front()
        {
            self.bytes -= oldest.size();
        }

        while self.slots.len() > self.size || self.bytes > BYTES_MAX {
            let Some((_, earliest)) = self.slots.pop_first() else { return };
            self.bytes -= earliest.iter().map(StoredEvent::size).sum::<usize>();
        }
    }

    /// The events with their Lamport times, earliest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &StoredEvent)> {
        self.slots.iter().flat_map(|(ltime, slot)| slot.iter().map(|event| (*ltime, event)))
    }

    pub(super) fn at(&self, ltime: u64) -> impl Iterator<Item = &StoredEvent> {
        self.slots.get(&ltime).into_iter().flatten()
    }

    pub(super) fn to_wire(&self) -> WireEvents<'_> {
        let mut times = Vec::with_capacity(self.slots.len());
        for (&ltime, slot) in self.slots.iter() {
            times.push(WireTime { ltime, events: slot.iter().map(StoredEvent::to_wire).collect() });
        }
        WireEvents { size: self.size, times }
    }
}

#[derive(Debug)]
struct WireTime<'a> {
    ltime: u64,
    events: Vec<Event<'a>>,
}

/// The buffered events in their wire form. The lists of a full state borrow from it.
#[derive(Debug)]
pub(crate) struct WireEvents<'a> {
    size: usize,
    times: Vec<WireTime<'a>>,
}

impl WireEvents<'_> {
    /// Arranges the events as a ring buffer.
    ///
    /// Other implementations send one slot per Lamport time of the buffer, empty ones included. Receivers
    /// ignore the positions, so a time whose slot is taken goes into any free one.
    pub(crate) fn slots(&self) -> Vec<Option<UserEvents<'_>>> {
        let mut slots = vec![None; self.size];
        let mut displaced = Vec::new();
        for time in &self.times {
            let events = UserEvents { ltime: time.ltime, events: List::of(&time.events) };
            let slot = &mut slots[(time.ltime % self.size as u64) as usize];
            if slot.is_none() {
                *slot = Some(events);
            } else {
                displaced.push(events);
            }
        }

        let free_slots = slots.iter_mut().filter(|slot| slot.is_none());
        for (slot, events) in free_slots.zip(displaced) {
            *slot = Some(events);
        }
        slots
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec::Vec;

    use super::*;

    fn event(name: &str) -> StoredEvent {
        StoredEvent { signed: None, name: name.into(), payload: None }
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
    fn time_whose_slot_is_taken_uses_a_free_one() {
        let mut buffer = EventBuffer::new(4);
        for ltime in [1, 5, 6] {
            buffer.push(ltime, event("e"));
        }

        let events = buffer.to_wire();
        let times: Vec<_> = events.slots().iter().map(|slot| slot.map(|slot| slot.ltime)).collect();
        assert_eq!(times, [Some(5), Some(1), Some(6), None]);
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
