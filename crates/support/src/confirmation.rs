//! What a node waits for until its shared values are those of its cluster.

use serfdom::{Name, Serf, StateError};
use serfdom_discovery::values::describe_awaited;

/// The key in the section `serf` of `serf info` that exists only while templates must wait for the values.
pub const UNCONFIRMED_KEY: &str = "values_unconfirmed";

/// The commands that end the wait.
pub const WAYS_OUT: &str = "start the members that are down, remove lost ones with `serf \
    force-leave NAME`, or continue with this node's values with `serf kv accept`";

/// Why handlers and templates can't use the values yet, with the ways out.
pub fn reason_to_wait(serf: &Serf) -> Option<String> {
    (!serf.knowledge().values.is_whole()).then(|| {
        let status = serf.values().status();
        if status.lacks_withheld_values {
            return StateError::Withheld.to_string();
        }

        let awaited = describe_awaited(&status.awaited);
        format!("this node has not caught up with its cluster yet, and waits for {awaited}: {WAYS_OUT}")
    })
}

/// The absent members that are not among the failed ones of `serf members`, because they were lost before its start.
pub fn unlisted_absent(serf: &Serf) -> Vec<Name> {
    let mut names = serf.absent_members();
    names.retain(|name| serf.member(name).is_none());
    names
}
