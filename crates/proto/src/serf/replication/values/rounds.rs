//! The two decisions that need all live members: settling the cluster ID, and raising the floor.
//!
//! Neither can be taken back, so a node must not make them alone. The member with the lowest name begins a
//! *round*, in which it asks every live peer. To settle the ID, each peer only has to have that ID and the
//! same floor. To raise the floor, each must also have the same entries up to the proposed stamp, so that
//! none of them still needs a deletion that is about to be forgotten.
//!
//! The live members must also be more than half of the cluster, counting the absent ones, so that the two
//! sides of a partition can't both decide. An operator can force a round without that majority. There is no
//! message for the result: the other members see the settled ID or the new floor in the header of the next
//! digests.

use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::mark;
use crate::serf::members::table::{Record, Table};
use crate::serf::replication::index::{Index, SETTLING};
use crate::serf::replication::messages::{Question, Sums};
use crate::serf::replication::quorum::{is_at_least_half, is_majority};
use crate::serf::replication::store::Store;
use crate::serf::replication::values::comparison::{Answer, Comparison};
use crate::serf::replication::values::kinship::Kinship;
use crate::serf::state::{DELETION_BYTES_MAX, Obstacle, StateError};
use crate::swim::{CommandId, Instant, Name};

/// A round ends after this time without progress. The next one waits as long.
const PATIENCE: Duration = Duration::from_secs(5);
/// A round waits a further second for this many entries. No bucket agrees until the peers have repaired from each other.
const ENTRIES_PER_SECOND: usize = 10_000;
/// How long this node reuses its own sums for further replies, because computing them reads all entries.
const SUMS_AGE_MAX: Duration = Duration::from_millis(50);
/// A round is worth its traffic if it forgets this part of the deletions.
const WORTHWHILE_PART: usize = 5;

/// The running round of this node, and its part in those of others.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    running: Option<Round>,
    not_before: Instant,
    /// Why the last round has failed.
    obstacle: Option<Obstacle>,
    /// The highest floor that this node has agreed to. It refuses lower ones, because another part of the
    /// cluster could use one to forget deletions that the group with the higher floor never saw.
    promised: u64,
}

#[derive(Debug)]
struct Round {
    comparison: Comparison,
    /// The commands of operators. With one, the round needs no majority.
    commands: Vec<CommandId>,
    /// The largest size of the cluster that a member counts.
    size: usize,
    newest: Voter,
    own_sums: Option<(Instant, Vec<u64>)>,
    patience: Duration,
}

/// The member of a round that has compared its floor with the fewest peers since its start.
#[derive(Debug)]
struct Voter {
    name: Name,
    witnesses: usize,
}

impl Voter {
    /// Why this member's vote can't be trusted yet, if some members are absent.
    ///
    /// A majority is safe because it overlaps with every earlier one, so some member remembers the earlier
    /// floor. But the overlap may be this member alone, and it may have lost its disk or restored an old one
    /// without knowing. So since its start, it must have compared its floor with peers that make up half of
    /// the cluster. Those include another member of each earlier majority.
    fn find_obstacle(&self, present: usize, size: usize) -> Option<Obstacle> {
        let witnesses = self.witnesses.max(present.saturating_sub(1));
        (present < size && !is_at_least_half(witnesses, size)).then(|| Obstacle::Restarted(self.name.clone()))
    }
}

impl Rounds {
    pub(super) fn may_begin(&self, now: Instant) -> bool {
        self.running.is_none() && now >= self.not_before
    }

    pub(super) fn obstacle(&self) -> Option<&Obstacle> {
        self.obstacle.as_ref()
    }

    /// Begins a round in place of the running one.
    pub(super) fn begin(
        &mut self,
        cx: &mut Context,
        kinship: &Kinship,
        until: u64,
        command: Option<CommandId>,
    ) {
        let mut commands = self.running.take().map(|round| round.commands).unwrap_or_default();
        commands.extend(command);

        let until = if until == SETTLING { until } else { until.max(self.promised) };
        let comparison =
            Comparison::new(cx, Question { until, is_forced: !commands.is_empty(), ..Question::default() });
        let newest = Voter { name: cx.name().clone(), witnesses: kinship.witnesses() };
        self.running = Some(Round {
            comparison,
            commands,
            size: kinship.size(),
            newest,
            own_sums: None,
            patience: PATIENCE,
        });
    }

    /// Returns whether this node agrees that a peer makes this stamp the floor.
    pub(super) fn promise(&mut self, until: u64, date: u64) -> bool {
        let is_acceptable = until == SETTLING || (self.promised..=date).contains(&until);
        if is_acceptable {
            self.promised = self.promised.max(until);
        }
        is_acceptable
    }

    /// Begins again if a new entry is within the round: the peers that have agreed may lack it.
    pub(super) fn record_entry(&mut self, cx: &mut Context, kinship: &Kinship, stamp: u64) {
        if let Some(until) =
            self.comparison().map(|comparison| comparison.until()).filter(|until| stamp <= *until)
        {
            self.begin(cx, kinship, until, None);
        }
    }

    pub(super) fn comparison(&mut self) -> Option<&mut Comparison> {
        self.running.as_mut().map(|round| &mut round.comparison)
    }

