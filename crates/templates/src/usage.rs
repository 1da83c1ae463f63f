//! What templates have used of their cluster. Other changes then neither cause nor delay an update.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::node::{Node, is_unchanged};
use serfdom_discovery::service::Service;

use crate::query::{InstanceRow, MemberRow, Query};

/// Most bytes of names and keys that are kept, about 6,000. A template that computes more counts as using everything.
const BYTES_MAX: usize = 256 << 10;

/// What all renderings so far have asked for.
#[derive(Default)]
pub struct Usage(Mutex<Used>);

#[derive(Default)]
struct Used {
    has_members: bool,
    has_all_services: bool,
    /// In lower case.
    services: BTreeSet<String>,
    keys: BTreeSet<String>,
    prefixes: BTreeSet<String>,
    bytes: usize,
    /// The number of renderings in progress.
    renderings: usize,
    /// The catalog of the last rendering, until the next comparison.
    rendered: Option<Arc<Catalog>>,
}

/// A rendering in progress. It may still ask for something that has changed since its start.
pub(crate) struct Rendering(Arc<Usage>);

impl Rendering {
    pub(crate) fn begin(usage: &Arc<Usage>, catalog: &Arc<Catalog>) -> Self {
        let mut used = usage.lock();
        used.rendered = Some(catalog.clone());
        used.renderings += 1;
        Self(usage.clone())
    }

    pub(crate) fn record(&self, query: &Query) {
        let used = &mut *self.0.lock();
        let (set, text) = match query {
            Query::Members => return used.has_members = true,
            Query::Instances { name: None, .. } => return used.has_all_services = true,
            Query::Instances { name: Some(name), .. } => (&mut used.services, name.to_ascii_lowercase()),
            Query::Value { key } => (&mut used.keys, key.clone()),
            Query::Values { prefix } => (&mut used.prefixes, prefix.clone()),
        };

        let size = size_of::<String>() + text.len();
        if used.bytes < BYTES_MAX && set.insert(text) {
            used.bytes += size;
        }
    }
}

impl Drop for Rendering {
    fn drop(&mut self) {
        self.0.lock().renderings -= 1;
    }
}

impl Usage {
    /// Whether the change of a shared value may change a result.
    pub fn has_key(&self, changed: &str) -> bool {
        let used = self.lock();
        used.may_have_anything()
            || used.keys.contains(changed)
            || used.prefixes.iter().any(|prefix| changed.starts_with(prefix))
    }

    /// Whether a rendering has asked for members or their services.
    #[doc(hidden)]
    pub fn lists_members(&self) -> bool {
        let used = self.lock();
        used.has_members || used.has_all_services || !used.services.is_empty() || used.bytes >= BYTES_MAX
    }

    /// Whether a rendering has asked for the instances of this service.
    #[doc(hidden)]
    pub fn lists(&self, service: &Service) -> bool {
        let used = self.lock();
        used.has_all_services || used.services.contains(&service.lower_name()) || used.bytes >= BYTES_MAX
    }

    /// Whether the changes between two catalogs may change a result.
    pub fn differs_in(&self, old: &Catalog, new: &Catalog) -> bool {
        let used = self.lock();
        let wholes = |it: &Catalog| [it.knowledge().members.is_whole(), it.knowledge().services.is_whole()];
        let differs_at = |slot| used.differs_on([old, new].map(|catalog| catalog.at(slot).map(Arc::as_ref)));

        wholes(old) != wholes(new)
            // `serf render` may wait for a second member before it has asked for anything.
            || (old.nodes().len() > 1) != (new.nodes().len() > 1)
            || old.locality() != new.locality()
            || old.local_node().map(MemberRow::of) != new.local_node().map(MemberRow::of)
            || new.changes_since(old).into_iter().any(differs_at)
    }

    /// Like [`Self::differs_in`], for two samples. A rendering may have seen a change that was undone between them.
    pub fn is_outdated(&self, old: &Catalog, new: &Catalog) -> bool {
        let rendered = self.lock().rendered.take();
        self.differs_in(old, new) || rendered.is_some_and(|rendered| self.differs_in(&rendered, new))
    }

