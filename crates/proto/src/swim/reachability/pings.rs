//! What inquiries and observations share: their pings, and their shortest wait.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::detector::ping::{StreamPing, first_wait};
use crate::swim::env::Env;
use crate::swim::member::Member;
use crate::swim::message::{Outgoing, Piggyback, encode_ping};
use crate::swim::time::Instant;

/// Timers and schedulers are not more precise than this.
const STEP_MIN: Duration = Duration::from_millis(10);

/// The datagrams to send, and the stream to dial.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Pings {
    pub(crate) datagrams: Vec<Outgoing>,
    pub(crate) stream: Option<StreamPing>,
}

impl Pings {
    /// A ping without broadcasts: the member is probably down, and they would be lost.
    pub(super) fn to(config: &Config, member: &Member, seq: u32) -> Self {
        let message = encode_ping(config, seq, member.name.as_bytes());
        let ping = Outgoing { to: member.peer(), message, piggyback: Piggyback::Nothing };
        Self { datagrams: [ping].into(), stream: None }
    }
}

/// The shortest time between two pings.
pub(super) fn step(config: &Config) -> Duration {
    first_wait(config).max(STEP_MIN)
}

/// Whether this node has missed a deadline by more than a step. Then it may also have missed answers.
pub(super) fn is_late(env: &Env, due: Instant) -> bool {
    env.now().since(due) > step(env.config())
}
