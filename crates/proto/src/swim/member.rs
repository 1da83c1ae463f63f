//! The record of one member.

use alloc::sync::Arc;

use derive_more::Deref;

use crate::swim::identity::{Identity, Peer};
use crate::swim::time::Instant;
use crate::wire::codecs::Codecs;

/// The state of a member, as this node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum State {
    /// The member responds, or did recently.
    Alive = 0,
    /// A peer could not reach the member, and its suspicion timeout has not expired yet.
    Suspect = 1,
    /// The member failed.
    Dead = 2,
    /// The member left gracefully.
    Left = 3,
}

impl State {
    /// Converts the number used on the wire. Returns `None` if it is unknown.
    pub fn from_wire(state: i64) -> Option<Self> {
        let states = [Self::Alive, Self::Suspect, Self::Dead, Self::Left];
        states.into_iter().find(|known| *known as i64 == state)
    }

    /// Whether the member is dead or has left.
    pub fn is_gone(self) -> bool {
        matches!(self, Self::Dead | Self::Left)
    }
}

/// A member as this node knows it. Dereferences to the [`Identity`] that the member announced, so
/// `member.name` works.
#[derive(Debug, Clone, Deref)]
pub struct Member {
    /// The name, address, meta data and versions that the member announced. Cheap to clone.
    #[deref(forward)]
    pub identity: Arc<Identity>,
    /// The incarnation. Only the member itself raises it.
    pub incarnation: u32,
    /// The state of the member, as this node sees it.
    pub state: State,
    /// Compression and checksums that the member supports beyond HashiCorp's Serf, as it last reported. Empty
    /// unless this node asked for them.
    pub codecs: Codecs,
    /// When the state last changed. `None` if it never has; such a record counts as infinitely old.
    pub since: Option<Instant>,
}

impl Member {
    /// The record of a member before any claim about it. The first accepted claim makes it alive.
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        Self { identity, incarnation: 0, state: State::Dead, codecs: Codecs::NONE, since: None }
    }

    pub(crate) fn peer(&self) -> Peer {
        Peer { addr: self.addr.clone(), name: Some(self.name.clone()) }
    }
}

/// The index of a member in the table. Valid until the member is forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Slot(u32);

impl Slot {
    pub(crate) fn from_index(index: usize) -> Self {
        Self(index as u32)
    }

    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}
