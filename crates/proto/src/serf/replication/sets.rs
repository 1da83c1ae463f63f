//! Gives access to the entries of any set, for code that treats all sets alike.

use crate::serf::replication::records::RecordSet;
use crate::serf::replication::set::Set;
use crate::serf::replication::states::MemberStates;
use crate::serf::replication::store::Store;
use crate::serf::replication::values::Values;
use crate::serf::state::entry::Entry;

#[derive(Debug)]
pub(crate) struct Sets {
    pub(super) values: Values,
    pub(super) states: MemberStates,
    pub(super) records: RecordSet,
}

impl Sets {
    pub(super) fn store(&self, set: Set) -> &Store {
        match set {
            Set::Values => self.values.store(),
            Set::MemberStates | Set::Parts => self.states.store(set),
            Set::Records => self.records.store(),
        }
    }

    pub(super) fn digest(&self, set: Set) -> u64 {
        self.store(set).index().digest()
    }

    /// The stored entry that a new entry of this key must supersede.
    pub(super) fn rival(&self, set: Set, key: &[u8]) -> Option<&Entry> {
        if set == Set::Values { self.values.entries().rival(key) } else { self.store(set).get(key) }
    }
}
