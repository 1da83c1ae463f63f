//! Reports the services that only listen on loopback, and announces that if other instances can take their place.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serfdom_discovery::problems::Problem;
use serfdom_discovery::service::Service;
use serfdom_support::text::logged_name;
use tokio::time::sleep;

use crate::core::Core;
use crate::core::local::loopback;
use crate::problems::{Fault, Source};

/// The time between two looks at the listeners while the services don't change.
pub(super) const LISTENERS_INTERVAL: Duration = Duration::from_secs(10);
/// Limits the looks while they keep changing.
const CHANGE_PAUSE: Duration = Duration::from_secs(2);
/// Most instances that one look connects to, for each service that only listens on loopback.
const DIALS_MAX: usize = 16;

impl Core {
    /// Looks at the start, after each change of the services, and until a finding has ended. It never returns.
    pub(super) async fn follow_listeners(&self) {
        let mut announcements = self.local.announcements();
        loop {
            let has_findings = self.review_listeners().await;
            sleep(CHANGE_PAUSE).await;
            tokio::select! {
                _ = announcements.changed() => {}
                () = sleep(LISTENERS_INTERVAL), if has_findings => {}
            }
        }
    }

    /// Returns whether a service only listens on loopback. One that is drained or failing may still be starting.
    pub(super) async fn review_listeners(&self) -> bool {
        let announcement = self.local.announcement();
        let services = announcement.services.iter().map(Arc::as_ref);
        let serving: Vec<_> = services.filter(|service| service.verdict().is_empty()).collect();
        let hidden = loopback::hidden(&serving, &self.serf).await;

        for service in serving {
            // An instance with a loopback address is local on purpose.
            let is_hidden =
                hidden.iter().any(|(it, endpoint)| it.id == service.id && !endpoint.ip().is_loopback());
            let is_replaced = is_hidden && self.has_accepting_instance(service).await;
            if is_replaced != service.details().is_loopback_only {
                self.local.set_loopback_only(&service.id, is_replaced);
            }
        }

        let has_findings = !hidden.is_empty();
        self.reports().set(Source::Listeners, hidden.into_iter().map(fault));
        has_findings
    }

    /// Only a connection proves it: an instance that announces nothing may be starting, or may not have looked yet.
    async fn has_accepting_instance(&self, service: &Service) -> bool {
        let catalog = self.catalog().listed();
        let others = catalog.instances(|node, it| {
            node.is_alive() && it.name == service.name && !it.details().is_loopback_only
        });
        let endpoints = others.iter().filter_map(|it| it.endpoint()?.parse::<SocketAddr>().ok());
        let endpoints = Vec::from_iter(endpoints.filter(|it| !it.ip().is_loopback()).take(DIALS_MAX));

        join_all(endpoints.into_iter().map(loopback::accepts)).await.contains(&true)
    }

    /// A warning for the client that has just registered this service, if it only listens on loopback.
    pub(crate) async fn loopback_warning(&self, id: &str) -> Option<String> {
        let announcement = self.local.announcement_of(id)?;
        let service: &Service = &announcement.services[0];
        let found = loopback::hidden(&[service], &self.serf).await.pop()?;
        let Problem { problem, remedy, .. } = fault(found).problem();
        Some(format!("{problem} {}", remedy.trim_end_matches('.')))
    }
}

fn fault((service, endpoint): (&Service, SocketAddr)) -> Fault {
    Fault::LoopbackListener { service: logged_name(service.name.as_bytes()), endpoint: endpoint.to_string() }
}
