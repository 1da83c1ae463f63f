//! The services that the containers of an inventory ask for.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serfdom_agent::remote::services::validate;
use serfdom_client::remote::services::ServiceSettings;

use super::container::State;
use super::inventory::{End, Entry, Inventory};
use super::parser::parse;

#[derive(Default)]
pub(super) struct Plan {
    /// By their IDs.
    pub(super) services: BTreeMap<String, Wanted>,
    /// The recent ends of containers, by [`Wanted::container_id`].
    pub(super) ends: BTreeMap<String, End>,
    /// Why containers or services are left out.
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Whether a service that is not in the plan has no container.
    pub(super) is_complete: bool,
}

pub(super) struct Wanted {
    /// The name of the container.
    pub(super) container: String,
    /// Its ID as `docker ps` shows it. Unlike the name, it never changes.
    pub(super) container_id: String,
    pub(super) state: State,
    pub(super) service: ServiceSettings,
    pub(super) endpoint: SocketAddr,
}

impl Plan {
    /// `node` is the address of the agent's member.
    pub(super) fn new(inventory: &Inventory, node: IpAddr) -> Self {
        // Of two containers with one ID, the older keeps it until it stops.
        let mut entries: Vec<_> = inventory.entries().collect();
        entries.sort_by_key(|entry| (entry.state == State::Stopping, entry.started_at));

        let mut plan = Self { is_complete: inventory.is_complete, ..Self::default() };
        for entry in entries {
            plan.add(entry, node);
        }
        for (id, end) in inventory.ends() {
            plan.ends.insert(format!("{id:.12}"), end);
        }
        plan
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.errors.iter().chain(&self.warnings).cloned()
    }

    fn add(&mut self, Entry { id: container_id, container, state, .. }: Entry<'_>, node: IpAddr) {
        let name = container.name();
        let parsed = match parse(container, node, validate) {
            Ok(parsed) => parsed,
            Err(error) => return self.errors.push(format!("container '{name}' is not registered: {error}")),
        };
        self.warnings.extend(parsed.warnings.iter().map(|warning| format!("container '{name}': {warning}")));
        self.errors.extend(
            parsed.unrouted.map(|error| format!("container '{name}' is hidden from Traefik: {error}")),
        );

        for service in parsed.services {
            let id = service.id.clone();
            match self.services.get(&id) {
                Some(_) if state == State::Stopping => {}
                Some(Wanted { container: other, .. }) => self.errors.push(format!(
                    "container '{name}' is not registered: container '{other}' has the ID '{id}'; change the label SERVICE_ID"
                )),
                None => {
                    let endpoint = SocketAddr::new(service.address.unwrap_or(node), service.port);
                    let (container, container_id) = (name.to_owned(), format!("{container_id:.12}"));
                    self.services.insert(id, Wanted { container, container_id, state, service, endpoint });
                }
            }
        }
    }
}
