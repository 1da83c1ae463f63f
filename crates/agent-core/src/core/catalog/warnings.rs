//! Warns of names, tags and services of members that cannot be used as they are.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use log::Level;
use serfdom::Name;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::names::{LABEL_MAX, stable_hash};
use serfdom_discovery::node::Node;
use serfdom_discovery::service::announcement::Problem;
use serfdom_discovery::tags::tag_warning;
use serfdom_discovery::view::View;
use serfdom_support::logging::log_limiter::LogLimiter;
use serfdom_support::text::logged_name;

use crate::telemetry::Telemetry;

/// Most invalid records of one member that are logged and counted.
const RECORDS_MAX: usize = 256;

/// The current warnings. Each is logged only when it is new.
pub(super) struct Warnings {
    telemetry: Telemetry,
    serves_dns: bool,
    log: LogLimiter,
    /// The hashes of the warnings of each member that has some.
    current: BTreeMap<(Name, Subject), Vec<u64>>,
    count: usize,
    examined: Arc<Catalog>,
}

/// The two are found at different times: a host name is known only after all changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Node,
    Announcement,
}

impl Warnings {
    pub(super) fn new(telemetry: Telemetry, serves_dns: bool, empty: Arc<Catalog>) -> Self {
        let log = LogLimiter::new("agent", Level::Warn);
        Self { telemetry, serves_dns, log, current: BTreeMap::new(), count: 0, examined: empty }
    }

    /// Examines the nodes that have changed since the last call.
    pub(super) fn examine_nodes(&mut self, catalog: Arc<Catalog>) {
        if Arc::ptr_eq(&catalog, &self.examined) {
            return;
        }
        let older = mem::replace(&mut self.examined, catalog.clone());
        let changes = catalog.changes_since(&older);

        for &slot in &changes {
            if let Some(old) =
                older.at(slot).filter(|old| catalog.at(slot).is_none_or(|new| new.id != old.id))
            {
                self.replace(&old.id, Subject::Node, &[]);
            }
        }
        for node in changes.into_iter().filter_map(|slot| catalog.at(slot)) {
            let warnings = if node.is_alive() { self.examine(node) } else { Vec::new() };
            self.replace(&node.id, Subject::Node, &warnings);
        }
    }

    pub(super) fn examine_announcement(&mut self, id: &Name, view: &View) {
        // The doctor reports what is beyond a role, with the command that allows it.
        let invalid =
            view.problems(id).filter(|it| view.is_alive(id) && !matches!(it, Problem::BeyondRole(_)));
        let warnings: Vec<_> = invalid.take(RECORDS_MAX).map(ToString::to_string).collect();
        self.replace(id, Subject::Announcement, &warnings);
    }

    fn replace(&mut self, id: &Name, subject: Subject, warnings: &[String]) {
        let known = self.current.remove(&(id.clone(), subject)).unwrap_or_default();
        if known.is_empty() && warnings.is_empty() {
            return;
        }

        let mut hashes = Vec::new();
        for warning in warnings {
            let hash = stable_hash(&[warning.as_bytes()]);
            if !known.contains(&hash) {
                self.log.log(format_args!("member '{}': {warning}", logged_name(id.as_bytes())));
            }
            hashes.push(hash);
        }

        self.count = self.count + hashes.len() - known.len();
        self.telemetry.count(|agent| agent.unusable_member_values = self.count as u64);
        if !hashes.is_empty() {
            self.current.insert((id.clone(), subject), hashes);
        }
    }

    fn examine(&self, node: &Node) -> Vec<String> {
        let mut warnings = Vec::new();
        if node.hostname != node.name {
            warnings.push(format!("the name is not a valid and unique host name; using {}", node.hostname));
        }

        for (key, value) in node.tags.iter() {
            if let Some(warning) = tag_warning(key, value) {
                warnings.push(warning);
            } else if self.serves_dns && key.len().max(value.len()) > LABEL_MAX {
                let key = logged_name(key.as_bytes());
                warnings.push(format!(
                    "tag '{key}' has no DNS name: its key or value is longer than {LABEL_MAX} bytes"
                ));
            }
        }
        warnings
    }
}
