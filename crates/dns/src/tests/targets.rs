//! The targets of SRV records, after their instances or members are gone.

use std::sync::Arc;
use std::time::Duration;

use domain::base::Message;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::testing::{catalog, member};

use super::consul::{assert_answers, zone_with};
use super::{SERVER, UDP, outside, query, records, scratch};
use crate::recent_targets::HOLD_TIME;
use crate::response::{Scratch, respond};

/// The records of the answer, or else its response code.
fn answer(catalog: &Arc<Catalog>, scratch: &mut Scratch, question: &str) -> String {
    let zone = zone_with("serf", "dc1", catalog);
    let response = respond(&zone, &query(question, None), UDP, SERVER, scratch, || &[], &mut outside);
    let response = Message::from_octets(response.expect("a response")).expect("a header");

    let records = records(response.answer().expect("a section"));
    if records.is_empty() { response.opt_rcode().to_string() } else { records.join(", ") }
}

#[test]
fn name_of_an_address_needs_no_instance_and_no_cluster() {
    let drained = catalog(&["a 10.0.0.1 alive | web 80 address=10.9.9.9 drained"]);
    let joining = Catalog::new("a".into(), &[member("a 10.0.0.1 alive")], true);
    let cases = [
        ("0A090909.addr.serf A", "NOERROR 10.9.9.9"),
        ("0a090909.addr.serf AAAA", "NOERROR"),
        ("fd000000000000000000000000000009.addr.serf AAAA", "NOERROR fd00::9"),
    ];

    for catalog in [drained, joining] {
        assert_answers(&zone_with("serf", "dc1", &catalog), &cases);
    }
}

#[test]
fn name_of_a_member_that_is_gone_resolves_while_a_client_may_hold_the_record() {
    let before = catalog(&["a 10.0.0.1 alive", "B 10.0.0.2 alive | web 80", "c 10.0.0.3 alive | db 5432"]);

    for (service, target) in
        [("web.service.serf", "b.node.serf"), ("web.service.consul", "b.Node.dc1.consul")]
    {
        for gone in ["B 10.0.0.2 leaving | web 80", "B 10.0.0.2 left", "d 10.0.0.4 alive"] {
            let (after, mut scratch) = (catalog(&["a 10.0.0.1 alive", gone]), scratch());
            let (start, question) = (std::time::Instant::now(), format!("{target} A"));
            scratch.recent_targets.advance_to(start);
            answer(&before, &mut scratch, &format!("{service} SRV"));

            scratch.recent_targets.advance_to(start + HOLD_TIME - Duration::from_secs(1));
            assert_eq!(answer(&after, &mut scratch, &question), "10.0.0.2", "{gone}");
            assert_eq!(answer(&after, &mut scratch, "c.node.serf A"), "NXDOMAIN", "no answer pointed to it");
            assert_eq!(answer(&after, &mut scratch, &format!("{service} A")), "NXDOMAIN");

            scratch.recent_targets.advance_to(start + HOLD_TIME);
            assert_eq!(answer(&after, &mut scratch, &question), "NXDOMAIN", "{gone}");
        }
    }
}

#[test]
fn member_that_has_moved_has_its_new_address_at_once() {
    let mut scratch = scratch();
    answer(&catalog(&["a 10.0.0.1 alive | web 80"]), &mut scratch, "web.service.serf SRV");

    assert_eq!(answer(&catalog(&["a 10.0.0.7 alive"]), &mut scratch, "a.node.serf A"), "10.0.0.7");
}
