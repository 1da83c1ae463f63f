//! The services and checks that members announce. Any member can write these records.

use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::announcement::{Announcement, checks_record, service_key};
use serfdom_discovery::testing::node;

/// Input: two lines for each member, with the record of its service and that of its node's checks.
///
/// Whatever they say, suspicions never leave a service without an instance.
pub fn announcements(bytes: &[u8]) {
    let lines: Vec<_> = bytes.split(|byte| *byte == b'\n').collect();
    let nodes = lines.chunks(2).zip(1..=u8::MAX).map(|(records, number)| announcing(number, records));
    let catalog = Catalog::of_nodes("n1".into(), nodes, false);

    let is_served = |catalog: &Catalog| {
        catalog.instances(|_, service| service.name == "web").iter().any(Instance::is_available)
    };
    assert_eq!(is_served(&catalog), is_served(&catalog.without_suspicions()));
}

fn announcing(number: u8, records: &[&[u8]]) -> Node {
    let keys = [service_key("web"), checks_record(Vec::new(), false).0];

    let mut announcement = Announcement::default();
    for (key, record) in keys.iter().zip(records) {
        if let Err(problem) = announcement.apply(key, Some(record), None) {
            assert!(!problem.to_string().contains(char::is_control), "it goes into the log");
        }
    }
    node(&format!("n{number} 10.0.0.{number} alive")).with_announcement(announcement)
}

pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let web = |check: &str| format!(r#"{{"id":"web","name":"web","port":80,"weight":1,"checks":[{check}]}}"#);
    let refused = r#"{"name":"http","suspect":{"symptom":"refused","closed_ports":[80]},"error":"refused"}"#;
    let slow = r#"{"name":"http","suspect":{"symptom":"timeout"}}"#;
    let failing = r#"{"name":"http","failing":true}"#;

    let seeds = [
        ("all_refused", format!("{0}\n[]\n{0}\n[]", web(refused))),
        ("last_is_slow", format!("{}\n[]\n{}\n[]", web(failing), web(slow))),
        ("suspect_node", format!("{0}\n[{refused}]\n{0}\n[{slow}]", web(""))),
    ];
    seeds.map(|(name, text)| (name.to_owned(), text.into())).into()
}