    fn lock(&self) -> MutexGuard<'_, Used> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Used {
    fn may_have_anything(&self) -> bool {
        self.renderings > 0 || self.bytes >= BYTES_MAX
    }

    /// Compares two versions of a member. It looks at each of their services once, however many the templates name.
    fn differs_on(&self, [old, new]: [Option<&Node>; 2]) -> bool {
        if self.may_have_anything() || (self.has_members && old.map(MemberRow::of) != new.map(MemberRow::of))
        {
            return true;
        }

        let (Some(old), Some(new)) = (old, new) else {
            return old.or(new).into_iter().flat_map(Instance::all_of).any(|it| self.has_service(it.service));
        };
        let row = |node, service: Option<&Arc<Service>>| {
            let used = service.map(Arc::as_ref).filter(|service| self.has_service(service));
            Instance::of(node, used).next().map(|instance| InstanceRow::of(&instance))
        };

        let is_same_member = new.has_member_of(old);
        let mut changed = new.services_since(old).filter(|pair| !(is_same_member && is_unchanged(*pair)));
        changed.any(|[before, after]| row(old, before) != row(new, after))
    }

    /// A template may pass the field `name` of an instance back, which can be a derived name.
    fn has_service(&self, service: &Service) -> bool {
        self.has_all_services
            || self.services.contains(&service.lower_name())
            || self.services.contains(&service.safe_name())
    }
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::testing::catalog;

    use super::*;

    fn service(name: &str) -> Query {
        Query::Instances { name: Some(name.into()), tag: None, member_tags: Vec::new(), only_available: true }
    }

    #[test]
    fn change_that_only_a_rendering_has_seen_counts_once() {
        let (usage, alive) = (Arc::default(), catalog(&["b 10.0.0.2 alive"]));
        Rendering::begin(&usage, &catalog(&["b 10.0.0.2 failed"])).record(&Query::Members);

        assert_eq!([(); 2].map(|()| usage.is_outdated(&alive, &alive)), [true, false]);
    }

    #[test]
    fn only_a_change_of_a_named_service_or_of_its_member_counts() {
        let with = |line| catalog(&["b 10.0.0.2 alive", line]);
        let (usage, before) = (Arc::default(), with("c 10.0.0.3 alive | api 1 | web 80"));
        Rendering::begin(&usage, &before).record(&service("WEB"));

        for (line, differs) in [
            ("c 10.0.0.3 alive | api 2 failing | db 3 | web 80", false),
            ("c 10.0.0.3 alive | web 80", false),
            ("c 10.0.0.3 alive | api 1 | web 81", true),
            ("c 10.0.0.3 alive | api 1", true),
            ("c 10.0.0.3 alive | api 1 | shop 80 id=web", true),
            ("c 10.0.0.3 alive | web 1 id=api | web 80", true),
            ("c 10.0.0.3 alive rack=1 | api 1 | web 80", true),
            ("c 10.0.0.3 left | api 1 | web 80", true),
            ("d 10.0.0.4 alive", true),
        ] {
            let after = with(line);
            assert_eq!(
                [usage.differs_in(&before, &after), usage.differs_in(&after, &before)],
                [differs; 2],
                "{line}"
            );
        }
    }

    #[test]
    fn three_thousand_names_do_not_count_as_everything() {
        let usage = Arc::default();
        let rendering = Rendering::begin(&usage, &catalog(&["b 10.0.0.2 alive"]));
        (0..3000).for_each(|number| rendering.record(&service(&format!("service-{number}"))));
        drop(rendering);

        assert!(!usage.has_key("other"));
    }

    #[test]
    fn long_queries_take_bounded_memory_and_miss_no_change() {
        let usage = Arc::default();
        for letter in ["a", "b", "c"] {
            Rendering::begin(&usage, &catalog(&["b 10.0.0.2 alive"]))
                .record(&Query::Value { key: letter.repeat(BYTES_MAX / 2) });
        }

        assert_eq!(usage.lock().keys.len(), 2);
        assert!(usage.has_key("other"));
    }
}
