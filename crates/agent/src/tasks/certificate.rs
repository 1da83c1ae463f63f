//! Loads a renewed TLS certificate, and reports one that expires. Tools such as cert-manager only replace the files.

use std::time::{Duration, UNIX_EPOCH};

use serfdom_agent_core::problems::{Fault, Source};
use serfdom_agent_core::telemetry::Telemetry;
use serfdom_config::certificate::Certificate;
use serfdom_http::TlsSetter;
use serfdom_support::text::rfc3339;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(5);
/// Automatic renewals usually come 30 days before the expiry, so by now they have failed.
const NOTICE_SECONDS: u64 = 14 * 24 * 3600;
/// A short-lived certificate is usually renewed when a third of its lifetime is left, so it gets a notice of a fifth.
const NOTICE_DIVISOR: u64 = 5;

/// It has no task while the agent serves no TLS.
pub(crate) struct CertificateWatch {
    listeners: Vec<TlsSetter>,
    telemetry: Telemetry,
    task: JoinSet<()>,
}

impl CertificateWatch {
    /// The listeners have this certificate already.
    pub(crate) fn start(
        listeners: Vec<TlsSetter>,
        telemetry: Telemetry,
        certificate: Option<Certificate>,
    ) -> Self {
        let mut watch = Self { listeners, telemetry, task: JoinSet::new() };
        watch.follow(certificate);
        watch
    }

    pub(crate) fn replace(&mut self, certificate: Option<Certificate>) {
        install(&self.listeners, certificate.as_ref());
        self.follow(certificate);
    }

    fn follow(&mut self, certificate: Option<Certificate>) {
        let certificate = certificate.filter(|_| !self.listeners.is_empty());
        report(&self.telemetry, certificate.as_ref(), None);

        self.task = JoinSet::new();
        if let Some(certificate) = certificate {
            self.task.spawn(run(certificate, self.listeners.clone(), self.telemetry.clone()));
        }
    }
}

async fn run(mut certificate: Certificate, listeners: Vec<TlsSetter>, telemetry: Telemetry) {
    let mut failures = 0_u64;
    loop {
        sleep(INTERVAL).await;
        let current = certificate.clone();
        let Ok(result) = spawn_blocking(move || current.renewed()).await else { return };
        failures = if result.is_ok() { 0 } else { failures + 1 };

        let mut fault = None;
        match result {
            Ok(Some(renewed)) => {
                certificate = renewed;
                install(&listeners, Some(&certificate));
            }
            // A renewal replaces two files, so the first failure may fall between them.
            Err(error) if failures >= 2 => {
                if failures == 2 {
                    log::warn!(target: "agent.http", "keeping the old TLS certificate: {error}");
                }
                fault = Some(Fault::CertificateUnusable { error: error.to_string(), remedy: error.remedy() });
            }
            _ => {}
        }
        report(&telemetry, Some(&certificate), fault);
    }
}

fn install(listeners: &[TlsSetter], certificate: Option<&Certificate>) {
    for set in listeners {
        set(certificate.map(|certificate| certificate.server.clone()));
    }
}

fn report(telemetry: &Telemetry, certificate: Option<&Certificate>, unusable: Option<Fault>) {
    telemetry.count(|agent| agent.certificate_expiry = certificate.map(|certificate| certificate.not_after));
    telemetry.reports().set(Source::Certificate, certificate.and_then(fault_of).into_iter().chain(unusable));
}

fn fault_of(&Certificate { ref path, not_before, not_after, .. }: &Certificate) -> Option<Fault> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let file = path.display().to_string();
    let date = |seconds| rfc3339(UNIX_EPOCH + Duration::from_secs(seconds)).replace(".000", "");

    if now > not_after {
        Some(Fault::CertificateExpired { file, date: date(not_after) })
    } else if now < not_before {
        Some(Fault::CertificateEarly { file, date: date(not_before) })
    } else {
        let notice = NOTICE_SECONDS.min((not_after - not_before) / NOTICE_DIVISOR);
        (not_after - now < notice).then(|| Fault::CertificateExpiring { file, date: date(not_after) })
    }
}
