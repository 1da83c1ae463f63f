//! The members that have announced a pause: their process restarts, and their services go on.
//!
//! The announcement is an alive message with a further key, which other implementations ignore. While a pause lasts,
//! this node accepts no suspicion of the member, and no verdict that rests on a refused connection.
//!
//! ```text
//!   alive(i) with a pause ──► paused ──alive(> i), or a leave──► over
//!                               │ the time is up, or the host is silent
//!                               ▼
//!                            ended: the usual verdicts follow, and incarnation i gets no second pause
//! ```

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::env::Env;
use crate::swim::finding::{Evidence, Finding};
use crate::swim::member::{Member, Slot};
use crate::swim::message::encode;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::msgpack::Reader;
use crate::wire::swim::Kind;
use crate::wire::value::messages;

/// The longest pause that a node accepts, whatever the message claims.
const PAUSE_MAX: Duration = Duration::from_secs(30);

messages! {
    /// An [`Alive`](crate::wire::swim::Alive) with a pause.
    struct Announcement<'a> {
        incarnation: u32 = Incarnation,
        node: &'a [u8] = Node,
        addr: Cow<'a, [u8]> = Addr,
        port: u16 = Port,
        meta: Option<Cow<'a, [u8]>> = Meta,
        vsn: Option<Cow<'a, [u8]>> = Vsn,
        millis: u64 = Pause,
    }
}

/// The remaining pause in the body of an alive message. A malformed pause is ignored, so the message stays valid.
pub(crate) fn read_pause(body: &[u8]) -> Option<Duration> {
    let millis = Announcement::read(&mut Reader::new(body)).ok()?.millis;
    (millis > 0).then(|| Duration::from_millis(millis))
}

/// The pauses, also that of the local node. An entry stays until its member has another incarnation.
#[derive(Debug, Default)]
pub(crate) struct Pauses(BTreeMap<Slot, Pause>);

#[derive(Debug)]
struct Pause {
    /// `None` once the pause has ended.
    until: Option<Instant>,
    /// A death that a peer has declared during the pause. It is kept because gossip does not repeat it.
    death: Option<Finding>,
}

impl Pauses {
    pub(crate) fn is_paused(&self, slot: Slot) -> bool {
        self.until(slot).is_some()
    }

    /// The end of a running pause.
    pub(crate) fn until(&self, slot: Slot) -> Option<Instant> {
        self.0.get(&slot)?.until
    }

    /// Begins a pause. Returns false if this incarnation of the member has had one.
    pub(crate) fn begin(&mut self, env: &mut Env, slot: Slot, duration: Duration) -> bool {
        if self.0.contains_key(&slot) {
            return false;
        }

        let until = env.now() + duration.min(PAUSE_MAX);
        self.0.insert(slot, Pause { until: Some(until), death: None });
        env.timers.set(Timer::Pause(slot), until);
        true
    }

    /// Keeps a death until the end of the pause. Returns false if it applies at once.
    pub(crate) fn hold_death(&mut self, slot: Slot, finding: Finding) -> bool {
        match self.0.get_mut(&slot) {
            Some(pause) if pause.until.is_some() && finding.evidence != Evidence::Silence => {
                pause.death = Some(finding);
                true
            }
            _ => false,
        }
    }

    /// Ends the pause of a member that has not returned. Returns the death that it has held back.
    pub(crate) fn end(&mut self, env: &mut Env, slot: Slot) -> Option<Finding> {
        let pause = self.0.get_mut(&slot)?;
        pause.until = None;
        env.timers.cancel(Timer::Pause(slot));
        pause.death.take()
    }

    /// Forgets the pause of a member that has a new incarnation, or is gone.
    pub(crate) fn remove(&mut self, env: &mut Env, slot: Slot) {
        if self.0.remove(&slot).is_some() {
            env.timers.cancel(Timer::Pause(slot));
        }
    }

    /// The alive message of a paused member, with the time that remains.
    pub(crate) fn announcement(&self, now: Instant, slot: Slot, member: &Member) -> Option<Vec<u8>> {
        let announcement = Announcement {
            incarnation: member.incarnation,
            node: member.name.as_bytes(),
            addr: member.addr.host.as_bytes().into(),
            port: member.addr.port,
            meta: Some(member.meta[..].into()),
            vsn: Some(member.versions[..].into()),
            millis: self.until(slot)?.since(now).as_millis() as u64,
        };
        Some(encode(Kind::Alive, &announcement))
    }
}
