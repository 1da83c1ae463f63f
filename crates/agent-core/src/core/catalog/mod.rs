//! The current catalog of a running agent.

mod signals;
mod warnings;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use serfdom::internal::CatalogFollower;
use serfdom::proto::serf::{Certainty, Knowledge, Readiness};
use serfdom::trust::Right;
use serfdom::{Condition, Member, Name, Serf};
use serfdom_client::remote::services::Selection;
use serfdom_config::Config;
use serfdom_discovery::catalog::survey::Survey;
use serfdom_discovery::catalog::{AWAITS_JOIN, AWAITS_SERVICES, Catalog, RoundTrips};
use serfdom_discovery::locality::Locality;
use serfdom_templates::{Cluster, Snapshot, view};
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::timeout;

use self::signals::Signals;
use self::warnings::Warnings;
use super::trust::admitted;
use crate::telemetry::Telemetry;

/// How often a waiting client reads an incomplete catalog. It can become complete at a deadline, without a change.
pub(crate) const INCOMPLETE_INTERVAL: Duration = Duration::from_millis(100);

/// Applies the changes of members at the first request after them. An agent that never requests it spends nothing on it.
pub struct LiveCatalog {
    serf: Serf,
    telemetry: Telemetry,
    serves_dns: bool,
    locality: watch::Sender<Arc<Locality>>,
    /// `None` until the first request.
    follower: Mutex<Option<(CatalogFollower, Warnings)>>,
    /// `None` while no task follows the changes for them.
    signals: Mutex<Option<Signals>>,
    /// The last survey, and the catalog that it describes.
    survey: Mutex<(Weak<Catalog>, Arc<Survey>)>,
}

/// The members for service discovery at one time.
pub struct Published {
    pub members: Vec<Member>,
    /// The unreachable ones among them.
    pub unreachable: Vec<(Member, Condition)>,
}

/// The agent cannot give a full answer yet. The error makes clients keep what they have.
#[derive(Debug, thiserror::Error)]
pub enum Incomplete {
    #[error("{AWAITS_JOIN}")]
    Members,
    #[error("{AWAITS_SERVICES}")]
    Services,
}

impl Incomplete {
    /// Fails if the catalog has no selected instance, and that proves nothing.
    pub fn check_selection(catalog: &Catalog, selection: &Selection) -> Result<(), Self> {
        let is_unknown = catalog.may_lack_service(selection.name.as_deref(), &selection.tags);
        if is_unknown { Err(Self::Services) } else { Ok(()) }
    }

    fn of(knowledge: Knowledge) -> Self {
        if knowledge.members.is_whole() { Self::Services } else { Self::Members }
    }
}

impl LiveCatalog {
    pub(super) fn new(serf: &Serf, telemetry: &Telemetry, config: &Config) -> Self {
        Self {
            serf: serf.clone(),
            telemetry: telemetry.clone(),
            serves_dns: config.dns_addr.is_some(),
            locality: watch::Sender::new(Arc::new(config.locality.clone())),
            follower: Mutex::default(),
            signals: Mutex::default(),
            survey: Mutex::default(),
        }
    }

    /// Where the agent is, as of the last reload. It builds no catalog.
    pub fn locality(&self) -> Arc<Locality> {
        self.locality.borrow().clone()
    }

    /// Applies the settings of a reload. The site and the zone stay, because the node announces them.
    pub fn set_failover(&self, reloaded: &Locality) {
        let current = self.locality();
        let locality =
            Locality { site: current.site.clone(), zone: current.zone.clone(), ..reloaded.clone() };
        if locality == *current {
            return;
        }

        let locality = Arc::new(locality);
        let mut follower = self.follower.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((follower, _)) = follower.as_mut() {
            follower.view.set_locality(locality.clone());
        }
        self.locality.send_replace(locality);
    }

