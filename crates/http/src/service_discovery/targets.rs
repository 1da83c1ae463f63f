//! Members as targets: selected by their tags, with a port from their tags.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serfdom_discovery::node::Node;
use serfdom_discovery::outages;
use serfdom_discovery::selector::Selector;
use serfdom_discovery::tags::parse_port;

use crate::error::{ApiResult, bad_request};

/// A selected member, with the address of its service.
pub(super) struct Target<'a> {
    pub(super) node: &'a Node,
    pub(super) endpoint: SocketAddr,
}

/// The members that a client selects, and their port.
pub(super) struct Endpoints {
    pub(super) selector: Selector,
    /// A number, or the name of a service.
    port: String,
}

impl Endpoints {
    pub(super) fn parse(selector: &str, port: &str) -> ApiResult<Self> {
        let selector =
            if selector.is_empty() { Selector::default() } else { selector.parse().map_err(bad_request)? };

        let is_number = port.parse::<i128>().is_ok();
        if is_number && parse_port(port).is_none() {
            return Err(bad_request(format!("invalid port {port}: give a name, or 1 to 65535")));
        }
        Ok(Self { selector, port: port.to_owned() })
    }

    /// A member with its address, if the member is selected and has the port.
    pub(super) fn of<'n>(&self, node: &'n Node) -> Option<Target<'n>> {
        if !node.matches(&self.selector) {
            return None;
        }
        let port = parse_port(&self.port).or_else(|| node.port(&self.port))?;
        Some(Target { node, endpoint: SocketAddr::new(node.ip, port) })
    }
}

/// The names of the unreachable and suspect members that leave these targets.
pub(super) fn withdrawn<'a>(targets: &[Target<'a>]) -> BTreeSet<&'a str> {
    let available = targets.iter().filter(|target| target.node.is_available());
    outages::withdrawn(available.map(|target| (target.node.name.as_str(), target.node.rank())))
}
