//! Collects the parts of the page for Prometheus.

use std::sync::Arc;

use serfdom_support::text::lossy;

use super::Core;
use crate::history::CheckErrors;
use crate::telemetry::cluster::ClusterView;

impl Core {
    /// Returns a function that formats all metrics. It takes long in a large cluster, and can run on another thread.
    /// Neither waits for the cluster, so an agent that cannot join still has metrics.
    pub async fn metrics_page(self: &Arc<Self>) -> impl FnOnce() -> String + Send + use<> {
        let catalog = self.catalog.current().await;

        let mut cluster = ClusterView::of(&self.serf);
        cluster.problems = self.problems(CheckErrors::Omitted).await.unwrap_or_default();
        cluster.failing_files = self.template_failures.by_file().into_iter().map(|(file, _)| file).collect();
        for (member, outages) in self.history.flapping_members() {
            cluster.add_flapping(lossy(member.as_bytes()), outages);
        }

        let telemetry = self.telemetry.clone();
        move || telemetry.page(cluster, &catalog)
    }
}