    /// The catalog for service discovery, complete or not. While the node is cut off, its silent members count as alive.
    /// The node runs between the steps of a large change.
    pub async fn current(&self) -> Arc<Catalog> {
        loop {
            match self.step() {
                Some(catalog) => return catalog,
                None => yield_now().await,
            }
        }
    }

    /// Like [`Self::current`], but the node waits. Call it only after [`Self::settled`], when few changes are left.
    pub(crate) fn get(&self) -> Arc<Catalog> {
        loop {
            if let Some(catalog) = self.step() {
                return catalog;
            }
        }
    }

    /// Like [`Self::current`], but it first [waits](Self::wait_for) for the services of all members.
    pub async fn settled(&self) -> Arc<Catalog> {
        self.wait_for(Readiness::HasMemberStates).await;
        self.current().await
    }

    /// Like [`Self::settled`], but only if the catalog [serves its services](Catalog::serves_services).
    pub async fn with_services(&self) -> Result<Arc<Catalog>, Incomplete> {
        let catalog = self.settled().await;
        if catalog.serves_services() { Ok(catalog) } else { Err(Incomplete::of(catalog.knowledge())) }
    }

    /// [Waits](Self::wait_for) for a phase, and fails unless the node has reached it. It builds no catalog.
    pub async fn require(&self, wanted: Readiness) -> Result<(), Incomplete> {
        self.wait_for(wanted).await;
        let knowledge = self.serf.knowledge();
        if knowledge.phase() >= wanted { Ok(()) } else { Err(Incomplete::of(knowledge)) }
    }

    /// The catalog with the statuses of `serf members`, also while the node is cut off.
    pub fn listed(&self) -> Arc<Catalog> {
        if self.serf.stats().gauges.cut_off {
            let members: Vec<_> =
                self.serf.members().iter().filter_map(|it| admitted(&self.serf, it.clone())).collect();
            Catalog::new(self.serf.name().to_string(), &members, self.awaits_join())
                .with_locality(self.locality())
        } else {
            self.get()
        }
    }

    /// Waits for a phase that the node is about to reach. A client then receives a late answer instead of a short list
    /// or an error. A node that has found no cluster is not about to reach any.
    pub async fn wait_for(&self, wanted: Readiness) {
        let knowledge = self.serf.knowledge();
        if knowledge.members != Certainty::Waiting && knowledge.phase() < wanted {
            self.serf.wait_for_readiness(wanted).await;
        }
    }

    /// Waits for the first change after this call. Call it before reading the catalog, so that no change is missed.
    /// The catalog may turn out to be the same. The error means that the node has shut down.
    pub fn next_change(&self) -> impl Future<Output = Result<(), serfdom::Error>> + Send + use<> {
        let members = self.with_follower(|follower, _| follower.updates.next_change());
        let mut locality = self.locality.subscribe();
        async move {
            tokio::select! {
                result = members => result,
                Ok(()) = locality.changed() => Ok(()),
            }
        }
    }

    /// Signals that the instances of a service may have changed, or with `None` that anything has. It ends with the node.
    pub(super) fn changes_of(self: &Arc<Self>, service: Option<&str>) -> watch::Receiver<()> {
        let start = || {
            tokio::spawn(Self::follow_for_signals(Arc::downgrade(self)));
            Signals::default()
        };
        self.signals().get_or_insert_with(start).subscribe(service)
    }

    /// Reads each new catalog, which sends the signals. It ends at the first change that nobody waits for.
    async fn follow_for_signals(live: Weak<Self>) {
        let mut is_running = true;
        while let Some(live) = live.upgrade() {
            if live.signals().take_if(|signals| !(is_running && signals.prune())).is_some() {
                return;
            }

            let change = live.next_change();
            let is_whole = live.current().await.knowledge().services.is_whole();
            drop(live);

            let limit = if is_whole { Duration::MAX } else { INCOMPLETE_INTERVAL };
            is_running = !matches!(timeout(limit, change).await, Ok(Err(_)));
        }
    }

