//! The instances that a program may call, and how it chooses one of them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::{fmt, slice};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh64::xxh64;

use crate::catalog::Catalog;
use crate::instance::Instance;
use crate::outages::{Rank, withdrawn};
use crate::service::Service;

/// 2⁶⁴ divided by the golden ratio. Its multiples cover the range evenly, so even a few picks follow the weights.
const STRIDE: u64 = 0x9e37_79b9_7f4a_7c15;

/// An instance of a service that is in rotation. It is displayed as `HOST:PORT`, ready for a URL.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[non_exhaustive]
pub struct ServiceInstance {
    /// The name of its member.
    pub node: String,
    /// Its ID, which is unique on that member.
    pub id: String,
    /// An IP address, or a host name that one of Consul's clients has registered.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// Its current share of the traffic, at least 1.
    pub weight: u16,
    /// The tags of the service.
    pub tags: Vec<String>,
    /// The metadata of the service.
    pub meta: BTreeMap<String, String>,
    /// Whether it is in the nearest zone or site that has enough instances. Without sites, all are local.
    pub is_local: bool,
    /// Changes when the program restarts, if its member is an embedded node.
    pub run_id: Option<u64>,
    /// Present while it is unreachable or suspect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rank: Option<Rank>,
}

/// The instances of a service that are in rotation at one moment, sorted by member. It dereferences to a slice, and is
/// cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("{:?}", self.0.instances)]
pub struct Instances(Arc<Table>);

struct Table {
    instances: Vec<ServiceInstance>,
    /// The instances before the outage guard, if it has withdrawn any. A narrower selection may need those.
    candidates: Option<Vec<ServiceInstance>>,
    /// For each instance, the seed with which [`Instances::owner`] hashes a key.
    seeds: Vec<u64>,
    /// Walker's alias table of the local instances.
    columns: Vec<Column>,
    position: AtomicU64,
}

/// A column of the alias table. All columns are equally likely, and each is split between at most two
/// instances.
struct Column {
    own: usize,
    other: usize,
    /// The fraction of the column's picks that go to `own`, from 0 to 1.
    share: f64,
}

/// The instances of a service that are in rotation, the same as in its SRV records. `None` while the catalog
/// is too incomplete to tell.
pub fn in_rotation(catalog: &Catalog, name: &str) -> Option<Vec<ServiceInstance>> {
    candidates(catalog, name).map(|candidates| guarded(&candidates).unwrap_or(candidates))
}

/// Like [`in_rotation`], before the outage guard applies.
pub fn candidates(catalog: &Catalog, name: &str) -> Option<Vec<ServiceInstance>> {
    if !catalog.serves_services() {
        return None;
    }

    let has_endpoint = |service: &Service| service.port().is_some() && service.free_address().is_none();
    let mut instances = catalog.instances(|_, service| service.has_name(name) && has_endpoint(service));
    instances.retain(Instance::is_in_service);
    if instances.is_empty() && catalog.knowledge().services.is_unconfirmed() {
        return None;
    }

    let locality = catalog.locality();
    let dependable = instances.iter().filter(|instance| instance.is_dependable());
    let group = locality.group_in_use(dependable.map(|instance| instance.node));
    let convert = |instance: &Instance<'_>| ServiceInstance {
        node: instance.node.name.clone(),
        id: instance.service.id.to_string(),
        host: instance.address(),
        port: instance.service.port,
        weight: instance.weight(),
        tags: instance.service.tags.iter().map(ToString::to_string).collect(),
        meta: instance.service.meta.to_map(),
        is_local: locality.group_of(instance.node) <= group,
        run_id: instance.node.run_id,
        rank: instance.rank(),
    };
    Some(instances.iter().map(convert).collect())
}

/// The candidates that stay in rotation. `None` if that is all of them.
fn guarded(candidates: &[ServiceInstance]) -> Option<Vec<ServiceInstance>> {
    let withdrawn = withdrawn(candidates.iter().map(|instance| instance.rank).enumerate());
    let kept = candidates.iter().enumerate().filter(|(at, _)| !withdrawn.contains(at));
    (!withdrawn.is_empty()).then(|| kept.map(|(_, instance)| instance.clone()).collect())
}

/// What these instances were made from by [`balanced`].
pub fn candidates_of(instances: &Instances) -> &[ServiceInstance] {
    instances.0.candidates.as_ref().unwrap_or(&instances.0.instances)
}

