//! The cluster of one rendering. The engine asks it only for what the template uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use serfdom::proto::serf::Readiness;
use serfdom::{Serf, SharedValue, StateError};
use serfdom_discovery::catalog::{AWAITS_SERVICES, Catalog};
use serfdom_discovery::locality::{Locality, SITE_TAG, ZONE_TAG};
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::withdrawn;
use serfdom_discovery::selector::Selector;
use serfdom_discovery::service::SERVICE_TAG;
use serfdom_discovery::service::announcement::Announcement;
use serfdom_support::confirmation::reason_to_wait;

use crate::outages::Outages;
use crate::query::{
    Answer, AskError, Asker, Head, InstanceRow, MemberRow, Query, Question, Row, Text, is_named, is_usable,
};
use crate::usage::{Rendering, Usage};
use crate::view;
use crate::view::Entry;

/// Most rows in one response. The node waits while the agent encodes them.
const PAGE_ROWS: usize = 2048;

/// Members, services and shared values at one time. [`Cluster::snapshot`](crate::Cluster::snapshot) returns it.
#[derive(Clone, derive_more::Debug)]
#[debug("Snapshot")]
pub struct Snapshot {
    catalog: Arc<Catalog>,
    /// Why the services cannot be listed.
    services_error: Option<String>,
    values: Values,
    rendering: Option<Arc<Rendering>>,
    /// If present, it answers in place of the other fields.
    agent: Option<Asker>,
    /// Why no template can be rendered from it.
    pub(crate) failure: Option<String>,
}

#[derive(Clone)]
enum Values {
    /// Each key is read when the template uses it.
    Node(Serf),
    /// All values of the node at one time, sorted by key.
    Listed(Result<Arc<[SharedValue]>, StateError>),
    /// The node could read only its data directory, whose values may be outdated. The text says what it waits for.
    Unconfirmed(String),
    Copy(Arc<SharedState>),
}

/// The services and the shared values that an agent has sent. Each is an error if the agent could not tell.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[debug("SharedState")]
pub struct SharedState {
    /// By the name of the member.
    pub(crate) announcements: Result<BTreeMap<String, Announcement>, AskError>,
    pub(crate) values: Result<Arc<Texts>, AskError>,
    /// Whether the agent has stopped waiting for its cluster. Only a template without members and services requests it.
    pub(crate) is_possibly_stale: bool,
    pub(crate) locality: Arc<Locality>,
}

type LazyRow<'a> = &'a dyn Fn() -> Row;

/// Shared values by their keys.
pub(crate) type Texts = BTreeMap<String, Text>;

impl Snapshot {
    /// A cluster without shared values, whose only services are those of the tags `service` and `port`.
    #[must_use]
    pub fn new(members: &view::Catalog, outages: &Outages) -> Self {
        let state = SharedState {
            announcements: Ok(BTreeMap::new()),
            values: Ok(Arc::default()),
            is_possibly_stale: false,
            locality: Arc::default(),
        };
        Self::with_state(members, outages, Arc::new(state))
    }

    /// A cluster with the services and values of a [`StateReader`](crate::state_reader::StateReader).
    #[must_use]
    pub fn with_state(members: &view::Catalog, outages: &Outages, state: Arc<SharedState>) -> Self {
        let node = |entry: &Entry| {
            let announcement = state.announcements.as_ref().ok().and_then(|all| all.get(&entry.name));
            let mut node = entry.to_node().with_announcement(announcement.cloned().unwrap_or_default());
            node.outage = outages.by_name.get(&entry.name).cloned().map(Box::new);
            node
        };

        let nodes = members.entries.iter().map(node);
        let catalog = Catalog::of_nodes(members.local.clone(), nodes, members.awaits_join);
        Self {
            catalog: catalog.with_locality(state.locality.clone()),
            services_error: state.announcements.as_ref().err().map(AskError::to_string),
            values: Values::Copy(state),
            rendering: None,
            agent: None,
            failure: None,
        }
    }

    #[doc(hidden)]
    pub fn of_node(catalog: Arc<Catalog>, serf: Serf) -> Self {
        let services_error = check_services(&catalog).err();
        let values = match reason_to_wait(&serf) {
            Some(wait) => Values::Unconfirmed(wait),
            None => Values::Node(serf),
        };
        Self { catalog, services_error, values, rendering: None, agent: None, failure: None }
    }

