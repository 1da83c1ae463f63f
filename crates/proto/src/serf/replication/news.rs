//! The gossip about one changed entry. It carries the first that fits: the entry, its changes, or its stamp.

use alloc::vec::Vec;

use crate::serf::context::{Context, StateGossip};
use crate::serf::extension::Kind;
use crate::serf::replication::messages::{Notice, Step, WireEntry, encode};
use crate::serf::replication::set::Set;
use crate::serf::state::entry::Entry;
use crate::serf::state::member_state::MemberState;
use crate::serf::trust::Proof;
use crate::swim::{Name, Origin, Readers};
use crate::wire::List;

/// Gossips an entry that this node has just stored. `previous` is the member state that it has replaced.
pub(super) fn spread(cx: &mut Context, set: Set, entry: &Entry, previous: Option<&Entry>, origin: Origin) {
    let (subject, message) = encode_news(cx, set, entry, previous);
    let readers = if matches!(set, Set::Parts | Set::Records) { Readers::Parts } else { Readers::State };
    cx.gossip_state(StateGossip { readers, subject, message, origin });
}

/// Returns the subject and the message.
fn encode_news(cx: &Context, set: Set, entry: &Entry, previous: Option<&Entry>) -> (Option<Name>, Vec<u8>) {
    let room = cx.usual_room();
    if entry.size() < room {
        let message = encode(cx, Kind::Entry, 0, set, &WireEntry::of(entry));
        if message.len() <= room {
            return (Some(subject(set, entry)), message);
        }
    }

    // A step has no subject: a receiver needs all steps, so none may replace another. A step can't carry
    // flags either, and the proof covers them, so it only works for an entry without flags.
    if entry.flags == 0
        && let Some(step) = previous.map(|previous| encode_step(cx, set, entry, previous))
        && step.len() <= room
    {
        return (None, step);
    }

    let notice = encode(cx, Kind::Notice, 0, set, &Notice { key: entry.key.as_bytes(), stamp: entry.stamp });
    (Some(subject(set, entry)), notice)
}

fn encode_step(cx: &Context, set: Set, entry: &Entry, previous: &Entry) -> Vec<u8> {
    let before = MemberState::of(previous.value.as_ref());
    let after = MemberState::of(entry.value.as_ref());
    let changes: Vec<_> = after.all_changes_since(&before).into_iter().map(WireEntry::of_change).collect();

    let step = Step {
        key: entry.key.as_bytes(),
        previous: previous.stamp,
        stamp: entry.stamp,
        changes: List::of(&changes),
        proof: entry.proof.as_ref().map_or(&[], Proof::as_bytes),
    };
    encode(cx, Kind::Step, 0, set, &step)
}

/// The state of a member after a step. `None` if the step is invalid, or exceeds a limit.
pub(super) fn apply_step(previous: &Entry, step: &Step<'_>) -> Option<Entry> {
    let changes: Option<Vec<_>> = step.changes.iter().map(WireEntry::to_change).collect();
    let before = MemberState::of(previous.value.as_ref());
    let after = before.changed(changes?).ok()?;
    let entry = Entry::new(previous.key.clone(), step.stamp, 0, Some(after.to_shared()));
    Some(Entry { proof: Proof::from_bytes(step.proof), ..entry })
}

/// A newer message about a key replaces the queued one.
fn subject(set: Set, entry: &Entry) -> Name {
    Name::from(&[&[set as u8], entry.key.as_bytes()].concat()[..])
}