/// Whether [`candidates`] can differ between two versions of a catalog. It reads only the members that have changed.
pub fn may_differ(older: &Catalog, newer: &Catalog, name: &str) -> bool {
    let has_service = |slot| {
        let mut nodes = [older, newer].into_iter().filter_map(|catalog| catalog.at(slot));
        nodes.any(|node| node.services.iter().any(|service| service.has_name(name)))
    };
    (older.knowledge(), older.locality()) != (newer.knowledge(), newer.locality())
        || newer.changes_since(older).into_iter().any(has_service)
}

/// Applies the outage guard to [`candidates`], and prepares the rest for picks. `random` sets the starting point, so that
/// clients don't all call the same instance first.
pub fn balanced(candidates: Vec<ServiceInstance>, random: u64) -> Instances {
    let (instances, candidates) = match guarded(&candidates) {
        Some(kept) => (kept, Some(candidates)),
        None => (candidates, None),
    };
    let seed =
        |instance: &ServiceInstance| xxh64(format!("{}\0{}", instance.node, instance.id).as_bytes(), 0);
    let seeds = instances.iter().map(seed).collect();
    Instances(Arc::new(Table {
        columns: columns(&instances),
        seeds,
        instances,
        candidates,
        position: random.into(),
    }))
}

fn columns(instances: &[ServiceInstance]) -> Vec<Column> {
    let local = || instances.iter().enumerate().filter(|(_, instance)| instance.is_local);
    let mean = local().map(|(_, instance)| f64::from(instance.weight)).sum::<f64>() / local().count() as f64;
    let mut columns: Vec<_> =
        local().map(|(own, it)| Column { own, other: own, share: f64::from(it.weight) / mean }).collect();

    // Each column below the mean is filled up from one above it.
    let (mut short, mut long): (Vec<_>, Vec<_>) = (0..columns.len()).partition(|&at| columns[at].share < 1.0);
    while let (Some(taker), Some(&giver)) = (short.pop(), long.last()) {
        columns[taker].other = columns[giver].own;
        columns[giver].share -= 1.0 - columns[taker].share;
        if columns[giver].share < 1.0 {
            short.extend(long.pop());
        }
    }
    columns
}

impl Instances {
    /// The instance for your next call. Successive picks spread over the [local](ServiceInstance::is_local) instances in
    /// proportion to their weights. It takes constant time, and allocates nothing. `None` without instances.
    pub fn pick(&self) -> Option<&ServiceInstance> {
        let Table { instances, columns, position, .. } = &*self.0;
        let scaled = u128::from(position.fetch_add(STRIDE, Relaxed)) * columns.len() as u128;

        let column = columns.get((scaled >> 64) as usize)?;
        let height = f64::from((scaled >> 32) as u32) / f64::from(u32::MAX);
        Some(&instances[if height < column.share { column.own } else { column.other }])
    }

    /// The instance that owns a key, for sharding. All members with the same instances agree, because sites and weights
    /// play no part. When an instance comes or goes, only its own keys move. `None` without instances.
    ///
    /// This is rendezvous hashing, and later releases keep the formula. The owner is the instance with the highest
    /// `XXH64(key, seed)`, whose `seed` is `XXH64(node + "\0" + id, 0)`. The time grows with the number of instances.
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<&ServiceInstance> {
        let (owner, _) =
            self.iter().zip(&self.0.seeds).max_by_key(|(_, seed)| xxh64(key.as_ref(), **seed))?;
        Some(owner)
    }

    /// The instances that you select, for example by a tag, with picks and owners among those alone. If none of them is
    /// [local](ServiceInstance::is_local), all count as local. Keep the result until the instances change, because
    /// building it takes time in proportion to their number.
    ///
    /// As in DNS, your selection keeps an unreachable or suspect instance if too few others would remain in it. So the
    /// only `primary` stays while it restarts, although the whole list lacks it.
    #[must_use]
    pub fn filter(&self, mut is_selected: impl FnMut(&ServiceInstance) -> bool) -> Self {
        let candidates = candidates_of(self).iter();
        let mut selected: Vec<_> = candidates.filter(|instance| is_selected(instance)).cloned().collect();
        if !selected.iter().any(|instance| instance.is_local && instance.rank.is_none()) {
            selected.iter_mut().for_each(|instance| instance.is_local = true);
        }
        // A program that filters for each request must not always get the same pick.
        balanced(selected, self.0.position.fetch_add(STRIDE, Relaxed))
    }
}

