//! Consul's datacenters. Each site is one. For an agent without a site, the whole cluster is one.

use std::collections::BTreeSet;
use std::sync::Arc;

use serfdom::Status;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::node::Node;

/// The members that one request reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Datacenter {
    /// The name of the site. The agent's own datacenter has the name in `consul_datacenter` instead.
    name: Arc<str>,
    /// `None` stands for all members.
    site: Option<Arc<str>>,
}

impl Datacenter {
    pub(crate) fn new(name: &str, site: Option<&str>) -> Self {
        Self { name: name.into(), site: site.map(Arc::from) }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn site(&self) -> Option<&str> {
        self.site.as_deref()
    }

    /// Whether the name or the site is this text, in any case.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
            || self.site().is_some_and(|site| site.eq_ignore_ascii_case(name))
    }

    pub(crate) fn includes(&self, catalog: &Catalog, node: &Node) -> bool {
        self.site().is_none_or(|site| catalog.locality().is_in_site(node, site))
    }

    /// Whether the catalog has a member of it. One that has left counts: its clients need an empty list, because
    /// they keep their instances after an error.
    pub(crate) fn exists(&self, catalog: &Catalog) -> bool {
        catalog.nodes().any(|node| self.includes(catalog, node))
    }
}

/// The datacenter that a client names. It may not exist.
pub(crate) fn by_name(own: &Datacenter, name: &str) -> Datacenter {
    if own.site.is_none() || own.is_named(name) {
        return own.clone();
    }

    let site = name.to_ascii_lowercase();
    Datacenter::new(&site, Some(site.as_str()))
}

/// The name of the datacenter of a member.
pub(crate) fn name_of(own: &Datacenter, catalog: &Catalog, node: &Node) -> String {
    match catalog.locality().site_of(node) {
        Some(site) if !own.is_named(&site) => site,
        _ => own.name().to_owned(),
    }
}

/// The own datacenter, and then the others by name. A site whose members have all left is not among them.
pub(crate) fn names(own: &Datacenter, catalog: &Catalog) -> Vec<String> {
    let listed = catalog.nodes().filter(|node| node.status != Status::Left);
    let mut others: BTreeSet<_> = listed.map(|node| name_of(own, catalog, node)).collect();
    others.remove(own.name());

    let mut names = vec![own.name().to_owned()];
    names.extend(others);
    names
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::locality::Locality;
    use serfdom_discovery::testing::catalog;

    use super::*;

    /// A cluster as an agent in this site sees it.
    fn cluster(site: Option<&str>) -> Arc<Catalog> {
        let lines = [
            "a 10.0.0.1 alive site=lon",
            "b 10.0.0.2 alive",
            "c 10.0.0.3 alive site=not.valid",
            "d 10.0.0.4 alive site=FRA",
            "e 10.0.0.5 failed site=ams",
            "f 10.0.0.6 left site=nyc",
        ];
        let locality = Locality { site: site.map(str::to_owned), ..Locality::default() };
        catalog(&lines).with_locality(Arc::new(locality))
    }

    fn members(datacenter: &Datacenter, catalog: &Catalog) -> String {
        let included = catalog.nodes().filter(|node| datacenter.includes(catalog, node));
        included.map(|node| node.name.as_str()).collect()
    }

    #[test]
    fn cluster_is_one_datacenter_for_an_agent_without_a_site() {
        let (own, catalog) = (Datacenter::new("dc1", None), cluster(None));

        assert_eq!(members(&own, &catalog), "abcdef");
        assert_eq!(names(&own, &catalog), ["dc1"]);
    }

    #[test]
    fn member_without_a_valid_site_is_in_the_own_datacenter() {
        let (own, catalog) = (Datacenter::new("lon", Some("lon")), cluster(Some("lon")));

        assert_eq!(members(&own, &catalog), "abc");
        assert_eq!(members(&by_name(&own, "Fra"), &catalog), "d");
    }

    #[test]
    fn site_whose_members_have_left_exists_but_is_not_listed() {
        let (own, catalog) = (Datacenter::new("lon", Some("lon")), cluster(Some("lon")));

        assert_eq!(names(&own, &catalog), ["lon", "ams", "fra"]);
        assert!(by_name(&own, "nyc").exists(&catalog));
        assert!(!by_name(&own, "sfo").exists(&catalog));
    }

    #[test]
    fn own_datacenter_has_its_name_and_that_of_its_site() {
        let (own, catalog) = (Datacenter::new("dc1", Some("lon")), cluster(Some("lon")));

        assert_eq!(by_name(&own, "DC1"), own);
        assert_eq!(by_name(&own, "lon"), own);
        assert_eq!(names(&own, &catalog), ["dc1", "ams", "fra"]);
    }

    #[test]
    fn own_name_hides_a_site_with_that_name() {
        let (own, catalog) = (Datacenter::new("fra", Some("lon")), cluster(Some("lon")));

        assert_eq!(members(&by_name(&own, "fra"), &catalog), "abc");
        assert_eq!(names(&own, &catalog), ["fra", "ams"]);
    }
}
