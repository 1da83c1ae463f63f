//! The running suspicions and their timers.

use alloc::collections::BTreeMap;

use crate::swim::env::Env;
use crate::swim::member::Slot;
use crate::swim::members::table::Members;
use crate::swim::suspicion::{Suspicion, confirmations_wanted, shortest};
use crate::swim::timer::Timer;

/// The suspicion of each suspected member. Kept outside the table, since few members have one.
#[derive(Debug, Default)]
pub(super) struct Suspicions(BTreeMap<Slot, Suspicion>);

impl Suspicions {
    pub(super) fn get(&self, slot: Slot) -> Option<&Suspicion> {
        self.0.get(&slot)
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.0.keys().copied()
    }

    /// Starts the suspicion of a member. Its timeouts depend on the size of the cluster.
    pub(super) fn begin(&mut self, env: &mut Env, members: &Members, slot: Slot, accuser: &[u8]) {
        let config = env.config();
        let min = shortest(config.suspicion_mult, members.known(), env.wait(config.probe_interval));
        let max = min.saturating_mul(config.suspicion_max_timeout_mult);
        let confirmations = confirmations_wanted(config.suspicion_mult, members.present());

        let suspicion = Suspicion::new(env.now(), accuser.into(), confirmations, min, max);
        set_timer(env, slot, &suspicion);
        self.0.insert(slot, suspicion);
    }

    /// Adds a confirmation to the suspicion of a member. Returns true if it counts.
    pub(super) fn confirm(&mut self, env: &mut Env, slot: Slot, accuser: &[u8]) -> bool {
        let Some(suspicion) = self.0.get_mut(&slot) else { return false };
        let counts = suspicion.confirm(accuser);
        if counts {
            set_timer(env, slot, suspicion);
        }
        counts
    }

    /// Changes the suspicion of a member, if there is one, and sets its timer to the new deadline.
    pub(super) fn update(&mut self, env: &mut Env, slot: Slot, change: impl FnOnce(&mut Suspicion)) {
        if let Some(suspicion) = self.0.get_mut(&slot) {
            change(suspicion);
            set_timer(env, slot, suspicion);
        }
    }

    /// Sets the number of members that can confirm a suspicion.
    pub(super) fn set_witnesses(&mut self, env: &mut Env, witnesses: usize) {
        for (slot, suspicion) in self.0.iter_mut() {
            suspicion.set_witnesses(witnesses);
            set_timer(env, *slot, suspicion);
        }
    }

    pub(super) fn end(&mut self, env: &mut Env, slot: Slot) {
        self.0.remove(&slot);
        env.timers.cancel(Timer::Suspicion(slot));
    }
}

fn set_timer(env: &mut Env, slot: Slot, suspicion: &Suspicion) {
    let due = suspicion.next_step(env.config().gossip_interval).max(env.now());
    env.timers.set(Timer::Suspicion(slot), due);
}
