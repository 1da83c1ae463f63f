//! Wakes only the watches whose service has changed, because an agent may have thousands.

use std::collections::BTreeMap;
use std::sync::Arc;

use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::node::Node;
use tokio::sync::watch;

/// All watches wake up once this many members have changed. That is cheaper than comparing a large change, and it makes
/// them let go of their old catalogs.
const CHANGED_MEMBERS_MAX: usize = 256;

/// It has to see every catalog that a watch can see. Otherwise a change that is undone at once could reach a watch, and
/// its undoing not.
#[derive(Default)]
pub(super) struct Signals {
    /// By the name of the service in lower case. Those under `None` depend on any change.
    senders: BTreeMap<Option<String>, watch::Sender<()>>,
    last: Option<Arc<Catalog>>,
    /// Since all watches were last woken.
    changed_members: usize,
}

impl Signals {
    /// The receiver begins with a change.
    pub(super) fn subscribe(&mut self, service: Option<&str>) -> watch::Receiver<()> {
        let mut receiver = self.senders.entry(service.map(str::to_ascii_lowercase)).or_default().subscribe();
        receiver.mark_changed();
        receiver
    }

    /// Forgets the watches that have ended. Returns whether any is left.
    pub(super) fn prune(&mut self) -> bool {
        self.senders.retain(|_, sender| !sender.is_closed());
        !self.senders.is_empty()
    }

    pub(super) fn advance(&mut self, catalog: &Arc<Catalog>) {
        let Some(last) = self.last.replace(catalog.clone()).filter(|last| !Arc::ptr_eq(last, catalog)) else {
            return;
        };

        let slots = catalog.changes_since(&last);
        self.changed_members += slots.len();
        // A watch skips the catalogs that may be incomplete for it, so it may be behind.
        let is_whole = [&last, catalog].iter().all(|it| it.knowledge().services.is_whole());
        if !is_whole || self.changed_members >= CHANGED_MEMBERS_MAX {
            self.changed_members = 0;
            return self.senders.values().for_each(|sender| sender.send_replace(()));
        }

        self.wake(None);
        for slot in slots {
            let [old, new] = [&last, catalog].map(|it| it.at(slot).map(Arc::as_ref));
            for service in Node::changed_services(old, new).into_iter().flatten() {
                self.wake(Some(service.lower_name()));
            }
        }
    }

    fn wake(&self, service: Option<String>) {
        if let Some(sender) = self.senders.get(&service) {
            sender.send_replace(());
        }
    }
}

#[cfg(test)]
mod tests {
    use serfdom::proto::serf::{Certainty, Knowledge};
    use serfdom_discovery::catalog::Editor;
    use serfdom_discovery::testing::node;

    use super::*;

    #[test]
    fn change_wakes_the_watches_of_its_service_and_all_only_now_and_then() {
        let (mut editor, mut signals) = (Editor::new("a".into()), Signals::default());
        let mut knowledge = Knowledge::default();
        knowledge.services = Certainty::Confirmed;
        editor.set_knowledge(knowledge);

        let mut watches = [Some("Web"), Some("db"), None].map(|service| signals.subscribe(service));
        let mut woken_by = |member: &str| {
            editor.insert(node(member));
            signals.advance(&editor.catalog());
            watches.each_mut().map(|watch| watch.borrow_and_update().has_changed())
        };

        assert_eq!(woken_by("a 10.0.0.1 alive | web 1 | db 2"), [true; 3]);
        assert_eq!(woken_by("a 10.0.0.1 alive | web 1 failing | db 2"), [true, false, true]);
        assert_eq!(woken_by("a 10.0.0.1 alive | web 1 failing"), [false, true, true]);
        assert_eq!(woken_by("a 10.0.0.1 failed | web 1 failing"), [true, false, true]);

        let others = (0..CHANGED_MEMBERS_MAX).map(|n| woken_by(&format!("n{n} 10.0.0.2 alive | api 3")));
        assert_eq!(others.filter(|[web, ..]| *web).count(), 1);
    }
}
