//! The attempts of one check, as the agent's task makes them.

use serfdom_discovery::check::port::PortWatch;
use serfdom_discovery::check::{Check, Outcome};
use serfdom_discovery::local::actions::CheckKey;
use serfdom_discovery::local::state::Local;
use serfdom_discovery::service::suspicion::{Suspicion, Symptom};
use serfdom_proto::swim::Instant;

/// The port of the service on each machine.
pub(super) const PORT: u16 = 80;

/// What a connection to a check's target meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Up,
    Closed,
    Errors,
    Hung,
}

/// What a check tests.
#[derive(Clone, Copy)]
pub(super) struct Endpoint {
    pub(super) condition: Condition,
    pub(super) place: Place,
    /// Whether the port of the machine's service has lost its listener.
    pub(super) is_port_closed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Local,
    /// On this machine, but without a listener.
    Forwarded,
    Remote,
}

pub(super) struct Attempts {
    check: Box<Check>,
    due: Instant,
    watch: PortWatch,
    next_look: Instant,
    running: Option<Attempt>,
}

#[derive(Clone, Copy)]
struct Attempt {
    start: Instant,
    is_extra: bool,
}

impl Attempts {
    pub(super) fn new(check: Box<Check>, due: Instant) -> Self {
        Self { check, due, watch: PortWatch::default(), next_look: Instant::ZERO, running: None }
    }

    /// Does the work that is due.
    pub(super) fn work(&mut self, key: &CheckKey, local: &mut Local, target: Endpoint, now: Instant) {
        let Endpoint { condition, place, is_port_closed } = target;
        if self.next_look <= now && self.check.test.connects() && place != Place::Remote {
            self.next_look = now + local.watch_interval();
            self.watch.observe(Some(place == Place::Local && condition != Condition::Closed), now);
        }

        let standing = local.services().standing(key, &self.check);
        let is_extra_due = self.watch.extra_attempt(&self.check, standing).is_some_and(|time| time <= now);
        if self.due <= now && self.running.is_none_or(|attempt| attempt.is_extra) {
            self.due = now + self.check.every;
            self.running = Some(Attempt { start: now, is_extra: false });
        } else if is_extra_due {
            self.running.get_or_insert(Attempt { start: now, is_extra: true });
        }

        let has_ended =
            |attempt: &mut Attempt| condition != Condition::Hung || attempt.start + self.check.timeout <= now;
        let Some(Attempt { is_extra, .. }) = self.running.take_if(has_ended) else { return };
        let (result, symptom) = match condition {
            Condition::Up => (Ok(()), Symptom::default()),
            Condition::Closed => (Err("refused".to_owned()), Symptom::Refused),
            Condition::Errors => (Err("status 500".to_owned()), Symptom::Errors),
            Condition::Hung => (Err("timed out".to_owned()), Symptom::Timeout),
        };

        if standing.is_failing && result.is_ok() {
            self.due = now + self.check.every;
        }
        self.watch.record(result.is_err(), now);
        let evidence = Suspicion {
            symptom,
            closed_ports: Vec::from_iter(is_port_closed.then_some(PORT)),
            ..Suspicion::default()
        };
        local.record_attempt(
            key,
            &self.check,
            Outcome { evidence, is_extra, is_local: place != Place::Remote, ..result.into() },
            now,
        );
    }
}
