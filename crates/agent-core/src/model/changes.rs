//! The changes of instances from one catalog to the next. The work depends on the services that have changed, not on
//! the size of the cluster. Only a selection of local instances reads all members.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;
use std::sync::Arc;

use serfdom::Name;
use serfdom_client::remote::services::{ChangeDocument, InstanceDocument, Selection};
use serfdom_discovery::catalog::{Catalog, Slot};
use serfdom_discovery::instance::Instance;
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::{Rank, withdrawn};
use serfdom_discovery::service::Service;

use super::selection::{Errors, document, selected_instances, selects};

/// Reading this many members takes about as long as handing the work to another thread.
const NEAR_MAX: usize = 16;

/// The changes from one catalog to the next.
pub type Changes = Box<dyn Iterator<Item = ChangeDocument> + Send>;

/// Follows the selected instances through the versions of a catalog.
pub(crate) struct ChangeTracker {
    view: Arc<View>,
    /// The instances that are in service, by the name of their service in lower case.
    groups: BTreeMap<String, Group>,
}

/// The selected instances at one time.
struct View {
    catalog: Arc<Catalog>,
    selection: Selection,
    errors: Errors,
    withdrawn: BTreeSet<Key>,
}

/// What the guard needs to know about one service.
#[derive(Default)]
struct Group {
    dependable: usize,
    /// The unreachable and the suspect instances.
    ranked: BTreeMap<Key, Rank>,
}

/// Identifies an instance. It has the order of a selection, by which the guard breaks ties.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    node: String,
    slot: Slot,
    id: String,
}

/// The slots of one member in two catalogs. They differ if it was removed and added again in between.
#[derive(Default)]
struct Places {
    before: Option<Slot>,
    after: Option<Slot>,
}

impl ChangeTracker {
    /// Starts without instances, so the first catalog adds all of its own.
    pub(crate) fn new(selection: Selection, errors: Errors) -> Self {
        let catalog = Catalog::of_nodes(String::new(), [], false);
        let view = View { catalog, selection, errors, withdrawn: BTreeSet::new() };
        Self { view: Arc::new(view), groups: BTreeMap::new() }
    }

    pub(crate) fn is_at(&self, catalog: &Arc<Catalog>) -> bool {
        Arc::ptr_eq(&self.view.catalog, catalog)
    }

    /// Whether [`Self::advance`] only has to read a few members.
    pub(crate) fn is_near(&self, catalog: &Catalog) -> bool {
        let members = match self.reads_all(catalog) {
            true => catalog.nodes().len(),
            false => catalog.changes_since(&self.view.catalog).len(),
        };
        members <= NEAR_MAX
    }

    fn reads_all(&self, catalog: &Catalog) -> bool {
        self.view.selection.local && catalog.locality().site.is_some()
    }

    /// Moves to a later catalog, and returns the changes.
    pub(crate) fn advance(&mut self, catalog: Arc<Catalog>) -> Changes {
        if self.reads_all(&catalog) {
            Box::new(self.compare_lists(catalog).into_iter())
        } else {
            Box::new(self.compare_slots(catalog))
        }
    }

    /// One change can add or remove the local instances of any member, so this reads all. Removals are last.
    fn compare_lists(&mut self, catalog: Arc<Catalog>) -> Vec<ChangeDocument> {
        let (selection, errors) = (self.view.selection.clone(), self.view.errors);
        let before = selected_instances(&selection, &self.view.catalog, errors);
        let after = selected_instances(&selection, &catalog, errors);

        self.view = Arc::new(View { catalog, selection, errors, withdrawn: BTreeSet::new() });
        ChangeDocument::between(&before, &after)
    }

    /// Returns the changes sorted by member. The iterator builds the documents of one member at a time, so a slow
    /// reader of a large cluster takes little memory.
    fn compare_slots(&mut self, catalog: Arc<Catalog>) -> impl Iterator<Item = ChangeDocument> + use<> {
        let before = self.view.clone();
        let mut slots = catalog.changes_since(&before.catalog);

        for &slot in &slots {
            let [old, new] = [&before.catalog, &catalog].map(|catalog| catalog.at(slot).map(Arc::as_ref));
            let [removed, added] = Node::changed_services(old, new);
            before
                .selected(old, removed)
                .filter(Instance::is_in_service)
                .for_each(|it| self.remove(slot, &it));
            before.selected(new, added).filter(Instance::is_in_service).for_each(|it| self.add(slot, &it));
        }

        // The guard can change instances whose member has not changed.
        let withdrawn: BTreeSet<_> = self.groups.values().flat_map(Group::withdrawn).collect();
        let has_changed = |key: &&Key| withdrawn.contains(key) != before.withdrawn.contains(key);
        let guarded: BTreeSet<_> =
            withdrawn.iter().chain(&before.withdrawn).filter(has_changed).map(|key| key.slot).collect();
        slots.extend(&guarded);

        let after = View { catalog, selection: before.selection.clone(), errors: before.errors, withdrawn };
        let after = Arc::new(after);
        self.view = after.clone();

        places(&slots, &before.catalog, &after.catalog).into_iter().flat_map(move |places| {
            let nodes = [before.node(places.before), after.node(places.after)];
            let is_guarded =
                [places.before, places.after].iter().flatten().any(|slot| guarded.contains(slot));
            let [old, new] = if is_guarded {
                nodes.map(Node::all_services)
            } else {
                Node::changed_services(nodes[0], nodes[1])
            };
            ChangeDocument::between(
                &before.documents(places.before, old),
                &after.documents(places.after, new),
            )
        })
    }

