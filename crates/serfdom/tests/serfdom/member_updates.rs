//! Following the members in steps, on tokio's paused clock.

use std::collections::BTreeMap;

use serfdom::transport::Memory;
use serfdom::{MemberUpdate, MemberUpdates, Serf, Status};

use crate::cluster::addr;
use crate::virtual_time::{config, start};
use crate::within;

/// A copy of the members that only updates change.
struct Index {
    updates: MemberUpdates,
    members: BTreeMap<String, MemberUpdate>,
}

impl Index {
    fn of(node: &Serf) -> Self {
        Self { updates: node.member_updates(), members: BTreeMap::new() }
    }

    /// Applies updates until the condition holds for a member. Only the signal ends a wait.
    async fn until(&mut self, member: &Serf, condition: impl Fn(Option<&MemberUpdate>) -> bool) {
        loop {
            let next_change = self.updates.next_change();
            for update in self.updates.take(usize::MAX) {
                match update.member {
                    Some(_) => self.members.insert(update.name.to_string(), update),
                    None => self.members.remove(&update.name.to_string()),
                };
            }
            if condition(self.members.get(&member.name().to_string())) {
                return;
            }
            within(next_change).await.unwrap();
        }
    }
}

fn has_status(status: Status) -> impl Fn(Option<&MemberUpdate>) -> bool {
    move |update| update.and_then(|update| update.member.as_ref()).is_some_and(|it| it.status == status)
}

async fn cluster(network: &Memory, size: u8) -> Vec<Serf> {
    let mut nodes: Vec<Serf> = Vec::new();
    for host in 1..=size {
        let node = start(config(network, host)).await;
        if let Some(first) = nodes.first() {
            node.join([addr(first)]).await.unwrap();
        }
        nodes.push(node);
    }
    nodes
}

#[tokio::test(start_paused = true)]
async fn updates_follow_a_member_from_its_join_to_its_removal() {
    let nodes = cluster(&Memory::new(), 3).await;
    let (mut index, peer) = (Index::of(&nodes[0]), &nodes[1]);
    index.until(peer, has_status(Status::Alive)).await;

    peer.set_tag("role", "web").await.unwrap();
    index.until(peer, |update| update.unwrap().member.as_ref().unwrap().tags().contains_key("role")).await;

    peer.member_states().set("shards", "0-63").await.unwrap();
    index.until(peer, |update| update.unwrap().state.text("shards") == Some("0-63")).await;

    peer.shutdown().await;
    index.until(peer, has_status(Status::Failed)).await;
    index.until(peer, |update| update.unwrap().state.text("shards") == Some("0-63")).await;

    nodes[0].force_leave_and_prune(peer.name()).await.unwrap();
    index.until(peer, |update| update.is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn leaving_member_is_an_update() {
    let nodes = cluster(&Memory::new(), 2).await;
    let mut index = Index::of(&nodes[0]);
    index.until(&nodes[0], has_status(Status::Alive)).await;

    let (left, ()) = tokio::join!(nodes[0].leave(), index.until(&nodes[0], has_status(Status::Leaving)));

    left.unwrap();
    index.until(&nodes[0], has_status(Status::Left)).await;
}

#[tokio::test(start_paused = true)]
async fn members_are_taken_in_steps_and_only_once() {
    let nodes = cluster(&Memory::new(), 3).await;
    let updates = nodes[0].member_updates();

    let steps = [2, 2, 2].map(|max| updates.take(max).len());

    assert_eq!(steps, [2, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn member_that_comes_and_goes_between_two_reads_is_no_update() {
    let network = Memory::new();
    let nodes = cluster(&network, 2).await;
    let updates = nodes[0].member_updates();
    updates.take(usize::MAX);

    let guest = start(config(&network, 9)).await;
    guest.join([addr(&nodes[0])]).await.unwrap();
    guest.leave().await.unwrap();
    guest.shutdown().await;
    nodes[0].force_leave_and_prune(guest.name()).await.unwrap();
    crate::until(|| nodes[0].member(guest.name()).is_none()).await;

    assert!(updates.take(usize::MAX).iter().all(|update| update.name != *guest.name()));
}
