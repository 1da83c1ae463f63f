//! Services whose address only works on their own machine.

use std::net::IpAddr;

use serfdom_proto::vec_map::VecMap;

use crate::catalog::Catalog;
use crate::node::Node;
use crate::service::Service;

/// The services that other machines are told to reach at a loopback address, each with one such member and that address.
/// A member that is on loopback itself belongs to a cluster on one machine.
pub fn loopback_services(catalog: &Catalog) -> VecMap<String, (&Node, String)> {
    let live = || catalog.nodes().filter(|node| node.is_alive() && !is_loopback(node.ip));
    let mut found = VecMap::new();
    if live().zip(live().skip(1)).all(|(one, other)| one.ip == other.ip) {
        return found;
    }

    for node in live() {
        for service in node.services.iter().filter(|service| is_on_loopback(service)) {
            found.entry(service.lower_name()).or_insert_with(|| (node, service.address_text()));
        }
    }
    found
}

fn is_on_loopback(service: &Service) -> bool {
    let last_label = service.host().and_then(|host| host.trim_end_matches('.').rsplit('.').next());
    service.address.is_some_and(is_loopback)
        || last_label.is_some_and(|it| it.eq_ignore_ascii_case("localhost"))
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::{catalog, node};

    fn found(catalog: &Catalog) -> Vec<String> {
        let all = loopback_services(catalog).into_iter();
        all.map(|(service, (node, address))| format!("{service} {} {address}", node.name)).collect()
    }

    #[test]
    fn each_form_of_loopback_counts_once_for_a_service() {
        let mut named = node("c 10.0.0.3 alive | db 1 | far 1");
        for (service, host) in named.services.iter_mut().zip(["Localhost", "localhost.example"]) {
            Arc::make_mut(service).details.get_or_insert_default().host = host.into();
        }
        let nodes = [
            node("a 10.0.0.1 alive | api 1 address=::1 | web 1 address=127.0.1.1"),
            node("b 10.0.0.2 alive | cache 1 address=::ffff:127.0.0.1 | web 1 address=127.0.0.1"),
            named,
        ];

        let wanted = ["api a ::1", "cache b ::ffff:127.0.0.1", "db c Localhost", "web a 127.0.1.1"];
        assert_eq!(found(&Catalog::of_nodes("a".into(), nodes, false)), wanted);
    }

    #[test]
    fn address_that_no_other_machine_gets_is_fine() {
        for members in [
            &["a 10.0.0.1 alive | web 1 address=127.0.0.1"][..],
            &["a 10.0.0.1 alive | web 1 address=127.0.0.1", "b 10.0.0.1 alive"],
            &["a 10.0.0.1 alive | web 1 address=127.0.0.1", "b 10.0.0.2 left"],
            &["a 127.0.0.1 alive | web 1 address=127.0.0.1", "b 127.0.0.2 alive"],
        ] {
            assert_eq!(found(&catalog(members)), [""; 0], "{members:?}");
        }
    }
}