    fn add(&mut self, slot: Slot, instance: &Instance<'_>) {
        let group = self.groups.entry(instance.service.lower_name()).or_default();
        match instance.rank() {
            Some(rank) => _ = group.ranked.insert(Key::of(slot, instance), rank),
            None => group.dependable += 1,
        }
    }

    fn remove(&mut self, slot: Slot, instance: &Instance<'_>) {
        let name = instance.service.lower_name();
        let Some(group) = self.groups.get_mut(&name) else { return };
        match instance.rank() {
            Some(_) => _ = group.ranked.remove(&Key::of(slot, instance)),
            None => group.dependable -= 1,
        }

        if group.dependable == 0 && group.ranked.is_empty() {
            self.groups.remove(&name);
        }
    }
}

/// The members in these slots of either catalog, sorted by name.
fn places(slots: &[Slot], before: &Catalog, after: &Catalog) -> Vec<Places> {
    let mut by_member = BTreeMap::<&Name, Places>::new();
    for &slot in slots {
        if let Some(node) = before.at(slot) {
            by_member.entry(&node.id).or_default().before = Some(slot);
        }
        if let Some(node) = after.at(slot) {
            by_member.entry(&node.id).or_default().after = Some(slot);
        }
    }
    by_member.into_values().collect()
}

impl View {
    fn node(&self, slot: Option<Slot>) -> Option<&Node> {
        self.catalog.at(slot?).map(Arc::as_ref)
    }

    fn selected<'a>(
        &'a self,
        node: Option<&'a Node>,
        services: Vec<&'a Service>,
    ) -> impl Iterator<Item = Instance<'a>> {
        let instances = node.map(|node| Instance::of(node, services)).into_iter().flatten();
        instances.filter(|instance| selects(&self.selection, instance.service))
    }

    /// The selected instances of these services of the member in a slot.
    fn documents(&self, slot: Option<Slot>, services: Vec<&Service>) -> Vec<InstanceDocument> {
        let instances = self.selected(self.node(slot), services);
        let Some(slot) = slot else { return Vec::new() };

        let guarded = |instance: Instance<'_>| {
            let is_withdrawn =
                instance.rank().is_some() && self.withdrawn.contains(&Key::of(slot, &instance));
            document(&Instance { is_withdrawn, ..instance }, self.catalog.locality(), self.errors)
        };
        instances.map(guarded).collect()
    }
}

impl Group {
    fn withdrawn(&self) -> Vec<Key> {
        if self.ranked.is_empty() {
            return Vec::new();
        }

        // The guard only counts the dependable instances, so they need no keys.
        let dependable = repeat_n((None, None), self.dependable);
        let ranked = self.ranked.iter().map(|(key, rank)| (Some(key), Some(*rank)));
        withdrawn(dependable.chain(ranked)).into_iter().flatten().cloned().collect()
    }
}