impl<'a> IntoIterator for &'a Instances {
    type Item = &'a ServiceInstance;
    type IntoIter = slice::Iter<'a, ServiceInstance>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl Deref for Instances {
    type Target = [ServiceInstance];

    fn deref(&self) -> &Self::Target {
        &self.0.instances
    }
}

impl ServiceInstance {
    /// `None` if [`Self::host`] is a host name.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.host.parse().ok()?, self.port))
    }
}

impl fmt::Display for ServiceInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use serfdom_proto::swim::Rng;

    use super::*;
    use crate::testing::{catalog, node};

    fn instances(count: usize) -> Vec<ServiceInstance> {
        let nodes = (0..count).map(|n| node(&format!("n{n} 10.0.0.{n} alive service=web port=80")));
        in_rotation(&Catalog::of_nodes("n0".into(), nodes, false), "web").expect("complete")
    }

    #[test]
    fn picks_follow_the_weights_of_the_local_instances() {
        let rng = &mut Rng::from_seed([66; 32]);
        for round in 0..50 {
            let mut all = instances(1 + rng.below(12));
            for instance in &mut all[1..] {
                instance.weight = [1, 2, 10, 100, u16::MAX][rng.below(5)];
                instance.is_local = rng.below(4) > 0;
            }
            let all = balanced(all, rng.next_u64());
            let weight =
                |instance: &ServiceInstance| if instance.is_local { f64::from(instance.weight) } else { 0.0 };

            let picks: Vec<_> = (0..2000).map(|_| all.pick().expect("some")).collect();
            for instance in &all {
                let count = picks.iter().filter(|picked| picked.node == instance.node).count() as f64;
                let wanted = 2000.0 * weight(instance) / all.iter().map(weight).sum::<f64>();
                assert!(
                    (count - wanted).abs() < 10.0 && (instance.is_local || count == 0.0),
                    "round {round}: {count} of {wanted}"
                );
            }
        }
    }

    #[test]
    fn filter_for_each_request_spreads_its_picks_even_if_all_are_remote() {
        let mut all = instances(4);
        all[2..].iter_mut().for_each(|instance| instance.is_local = false);
        let all = balanced(all, 0);

        let picks =
            (0..100).map(|_| all.filter(|it| it.node.as_str() >= "n2").pick().expect("some").node.clone());
        assert!((45..=55).contains(&picks.filter(|node| node == "n2").count()));
        assert_eq!(all.filter(|_| false).pick(), None);
    }

    #[test]
    fn filter_keeps_the_only_primary_while_it_is_suspect() {
        let lines = ["a 10.0.0.1 alive | db 1 tag=primary suspect=1", "b 10.0.0.2 alive | db 1 tag=replica"];
        let all = balanced(candidates(&catalog(&lines), "db").expect("complete"), 0);
        let nodes = |instances: &Instances| instances.iter().map(|it| it.node.clone()).collect::<String>();

        assert_eq!(nodes(&all), "b");
        assert_eq!(nodes(&all.filter(|_| true)), "b");
        assert_eq!(nodes(&all.filter(|_| true).filter(|it| it.tags == ["primary"])), "a");
    }

    #[test]
    fn only_the_keys_of_a_leaving_instance_change_owner() {
        let before = balanced(instances(10), 0);
        for gone in &before {
            let after = balanced(before.iter().filter(|it| *it != gone).cloned().collect(), 1);
            let keys = || (0..2000).map(|n| format!("key{n}"));

            let moved: Vec<_> = keys().filter(|key| before.owner(key) != after.owner(key)).collect();
            assert_eq!(moved, Vec::from_iter(keys().filter(|key| before.owner(key) == Some(gone))));
            assert!((150..250).contains(&moved.len()), "{}", moved.len());
        }
    }

    /// The expected owners come from the documented formula and the reference implementation of XXH64.
    #[test]
    fn owners_never_change_between_releases() {
        let all = balanced(instances(10), 0);
        let owners = ["", "a", "user:42", "größe"].map(|key| all.owner(key).expect("some").node.as_str());
        assert_eq!(owners, ["n0", "n3", "n4", "n4"]);
    }

    #[test]
    fn incomplete_view_differs_from_a_service_without_instances() {
        assert_eq!(in_rotation(&Catalog::new("a".into(), &[], true), "web"), None);

        let none = balanced(instances(0), 0);
        assert_eq!((none.pick(), none.owner("key")), (None, None));
    }
}