    /// A cluster that stays with the agent. The returned catalog has only the local member.
    pub(crate) fn of_agent(head: Head, agent: Asker) -> (view::Catalog, Self) {
        let (entry, outage) = head.local.map(|row| (row.entry, row.outage)).unzip();
        let outages = Outages {
            by_name: outage.into_iter().flatten().map(|outage| (head.name.clone(), outage)).collect(),
        };
        let members =
            view::Catalog { local: head.name, entries: Vec::from_iter(entry), awaits_join: head.awaits_join };
        let state = SharedState {
            announcements: Ok(BTreeMap::new()),
            values: Ok(Arc::default()),
            is_possibly_stale: head.has_stale_values,
            locality: Arc::new(head.locality),
        };

        let snapshot = Self { agent: Some(agent), ..Self::with_state(&members, &outages, Arc::new(state)) };
        (members, snapshot)
    }

    /// Makes each rendering fail with this reason, because the snapshot could not be renewed.
    #[doc(hidden)]
    pub fn invalidate(&mut self, reason: String) {
        self.failure = Some(reason);
    }

    /// The argument of [`Self::of_agent`].
    #[doc(hidden)]
    pub fn head(&self) -> Head {
        let members = self.catalog.nodes().len();
        Head {
            name: self.local_name().to_owned(),
            local: self.local_member(),
            locality: self.locality().clone(),
            members,
            // Without any member, not even this node is verified yet.
            awaits_join: !self.catalog.knowledge().members.is_whole() || members == 0,
            has_stale_values: self.has_stale_values(),
        }
    }

    /// The agent's side of an [`Asker`].
    #[doc(hidden)]
    pub fn serve(&self, question: &Question) -> Result<Answer, String> {
        let mut answer = Answer::default();
        match question {
            Question::Count(selector) => answer.total = self.count(selector)?,
            Question::Rows { query: query @ Query::Values { .. }, .. } => {
                self.record(query);
                // Any read fails while the values are not served.
                self.values.get("")?;
            }
            Question::Rows { query, skip } => self.visit(query, &mut |row| {
                if answer.total >= *skip && answer.rows.len() < PAGE_ROWS {
                    answer.rows.push(row());
                }
                answer.total += 1;
            })?,
        }
        Ok(answer)
    }

    /// Makes the snapshot record what it is asked for.
    #[doc(hidden)]
    pub fn recording(self, usage: &Arc<Usage>) -> Self {
        Self { rendering: Some(Arc::new(Rendering::begin(usage, &self.catalog))), ..self }
    }

    /// Makes all later reads see the values of this moment. The list shares their bytes with the node.
    pub(crate) fn freeze_values(&mut self) {
        if let Values::Node(serf) = &self.values {
            self.values = Values::Listed(serf.values().list("").map(Arc::from));
        }
    }

    fn record(&self, query: &Query) {
        if let Some(rendering) = &self.rendering {
            rendering.record(query);
        }
    }

    /// Whether the agent has stopped waiting for its cluster, and serves the values that it has.
    pub(crate) fn has_stale_values(&self) -> bool {
        match &self.values {
            Values::Node(_) | Values::Listed(_) => self.catalog.knowledge().services.is_unconfirmed(),
            Values::Copy(state) => state.is_possibly_stale && state.values.is_ok(),
            Values::Unconfirmed(_) => false,
        }
    }

    pub(crate) fn local_name(&self) -> &str {
        self.catalog.local_name()
    }

    pub(crate) fn locality(&self) -> &Locality {
        self.catalog.locality()
    }

    pub(crate) fn local_member(&self) -> Option<MemberRow> {
        self.catalog.local_node().map(MemberRow::of)
    }

    /// The number of available members for an item of `needs`. With `service=NAME`, each instance counts.
    pub(crate) fn count(&self, selector: &Selector) -> Result<usize, AskError> {
        if let Some(ask) = &self.agent {
            return Ok(ask(Question::Count(selector.clone()))?.total);
        }

        let mut others = selector.clone();
        let name = others.0.remove(SERVICE_TAG).unwrap_or_default();
        self.record(&Query::Members);
        self.record(&Query::Instances {
            name: Some(name.clone()),
            tag: None,
            member_tags: Vec::new(),
            only_available: true,
        });

        let instances =
            self.catalog.instances(|node, service| service.has_name(&name) && node.matches(&others));
        let has_no_instance = |node: &&Node| !node.services.iter().any(|service| service.has_name(&name));
        let members: Vec<_> = self.catalog.available(selector).filter(has_no_instance).collect();
        let withdrawn = withdrawn(members.iter().map(|node| (&node.name, node.rank())));

        Ok(instances.iter().filter(|instance| is_usable(instance)).count() + members.len() - withdrawn.len())
    }

    /// A misspelt keyword would select no instance, and so empty the file.
    fn check_tag_key(&self, key: &str) -> Result<(), AskError> {
        if key == SITE_TAG || key == ZONE_TAG || self.catalog.nodes().any(|node| node.tags.get(key).is_some())
        {
            return Ok(());
        }

        // The error ends when any member gets the tag.
        self.record(&Query::Members);
        Err(AskError::UnknownTag(key.to_owned()))
    }