    fn signals(&self) -> MutexGuard<'_, Option<Signals>> {
        self.signals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the tag `KEY=SERVICE` may put a member among the instances of an announced service. A wildcard for tags
    /// is not enough, because it would open all services.
    pub fn may_serve_by_tag(&self, member: &Name, key: &str, service: &str) -> bool {
        let trust = self.serf.trust();
        if !trust.is_enforcing() {
            return true;
        }

        let Some(Ok(verified)) = trust.member(member) else { return false };
        let tag = format!("{key}={service}");
        verified.role.allows(Right::Service, service.as_bytes())
            || verified.role.patterns().any(|pattern| pattern == (Right::Tag, tag.as_str()))
    }

    /// After a change, this reads all instances, so another thread should call it.
    pub(super) fn survey(&self, catalog: &Arc<Catalog>) -> Arc<Survey> {
        let mut last = self.survey.lock().unwrap_or_else(PoisonError::into_inner);
        if last.0.as_ptr() != Arc::as_ptr(catalog) {
            *last = (Arc::downgrade(catalog), Arc::new(Survey::of(catalog)));
        }
        last.1.clone()
    }

    pub fn round_trips(&self) -> RoundTrips {
        let Some(local) = self.serf.coordinate() else { return RoundTrips::new() };
        let coordinates = self.serf.coordinates().into_iter();
        coordinates.map(|(name, coordinate)| (name.to_string(), local.distance_to(&coordinate))).collect()
    }

    fn step(&self) -> Option<Arc<Catalog>> {
        self.with_follower(|follower, warnings| {
            let complete = follower.step(&self.serf, |name, view| warnings.examine_announcement(name, view));
            warnings.examine_nodes(follower.view.catalog());
            if let (Some(catalog), Some(signals)) = (&complete, self.signals().as_mut()) {
                signals.advance(catalog);
            }
            complete
        })
    }

    fn with_follower<T>(&self, work: impl FnOnce(&mut CatalogFollower, &mut Warnings) -> T) -> T {
        let mut following = self.follower.lock().unwrap_or_else(PoisonError::into_inner);
        let (follower, warnings) = following.get_or_insert_with(|| {
            let mut follower = CatalogFollower::new(&self.serf, self.locality());
            let warnings = Warnings::new(self.telemetry.clone(), self.serves_dns, follower.view.catalog());
            (follower, warnings)
        });
        work(follower, warnings)
    }

    /// The members of [`Self::current`].
    pub fn published_members(&self) -> Published {
        let listed = self.serf.conditions();
        let silent = self.serf.silent_members();
        let is_silent =
            |member: &Member| silent.binary_search_by(|other| other.name.cmp(&member.name)).is_ok();

        let mut members = Vec::with_capacity(listed.len());
        let mut unreachable = Vec::new();
        for (member, condition) in listed.into_iter().filter(|(member, _)| !is_silent(member)) {
            let Some(member) = admitted(&self.serf, member) else { continue };
            if condition.is_unreachable {
                unreachable.push((member.clone(), condition));
            }
            members.push(member);
        }

        members.extend(silent.into_iter().filter_map(|member| admitted(&self.serf, member)));
        Published { members, unreachable }
    }
}

impl Cluster for LiveCatalog {
    fn catalog(&self) -> Arc<view::Catalog> {
        Arc::new(view::Catalog::of(&self.get()))
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::of_node(self.get(), self.serf.clone())
    }

    /// Each outage counts when it begins, and again when it ends. That needs no catalog.
    fn reachability_changes(&self) -> u64 {
        let stats = self.serf.stats();
        let begun = stats.serf.unreachable;
        let ended = begun.saturating_sub(stats.gauges.unreachable as u64);
        begun + ended
    }

    fn awaits_join(&self) -> bool {
        !self.serf.knowledge().members.is_whole()
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok(self.round_trips())
    }

    async fn settled(&self) {
        self.wait_for(Readiness::HasMemberStates).await;
        self.current().await;
    }
}
