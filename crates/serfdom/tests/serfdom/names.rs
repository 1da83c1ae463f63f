//! Name conflicts between two nodes.

use serfdom::{Closed, Error, Event, Events, NodeState, Serf, Status};

use crate::cluster::{addr, becomes, config, start};
use crate::{on_both, within};

/// Waits until the node has shut down, and returns its last event.
async fn last(mut events: Events) -> Option<Event> {
    let mut last = None;
    while let Some(event) = within(events.recv()).await {
        last = Some(event);
    }
    last
}

#[test]
fn later_node_loses_name_conflict_and_shuts_down() {
    on_both(async || {
        let (a, first) = (start("a", "127.0.0.1:0").await, start("dup", "127.0.0.2:0").await);
        within(first.join([addr(&a)])).await.unwrap();
        becomes(&a, "dup", Some(Status::Alive)).await;
        // Members have one second to answer the conflict query. If that is too short on a slow machine, the
        // query is repeated.
        let mut config = config("dup", "127.0.0.3:0");
        config.query_timeout_mult = 50;
        let (second, events) = Serf::start(config).await.unwrap();
        within(async {
            let closed = second.closed();
            tokio::pin!(closed);
            loop {
                tokio::select! {
                    () = &mut closed => break,
                    joined = second.join([addr(&a)]) => {
                        // Each join can detect the conflict.
                        if joined == Err(Error::Closed(Closed)) {
                            break;
                        }
                    }
                }
            }
        })
        .await;
        assert_eq!(second.state(), NodeState::Shutdown);
        second.closed().await;
        assert_eq!(
            [first.close_reason(), second.close_reason()],
            [None, Some(serfdom::CloseReason::NameLost)]
        );
        let Some(Event::NameLost { ours: 0, all: 1 }) = last(events).await else { panic!("another end") };
        assert_eq!(first.state(), NodeState::Alive);
        assert_eq!(a.member("dup").unwrap().addr, *first.advertise_addr());
    });
}
