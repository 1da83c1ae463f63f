//! Keeps a catalog up to date with the members of a node. It decodes only the services that have changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use serfdom_proto::serf::Knowledge;
use serfdom_proto::swim::Name;

use crate::catalog::{Catalog, Editor};
use crate::deploy::Deployment;
use crate::locality::Locality;
use crate::node::{Node, Remarks};
use crate::service::announcement::{AnnouncedState, Announcement, PROBLEMS_KEY, Problem, Problems};
use crate::service::pool::Pool;

/// A catalog, and the states that its services come from.
#[derive(Debug)]
pub struct View {
    editor: Editor,
    /// The state that was last applied for each member, unless it is empty.
    applied: BTreeMap<Name, Applied>,
    pool: Pool,
}

#[derive(Debug, Default)]
struct Applied {
    state: AnnouncedState,
    problems: Problems,
    /// Whether the catalog shows a service as drained because another run of its agent has announced it.
    has_other_run: bool,
}

impl View {
    /// An empty view for the node with this name.
    pub fn new(local: String) -> Self {
        Self { editor: Editor::new(local), applied: BTreeMap::new(), pool: Pool::default() }
    }

    /// The catalog with all changes so far. It is the same `Arc` until the next change.
    pub fn catalog(&mut self) -> Arc<Catalog> {
        self.editor.catalog()
    }

    pub fn set_knowledge(&mut self, knowledge: Knowledge) {
        self.editor.set_knowledge(knowledge);
    }

    pub fn set_locality(&mut self, locality: Arc<Locality>) {
        self.editor.set_locality(locality);
    }

    /// Adds or replaces a member, with the services of its state.
    pub fn insert(&mut self, mut node: Node, state: AnnouncedState) {
        let (before, mut problems, mut announcement) =
            match (self.applied.remove(&node.id), self.editor.node(&node.id)) {
                (Some(Applied { state, problems, has_other_run: false }), Some(old)) => {
                    (state, problems, old.announcement())
                }
                _ => Default::default(),
            };
        announcement.follow(&before, &state, &mut problems);
        let has_other_run = node.agent_run.is_some_and(|run| hold_other_runs(&mut announcement, run));
        for new in announcement.services.iter_mut().filter(|service| Arc::strong_count(service) == 1) {
            self.pool.share(new);
        }

        let beyond_role = problems.values().filter_map(|problem| match problem {
            Problem::BeyondRole(name) => Some(name.clone()),
            _ => None,
        });
        let record = state.further_record(PROBLEMS_KEY).unwrap_or_default();
        let remarks = Remarks { problems: record.to_vec(), beyond_role: beyond_role.collect() };
        node.remarks = (remarks != Remarks::default()).then(|| Box::new(remarks));

        if !state.is_empty() {
            self.applied.insert(node.id.clone(), Applied { state, problems, has_other_run });
        }
        self.editor.insert(node.with_announcement(announcement));
    }

    pub fn remove(&mut self, member: &Name) {
        self.applied.remove(member);
        self.editor.remove(member);
    }

    pub fn is_alive(&self, member: &Name) -> bool {
        self.editor.node(member).is_some_and(Node::is_alive)
    }

    /// Why the catalog lacks some of a member's records.
    pub fn problems(&self, member: &Name) -> impl Iterator<Item = &Problem> {
        self.applied.get(member).into_iter().flat_map(|applied| applied.problems.values())
    }
}

/// Holds the deployed services out of rotation that another run of the member's agent has announced, because their
/// version may be outdated. Returns whether there are any.
fn hold_other_runs(announcement: &mut Announcement, run: u32) -> bool {
    let mut has_any = false;
    for service in announcement.services.iter_mut().filter(|it| Deployment::is_of_other_run(it, run)) {
        Deployment::hold(Arc::make_mut(service));
        has_any = true;
    }
    has_any
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serfdom_proto::serf::trust::{Right, Role};
    use serfdom_proto::swim::Rng;

    use super::*;
    use crate::service::Service;
    use crate::service::announcement::service_record;
    use crate::testing::{member_state, node, service};

    const NAMES: [&str; 3] = ["api", "db", "web"];

    #[test]
    fn deployed_service_is_in_rotation_only_while_its_announcement_is_of_the_current_run() {
        let mut view = View::new("a".into());
        let mut in_rotation = |member_run, state_run: &str| {
            let meta =
                BTreeMap::from([(crate::deploy::META_KEY.to_owned(), format!("running v1 1;{state_run}"))]);
            let web = Service { meta: meta.into(), ..service("web 80") };
            let records = [web, service("db 1")].map(|it| service_record(&it.id.clone(), Some(it)));

            let mut member = node("b 10.0.0.2 alive");
            member.agent_run = member_run;
            view.insert(member, AnnouncedState::new(member_state(&records.into()), None));
            view.catalog().instances(|_, _| true).iter().filter(|it| it.is_available()).count()
        };

        // The member's return and its new state can arrive in either order.
        let steps = [
            (None, "a"),
            (Some(10), "a"),
            (Some(11), "a"),
            (Some(11), "b"),
            (Some(11), "c"),
            (Some(12), "c"),
        ];
        assert_eq!(steps.map(|(member, state)| in_rotation(member, state)), [2, 2, 1, 2, 1, 2]);
    }

    #[test]
    fn all_readers_have_the_services_that_the_role_allows() {
        let rng = &mut Rng::from_seed([65; 32]);
        let member = node("a 10.0.0.1 alive");
        let mut view = View::new("a".into());
        let mut announced = BTreeMap::<String, Service>::new();
        let mut allowed = None;
        let (mut before, mut from_changes) = (AnnouncedState::default(), BTreeMap::new());

        for step in 0..2000 {
            for _ in 0..=rng.below(2) {
                let (id, name) = (format!("s{}", rng.below(5)), NAMES[rng.below(NAMES.len())]);
                match rng.below(8) {
                    0 => allowed = None,
                    1 => allowed = Some(name),
                    2 => view.remove(&member.id),
                    3 | 4 => _ = announced.remove(&id),
                    _ => _ = announced.insert(id.clone(), service(&format!("{name} 80 id={id}"))),
                }
            }
            let records = announced.iter().map(|(id, it)| service_record(id, Some(it.clone()))).collect();
            let role = allowed.map(|name| Role::new("limited").with(Right::Service, name));
            let state = AnnouncedState::new(member_state(&records), role);

            view.insert(member.clone(), state.clone());
            let [old, new] = state.decode_changes(&before);
            for service in old.services {
                assert_eq!(from_changes.remove(&service.id), Some(service), "step {step}");
            }
            from_changes.extend(new.services.into_iter().map(|service| (service.id.clone(), service)));

            let services = announced.values().cloned().map(Arc::new);
            let (wanted, refused): (Vec<_>, Vec<_>) =
                services.partition(|it| allowed.is_none_or(|name| it.name == name));
            assert_eq!(*view.catalog().local_node().expect("it is listed").services, wanted, "step {step}");
            assert_eq!(state.decode().services, wanted, "step {step}");
            assert!(from_changes.values().eq(&wanted), "step {step}");
            assert_eq!(
                [view.problems(&member.id).count(), state.problems().len()],
                [refused.len(); 2],
                "step {step}"
            );
            before = state;
        }
    }
}
