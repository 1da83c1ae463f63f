//! User events and queries that arrive before the first push/pull, which decides which of them are new.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::context::Context;
use crate::swim::{Address, Instant};

/// Most bytes of held messages. At the limit the oldest message is dropped.
const BYTES_MAX: usize = 1 << 20;
/// Approximate cost of a held message in bytes, without its length.
const MESSAGE_BYTES: usize = 64;
/// Held messages older than this are ignored. Members exchange states much more often.
const AGE_MAX: Duration = Duration::from_secs(5 * 60);

#[derive(Debug)]
pub(crate) struct EarlyMessage {
    arrival: Instant,
    pub(crate) from: Address,
    pub(crate) bytes: Vec<u8>,
}

impl EarlyMessage {
    fn cost(&self) -> usize {
        self.bytes.len() + MESSAGE_BYTES
    }
}

/// The held messages, in the order of their arrival.
#[derive(Debug, Default)]
pub(crate) struct EarlyMessages {
    messages: VecDeque<EarlyMessage>,
    bytes: usize,
}

impl EarlyMessages {
    pub(crate) fn hold(&mut self, cx: &mut Context, from: &Address, bytes: &[u8]) {
        let message = EarlyMessage { arrival: cx.now(), from: from.clone(), bytes: bytes.to_vec() };
        self.bytes += message.cost();
        self.messages.push_back(message);

        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.messages.pop_front()
        {
            self.bytes -= oldest.cost();
            cx.stats.dropped_events += 1;
        }
    }

    /// Removes all messages, and returns those that are not too old.
    pub(crate) fn release(&mut self, now: Instant) -> VecDeque<EarlyMessage> {
        let mut messages = mem::take(&mut self.messages);
        self.bytes = 0;

        messages.retain(|message| now.since(message.arrival) <= AGE_MAX);
        messages
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::serf::tests::{address, context};

    #[test]
    fn oldest_message_is_dropped_at_the_limit() {
        let cx = &mut context();
        let mut early = EarlyMessages::default();
        for byte in 0..3 {
            early.hold(cx, &address(2), &vec![byte; BYTES_MAX / 2 - MESSAGE_BYTES]);
        }

        let released: Vec<u8> = early.release(cx.now()).iter().map(|message| message.bytes[0]).collect();
        assert_eq!(released, [1, 2]);
        assert_eq!(cx.stats.dropped_events, 1);
        assert!(early.release(cx.now()).is_empty());
    }

    #[test]
    fn expired_message_is_not_released() {
        let cx = &mut context();
        let mut early = EarlyMessages::default();
        early.hold(cx, &address(2), b"old");
        cx.set_now(cx.now() + Duration::from_secs(1));
        early.hold(cx, &address(2), b"new");

        let released = early.release(cx.now() + AGE_MAX);
        assert_eq!(released.len(), 1);
        assert_eq!(released[0].bytes, b"new");
    }
}
