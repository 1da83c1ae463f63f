//! The multicast DNS code of the agent.

#[allow(dead_code, reason = "the agent uses more of it")]
#[path = "../../crates/agent/src/tasks/mdns/service.rs"]
mod service;

use service::Service;

fn member(name: &str, port: u16) -> Service {
    Service::new("prod", name, "vm", ([127, 0, 0, 1], port).into()).expect("a short name")
}

/// Input: a multicast DNS message. A member answers it, and reads the members in it.
pub fn mdns(bytes: &[u8]) {
    let member = member("web.1", 7946);
    if let Ok(Some(answer)) = member.answer(bytes) {
        assert!(member.members(&answer).is_ok(), "an answer cannot be read");
    }
    if let Ok(found) = member.members(bytes) {
        assert!(found.addresses.len() + found.follow_ups.len() <= bytes.len());
    }
}

/// A query and its answer.
pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let query = member("web.1", 7946).query();
    let answer = member("db-1", 7947).answer(&query).expect("well formed").expect("both are in one cluster");
    vec![("question".to_owned(), query), ("answer".to_owned(), answer)]
}
