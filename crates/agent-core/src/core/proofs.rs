//! Gathers the [proof](serfdom_discovery::deploy::proof) that a deploy wants, as a part of a test of this node.

use std::sync::Arc;

use futures_util::future::join_all;
use serfdom::Serf;
use serfdom_checks::{follow_redirects, is_http};
use serfdom_discovery::check::service::{ServiceCheck, public_line};
use serfdom_discovery::check::{Outcome, Redirect};
use serfdom_discovery::deploy::listing::describe_failure;
use serfdom_discovery::deploy::proof::Proof;
use serfdom_discovery::deploy::{Deployment, Stage};
use serfdom_discovery::service::{CheckStatus, Service};

use super::local::handle::LocalNode;
use super::local::listening::{closed_port, is_listening};

/// The attempt that a test has made for a check of a service.
pub(super) struct Attempt {
    /// The ID of the service.
    pub(super) id: String,
    pub(super) check: ServiceCheck,
    pub(super) outcome: Outcome,
}

/// The proofs of those services that have a `deploy` command.
pub(super) async fn gather(
    services: &[Arc<Service>],
    attempts: &[Attempt],
    local: &LocalNode,
    serf: &Serf,
) -> Vec<Proof> {
    let mut proofs = Vec::new();
    for service in services {
        if let Some(deployment) = Deployment::of(service) {
            proofs.push(of_instance(service, deployment.stage, attempts, local, serf));
        }
    }
    join_all(proofs).await
}

async fn of_instance(
    service: &Service,
    stage: Stage,
    attempts: &[Attempt],
    local: &LocalNode,
    serf: &Serf,
) -> Proof {
    let mut proof = Proof { service: service.lower_name(), ..Proof::default() };
    if !service.checks.is_empty() {
        add_redirects(&mut proof, &service.id, attempts).await;
        return proof;
    }

    let is_open = is_listening(service, serf).await;
    proof.has_port = is_open || local.was_listening(service);
    if proof.has_port && !is_open && stage == Stage::Running {
        proof.closed_port = Some(closed_port(service));
    }
    proof
}

async fn add_redirects(proof: &mut Proof, id: &str, attempts: &[Attempt]) {
    let mut has_page = false;
    for Attempt { id: owner, check, outcome } in attempts {
        let Some(request) = check.attempts() else { continue };
        if owner != id || !is_http(request) || outcome.status == CheckStatus::Failing {
            continue;
        }

        let last = match outcome.redirect {
            Some(Redirect::Within) => follow_redirects(request).await,
            _ => outcome.clone(),
        };
        if last.status == CheckStatus::Failing {
            let error = format!("{} after a redirect", check.public_error(&last.output));
            proof.broken_page = Some(describe_failure(&check.name, &error));
        } else if let Some(Redirect::Away(target)) = &last.redirect {
            proof.redirect =
                Some(format!("check '{}' only gets a redirect to {}", check.name, public_line(target)));
        } else {
            has_page = true;
        }
    }

    // A server may well send port 80 to HTTPS, and have a check for each.
    if has_page {
        proof.redirect = None;
    }
}