    /// Passes the rows of an answer to `send` one by one, so that a large cluster is never copied as a whole.
    pub(crate) fn answer(&self, query: &Query, send: &mut dyn FnMut(Row)) -> Result<(), AskError> {
        match &self.agent {
            Some(ask) => read_pages(ask, query, send),
            None => self.visit(query, &mut |row| send(row())),
        }
    }

    /// A row is built only if `send` asks for it, so a page costs little for the rows that it skips.
    fn visit(&self, query: &Query, send: &mut dyn FnMut(LazyRow<'_>)) -> Result<(), AskError> {
        self.record(query);

        match query {
            Query::Members => {
                self.catalog.nodes().for_each(|node| send(&|| Row::Member(MemberRow::of(node))))
            }
            Query::Instances { name, tag, member_tags, only_available } => {
                if let Some(error) = &self.services_error {
                    return Err(AskError::Unavailable(error.clone()));
                }
                for (key, _) in member_tags {
                    self.check_tag_key(key)?;
                }

                let members = Selector(member_tags.iter().cloned().collect());
                let instances = self.catalog.instances(|node, service| {
                    name.as_ref().is_none_or(|name| is_named(service, name))
                        && tag.as_ref().is_none_or(|tag| service.has_tag(tag))
                        && node.matches(&members)
                });
                for instance in instances.iter().filter(|instance| !only_available || is_usable(instance)) {
                    send(&|| Row::Instance(Box::new(InstanceRow::of(instance))));
                }
            }
            Query::Value { key } => {
                if let Some(text) = self.values.get(key)? {
                    send(&|| Row::Value(key.clone(), text.clone()));
                }
            }
            Query::Values { prefix } => {
                self.values
                    .list(prefix)?
                    .into_iter()
                    .for_each(|(key, text)| send(&|| Row::Value(key.clone(), text.clone())));
            }
        }
        Ok(())
    }
}

impl Values {
    fn get(&self, key: &str) -> Result<Option<Text>, AskError> {
        match self {
            Self::Node(serf) => Ok(serf.values().get(key)?.as_ref().map(text_of)),
            Self::Listed(all) => {
                Ok(from_key(&all.clone()?, key).first().filter(|it| it.key == key).map(text_of))
            }
            Self::Unconfirmed(wait) => Err(AskError::Unavailable(wait.clone())),
            Self::Copy(state) => Ok(state.values.clone()?.get(key).cloned()),
        }
    }

    fn list(&self, prefix: &str) -> Result<Texts, AskError> {
        match self {
            Self::Node(serf) => {
                let values = serf.values().list(prefix)?;
                Ok(values.iter().map(|value| (value.key.clone(), text_of(value))).collect())
            }
            Self::Listed(all) => {
                let all = all.clone()?;
                let values = from_key(&all, prefix).iter().take_while(|it| it.key.starts_with(prefix));
                Ok(values.map(|value| (value.key.clone(), text_of(value))).collect())
            }
            Self::Unconfirmed(wait) => Err(AskError::Unavailable(wait.clone())),
            Self::Copy(state) => {
                let all = state.values.clone()?;
                let selected = all.iter().filter(|(key, _)| key.starts_with(prefix));
                Ok(selected.map(|(key, text)| (key.clone(), text.clone())).collect())
            }
        }
    }
}

/// The values from this key on.
fn from_key<'a>(sorted: &'a [SharedValue], key: &str) -> &'a [SharedValue] {
    &sorted[sorted.partition_point(|value| value.key.as_str() < key)..]
}

fn read_pages(ask: &Asker, query: &Query, send: &mut dyn FnMut(Row)) -> Result<(), AskError> {
    let mut skip = 0;
    loop {
        let Answer { total, rows } = ask(Question::Rows { query: query.clone(), skip })?;
        skip += rows.len();
        rows.into_iter().for_each(&mut *send);
        if skip >= total {
            return Ok(());
        }
    }
}

/// Before the join, only a missing file is written. It gets the local services, as it gets the local member.
fn check_services(catalog: &Catalog) -> Result<(), String> {
    if catalog.knowledge().phase() == Readiness::HasMembers {
        Err(AWAITS_SERVICES.to_owned())
    } else {
        Ok(())
    }
}

/// The announcements of all members. Errors of checks are left out, because their changes concern no template.
pub fn list_announcements(catalog: &Catalog) -> Result<BTreeMap<String, Announcement>, AskError> {
    check_services(catalog)?;
    Ok(catalog.nodes().map(|node| (node.name.clone(), node.announcement().without_errors())).collect())
}

fn text_of(value: &SharedValue) -> Text {
    value.text().map(Arc::from)
}
