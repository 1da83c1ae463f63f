//! Routes the replies to the queries of this node to their callers.

use std::collections::BTreeMap;

use serfdom_proto::serf::{QueryOutcome, QueryReply};
use serfdom_proto::swim::CommandId;

use crate::node::subscription::EventSender;

/// Number of members that may join during a query without making its queue overflow.
const JOINING_MAX: usize = 64;

/// A result of a running query.
pub(super) enum QueryPart {
    Reply(QueryReply),
    End(QueryOutcome),
}

/// The queue of each running query, by the ID of its command.
#[derive(Default)]
pub(super) struct RunningQueries {
    queues: BTreeMap<CommandId, EventSender<QueryPart>>,
}

impl RunningQueries {
    /// Adds a query to a cluster of so many members.
    pub(super) fn insert(&mut self, id: CommandId, mut queue: EventSender<QueryPart>, members: usize) {
        // An ack and a response from each member, and the end.
        queue.set_capacity(2 * (members + JOINING_MAX) + 1);
        self.queues.insert(id, queue);
    }

    /// Passes a reply on. Removes a query whose caller is gone.
    pub(super) fn deliver(&mut self, id: CommandId, reply: QueryReply) {
        let Some(queue) = self.queues.get(&id) else { return };
        if !queue.send(QueryPart::Reply(reply)) {
            self.remove(id);
        }
    }

    /// Reports the end of a query, and removes it.
    pub(super) fn end(&mut self, id: CommandId, outcome: QueryOutcome) {
        if let Some(queue) = self.queues.remove(&id) {
            queue.send(QueryPart::End(outcome));
        }
    }

    /// Removes a query, if the command with this ID is one.
    pub(super) fn remove(&mut self, id: CommandId) {
        self.queues.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::subscription::{self, Overflow};

    const ID: CommandId = CommandId(1);

    #[test]
    fn queue_holds_two_replies_of_each_member_until_its_caller_is_gone() {
        let mut queries = RunningQueries::default();
        let (queue, results) = subscription::queue(0, Overflow::unreported());
        queries.insert(ID, queue, 1000);

        for _ in 0..2000 {
            queries.deliver(ID, QueryReply::Ack { from: "a".into() });
        }
        assert_eq!(results.dropped(), 0);

        drop(results);
        queries.deliver(ID, QueryReply::Ack { from: "a".into() });
        assert!(queries.queues.is_empty());
    }
}
