//! The one list of problems: what this agent sees of the cluster, and what each member says about itself.

mod announcement;
pub(super) mod own;

use std::collections::BTreeSet;
use std::sync::Arc;

use serfdom::proto::trees::CollectTree;
use serfdom::{Name, Status};
use serfdom_client::remote::problems::Problem;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::local::actions::Omission;
use serfdom_discovery::loopback::loopback_services;
use serfdom_discovery::shell::shell_argument;
use serfdom_support::confirmation::unlisted_absent;
use serfdom_support::task::unblock;
use tokio::sync::Mutex;
use tokio::task::JoinError;

use super::Core;
use super::catalog::warnings::tag_warning;
use super::trust::admitted;
use crate::doctor::known;
use crate::history::CheckErrors;
use crate::model::document::service_documents;
use crate::problems::{Fault, Source};

impl Core {
    /// The current problems, errors first. It sends nothing and doesn't wait for the cluster.
    pub(crate) async fn problems(self: &Arc<Self>, errors: CheckErrors) -> Result<Vec<Problem>, JoinError> {
        /// One list at a time limits the threads and the memory.
        static LISTING: Mutex<()> = Mutex::const_new(());

        self.review_disk().await;
        let listing = LISTING.lock().await;
        let (observations, shows_secrets) = (self.observations(), errors == CheckErrors::Included);
        let (core, catalog) = (self.clone(), self.catalog.current().await);

        unblock(move || {
            let _listing = listing;
            let mut all = core.service_problems(&catalog);
            all.extend(core.member_problems(&catalog));
            for mut item in core.health_problems(errors)().into_iter().filter(|item| !item.is_drain()) {
                if errors == CheckErrors::Omitted {
                    item.reason.clear();
                }
                all.push(Problem::of_item(&item, ""));
            }
            all.extend(known::problems(
                &core.serf,
                &core.telemetry,
                &core.catalog.locality(),
                observations,
                shows_secrets,
            ));

            let (mut problems, warnings): (Vec<_>, Vec<_>) = all.into_iter().partition(Problem::is_error);
            problems.extend(warnings);
            problems
        })
        .await
    }

    fn service_problems(&self, catalog: &Catalog) -> Vec<Problem> {
        if !catalog.serves_services() {
            return vec![Problem::services_unknown()];
        }

        let services = service_documents(&catalog.instances(|_, _| true));
        let mut problems: Vec<_> =
            services.iter().filter(|it| it.available == 0).map(Problem::unavailable).collect();

        let mut named: BTreeSet<String> = services.into_iter().map(|service| service.name).collect_tree();
        for (service, member) in self.history.departed_services() {
            if named.insert(service.clone()) {
                problems
                    .push(self.problem_of(&member, &Fault::ServiceGone { service, name: argument(&member) }));
            }
        }
        for (service, member) in self.history.lost_services() {
            if named.insert(service.clone()) {
                let word = shell_argument(&service, "NAME").to_owned();
                problems.push(self.problem_of(&member, &Fault::ServiceLost { service, word }));
            }
        }
        for (service, (node, address)) in loopback_services(catalog) {
            problems.push(self.problem_of(&node.id, &Fault::LoopbackService { service, address }));
        }
        problems
    }

    /// Ends the problems about a service that is gone.
    pub(crate) fn forget_service(&self, name: &str) {
        self.history.record_retirement(name);
        self.reports().set(Source::Omitted(Omission::Service(name.to_owned())), None);
    }

    fn member_problems(&self, catalog: &Catalog) -> Vec<Problem> {
        let down =
            |name: &Name, state| self.problem_of(name, &Fault::MemberDown { state, name: argument(name) });

        let mut problems: Vec<_> =
            unlisted_absent(&self.serf).iter().map(|name| down(name, "absent")).collect();
        for (member, condition) in self.serf.conditions() {
            match member.status {
                Status::Failed => problems.push(down(&member.name, "down")),
                Status::Alive if condition.is_unreachable => problems.push(down(&member.name, "unreachable")),
                Status::Alive if member.name != *self.name() => {
                    let announced = announcement::read(&self.serf, &member);
                    if !announced.is_empty() && admitted(&self.serf, member).is_some() {
                        problems.extend(announced);
                    }
                }
                _ => {}
            }
        }

        for node in catalog.nodes().filter(|node| node.is_alive()) {
            let warning = node.tags.iter().find_map(|(key, value)| tag_warning(key, value));
            problems.extend(warning.map(|text| self.problem_of(&node.id, &Fault::InvalidTag { text })));
        }
        problems
    }

    fn problem_of(&self, name: &Name, fault: &Fault) -> Problem {
        let address = self.serf.member(name).map(|member| member.addr.to_string());
        fault.problem(name.as_bytes(), address.unwrap_or_default())
    }
}

/// A member's name in a suggested command.
fn argument(name: &Name) -> String {
    shell_argument(&name.to_string(), "NAME").to_owned()
}
