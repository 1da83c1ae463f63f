//! Warns of names, tags and services of members that cannot be used as they are.

use log::Level;
use serfdom::Name;
use serfdom::proto::vec_map::VecMap;
use serfdom_discovery::names::{LABEL_MAX, stable_hash};
use serfdom_discovery::node::Node;
use serfdom_discovery::tags::tag_warning;
use serfdom_support::logging::log_limiter::LogLimiter;
use serfdom_support::text::logged_name;

use crate::telemetry::Telemetry;

/// The current warnings. Each is logged only when it is new.
pub(super) struct Warnings {
    telemetry: Telemetry,
    serves_dns: bool,
    log: LogLimiter,
    /// The hashes of the warnings of each member that has some.
    current: VecMap<(Name, Subject), Vec<u64>>,
    count: usize,
}

/// The two are found at different times: a host name is known only after all changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Node,
    Announcement,
}

impl Warnings {
    pub(super) fn new(telemetry: Telemetry, serves_dns: bool) -> Self {
        let log = LogLimiter::new("agent", Level::Warn);
        Self { telemetry, serves_dns, log, current: VecMap::new(), count: 0 }
    }

    /// Examines a node that has changed. `None` if it was removed.
    pub(super) fn set_node(&mut self, id: &Name, node: Option<&Node>) {
        let live = node.filter(|node| node.is_alive());
        let warnings = live.map(|node| self.examine(node)).unwrap_or_default();
        self.replace(id, Subject::Node, &warnings);
    }

    /// Takes what is wrong with the announcement of a member.
    pub(super) fn set_announcement(&mut self, id: &Name, problems: &[String]) {
        self.replace(id, Subject::Announcement, problems);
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