impl Key {
    fn of(slot: Slot, instance: &Instance<'_>) -> Self {
        Self { node: instance.node.name.clone(), slot, id: instance.service.id.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::catalog::Editor;
    use serfdom_discovery::testing::{locality, node, outages};

    use super::*;

    /// A node whose member is unreachable since this second, if one is given.
    fn member(name: &str, services: &str, unreachable_since: Option<u64>) -> Node {
        let mut node = node(&format!("{name} 10.0.0.1 alive | {services}"));
        node.outage = unreachable_since.map(|since| {
            let outages = outages(&[&format!("{name} {since} silent")]);
            Box::new(outages.get(name).expect("it is unreachable").clone())
        });
        node
    }

    fn summary(tracker: &mut ChangeTracker, editor: &mut Editor) -> Vec<String> {
        let line = |ChangeDocument { event, instance, .. }| {
            let InstanceDocument { node, id, status, available, .. } = instance.expect("an instance");
            format!("{event} {node}/{id} {status} {available}")
        };
        tracker.advance(editor.catalog()).map(line).collect()
    }

    #[test]
    fn only_instances_that_have_changed_are_reported() {
        let mut editor = Editor::new("a".into());
        let mut tracker = ChangeTracker::new(Selection::default(), Errors::Included);
        editor.insert(member("a", "api 1 | web 2", None));
        assert_eq!(
            summary(&mut tracker, &mut editor),
            ["added a/api passing true", "added a/web passing true"]
        );

        editor.insert(member("a", "api 1 failing | web 2", None));
        assert_eq!(summary(&mut tracker, &mut editor), ["changed a/api failing false"]);

        editor.insert(member("a", "web 2", None));
        assert_eq!(summary(&mut tracker, &mut editor), ["removed a/api failing false"]);
    }

    #[test]
    fn suspect_is_failing_until_no_other_instance_is_left() {
        let mut editor = Editor::new("a".into());
        let mut tracker = ChangeTracker::new(Selection::default(), Errors::Included);
        editor.insert(member("a", "web 1 suspect=1", None));
        editor.insert(member("b", "web 1", None));
        assert_eq!(
            summary(&mut tracker, &mut editor),
            ["added a/web failing false", "added b/web passing true"]
        );

        editor.insert(member("b", "web 1 drained", None));
        assert_eq!(
            summary(&mut tracker, &mut editor),
            ["changed a/web passing true", "changed b/web drained false"]
        );
    }

    #[test]
    fn guard_changes_the_instance_of_a_member_that_has_not_changed() {
        let mut editor = Editor::new("a".into());
        let mut tracker = ChangeTracker::new(Selection::default(), Errors::Included);
        editor.insert(member("a", "web 80", None));
        editor.insert(member("b", "web 80", Some(1)));
        assert_eq!(summary(&mut tracker, &mut editor)[1], "added b/web unreachable false");

        editor.insert(member("a", "web 80 drained", None));
        let changes = summary(&mut tracker, &mut editor);
        assert_eq!(changes, ["changed a/web drained false", "changed b/web unreachable true"]);
    }

    #[test]
    fn local_selection_adds_the_next_group_and_removes_it_again() {
        let mut selection = Selection::default();
        selection.local = true;
        let mut tracker = ChangeTracker::new(selection, Errors::Included);
        let mut editor = Editor::new("a".into());
        editor.set_locality(locality().into());
        editor.insert(member("a", "web 80", None));
        editor.insert(node("b 10.0.0.2 alive site=fra | web 80"));
        assert_eq!(summary(&mut tracker, &mut editor), ["added a/web passing true"]);

        editor.insert(member("a", "web 80 failing", None));
        let changes = summary(&mut tracker, &mut editor);
        assert_eq!(changes, ["changed a/web failing false", "added b/web passing true"]);

        editor.insert(member("a", "web 80", None));
        let changes = summary(&mut tracker, &mut editor);
        assert_eq!(changes, ["changed a/web passing true", "removed b/web passing true"]);
    }

    #[test]
    fn changes_add_up_to_the_list_of_instances() {
        const SERVICES: [&str; 5] = [
            "web 1 tag=x",
            "WEB 1 tag=x failing | api 2",
            "api 2 drained | web 1",
            "web 1 id=a tag=x | web 2 id=b tag=X",
            "api 3",
        ];
        for selection in [Selection::default(), Selection::new(Some("web".into()), vec!["x".into()])] {
            let mut editor = Editor::new("a".into());
            let mut tracker = ChangeTracker::new(selection.clone(), Errors::Omitted);
            let mut copy = BTreeMap::new();

            for step in 0..3000_u64 {
                let random = |part: u8, limit: u64| {
                    serfdom_discovery::names::stable_hash(&[&step.to_le_bytes(), &[part]]) % limit
                };
                let name = format!("n{}", random(0, 7));
                let since = (random(1, 2) == 0).then(|| random(2, 3));
                match SERVICES.get(random(3, 7) as usize) {
                    Some(services) => editor.insert(member(&name, services, since)),
                    None => editor.remove(&name.as_str().into()),
                }
                // A reader may skip versions, in which members swap their slots.
                if random(4, 4) > 0 {
                    continue;
                }

                for ChangeDocument { event, instance, .. } in tracker.advance(editor.catalog()) {
                    let instance = instance.expect("an instance");
                    let key = (instance.node.clone(), instance.id.clone());
                    let old = if event == "removed" { copy.remove(&key) } else { copy.insert(key, instance) };
                    assert_eq!(old.is_none(), event == "added", "step {step}");
                }
                let listed = selected_instances(&selection, &editor.catalog(), Errors::Omitted);
                assert_eq!(copy.values().cloned().collect::<Vec<_>>(), listed, "step {step}");
            }
        }
    }
}