    /// Handles the sums of a peer. Returns whether buckets are still open.
    pub(super) fn record(
        &mut self,
        cx: &Context,
        index: &Index,
        answer: Answer<'_>,
        reply: &Sums<'_>,
    ) -> bool {
        let Some(round) = &mut self.running else { return false };
        round.size = round.size.max(reply.size as usize);
        if (reply.witnesses as usize) < round.newest.witnesses {
            round.newest = Voter { name: answer.from.into(), witnesses: reply.witnesses as usize };
        }
        round.patience = PATIENCE + Duration::from_secs((index.len() / ENTRIES_PER_SECOND) as u64);

        let until = round.comparison.until();
        round.own_sums.take_if(|(at, _)| cx.now().since(*at) > SUMS_AGE_MAX);
        let (_, own) = round.own_sums.get_or_insert_with(|| (cx.now(), index.sums_until(until)));
        round.comparison.record(cx, answer, own)
    }

    /// Includes the live members, and ends the round when all have agreed or none makes progress. Returns the agreed stamp.
    pub(super) fn advance(&mut self, cx: &mut Context, table: &Table, kinship: &Kinship) -> Option<u64> {
        let Round { comparison, commands, size, newest, patience, .. } = self.running.as_mut()?;
        let until = comparison.until();
        if let Some(pending) = comparison.pending() {
            if cx.now() >= comparison.last_progress() + *patience {
                let obstacle = Obstacle::NotAgreed(pending.clone());
                self.end(cx, Err(obstacle));
            }
            return None;
        }

        // Members may have joined or returned meanwhile.
        let mut missing = None;
        for record in voters(cx, table, kinship) {
            comparison.add(cx, record.name());
            if !comparison.has_agreed(record.name()) {
                missing = Some(record.name().clone());
            }
        }
        if comparison.pending().is_some() {
            return None;
        }

        let is_forced = !commands.is_empty();
        let size = if is_forced { 0 } else { *size };
        let mut obstacle =
            missing.map(Obstacle::NotAgreed).or_else(|| find_obstacle(cx, table, kinship, size));
        if obstacle.is_none() && until != SETTLING {
            let present = kinship.count_present(table);
            obstacle = if until < self.promised {
                Some(Obstacle::NotAgreed(cx.name().clone()))
            } else {
                newest.find_obstacle(present, size)
            };
        }

        let agreed = obstacle.is_none().then_some(until);
        self.end(cx, obstacle.map_or(Ok(()), Err));
        agreed
    }

    /// Ends the round, because the node has taken this floor or another cluster ID.
    pub(super) fn abort(&mut self, cx: &mut Context, floor: u64) {
        let Some(round) = self.running.take() else { return };
        let failed = Outcome::Failed(Failure::State(StateError::NotForgotten(Obstacle::NotCaughtUp)));
        for command in round.commands {
            cx.complete(
                command,
                if floor >= round.comparison.until() { Outcome::Ok } else { failed.clone() },
            );
        }
    }

    fn end(&mut self, cx: &mut Context, result: Result<(), Obstacle>) {
        let Some(round) = self.running.take() else { return };
        for command in round.commands {
            match result.clone() {
                Ok(()) => cx.complete(command, Outcome::Ok),
                Err(obstacle) => cx.fail(command, Failure::State(StateError::NotForgotten(obstacle))),
            }
        }
        if result.is_err() {
            self.not_before = cx.now() + PATIENCE;
        }
        self.obstacle = result.err();
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let Round { comparison, patience, .. } = self.running.as_ref()?;
        comparison.due().map(|due| due.min(comparison.last_progress() + *patience))
    }

    pub(super) fn cancel(&mut self, cx: &mut Context) {
        for command in self.running.take().into_iter().flat_map(|round| round.commands) {
            cx.fail(command, Failure::Shutdown);
        }
    }
}

/// The other members that must agree.
fn voters<'a>(
    cx: &Context,
    table: &'a Table,
    kinship: &'a Kinship,
) -> impl Iterator<Item = &'a Record> + use<'a> {
    let me = cx.name().clone();
    table.iter().filter(move |record| {
        record.keeps_values() && *record.name() != me && !kinship.is_foreign(record.name())
    })
}

/// The member that begins the rounds, if it is not this node.
pub(super) fn other_initiator(cx: &Context, table: &Table, kinship: &Kinship) -> Option<Name> {
    voters(cx, table, kinship).map(Record::name).min().filter(|lowest| *lowest < cx.name()).cloned()
}

/// What in the member list keeps a cluster of this size from a decision.
pub(super) fn find_obstacle(cx: &Context, table: &Table, kinship: &Kinship, size: usize) -> Option<Obstacle> {
    if let Some(record) =
        voters(cx, table, kinship).find(|record| !mark::has_lineage(&record.identity().meta))
    {
        return Some(Obstacle::Outdated(record.name().clone()));
    }
    let present = kinship.count_present(table);
    (!is_majority(present, size)).then_some(Obstacle::NoMajority { present, size })
}

/// Whether the deletions take more than half of their room.
pub(super) fn has_many_deletions(cx: &Context, values: &Store) -> bool {
    let usage = values.usage();
    usage.deletions > cx.config().deletions_kept || usage.deletion_bytes > DELETION_BYTES_MAX / 2
}

/// Whether enough deletions are old enough for a round.
pub(super) fn is_worthwhile(values: &Store, until: u64) -> bool {
    deletions_until(values, until) > values.usage().deletions / WORTHWHILE_PART
}

pub(super) fn deletions_until(values: &Store, until: u64) -> usize {
    values.index().iter().filter(|entry| entry.is_deleted && entry.stamp <= until).count()
}
