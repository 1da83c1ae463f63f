//! Names of sites and zones, and the sites that are lost.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use crate::swim::Name;
use crate::wire::tags as wire;

pub(crate) const SITE_TAG: &str = "site";
pub(crate) const ZONE_TAG: &str = "zone";
/// The length of a DNS label.
const NAME_MAX: usize = 63;

/// Whether a site or a zone can have this name: 1 to 63 lower-case letters, digits, and inner dashes or underscores.
#[must_use]
pub fn is_site_name(name: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let ends = [name.bytes().next(), name.bytes().next_back()];
    name.len() <= NAME_MAX
        && ends.into_iter().all(|end| end.is_some_and(is_letter))
        && name.bytes().all(|byte| is_letter(byte) || b"-_".contains(&byte))
}

/// The site or the zone in the encoded tags of a member. DNS ignores case, so the result is in lower case.
pub(crate) fn read_tag(meta: &[u8], tag: &str) -> Option<String> {
    let mut found = None;
    // The tags before a damaged one are valid.
    _ = wire::for_each(meta, |key, value| {
        if key == tag.as_bytes() {
            found = Some(value);
        }
    });
    String::from_utf8(found?.to_ascii_lowercase()).ok().filter(|name| is_site_name(name))
}

/// The sites that do not answer this node.
#[derive(Debug, Default)]
pub(crate) struct LostSites {
    /// The lost sites, each with the one member that still answers, if there is one.
    sites: BTreeMap<Name, Option<Name>>,
    /// The members that are unreachable only because of their site.
    covered: BTreeSet<Name>,
}

impl LostSites {
    /// Returns whether the site was not lost before.
    pub(crate) fn insert(&mut self, site: &Name, exception: Option<&Name>) -> bool {
        self.sites.insert(site.clone(), exception.cloned()).is_none()
    }

    /// Returns whether the site was lost.
    pub(crate) fn remove(&mut self, site: &Name) -> bool {
        self.sites.remove(site).is_some()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Name> {
        self.sites.keys()
    }

    /// The site of a member with this meta data, if it is lost.
    pub(crate) fn site_of(&self, meta: &[u8]) -> Option<&Name> {
        if self.sites.is_empty() {
            return None;
        }
        let site = read_tag(meta, SITE_TAG)?;
        self.sites.get_key_value(site.as_bytes()).map(|(name, _)| name)
    }

    /// The lost site that keeps a member out of service.
    pub(crate) fn cover_of(&self, member: &Name, meta: &[u8]) -> Option<&Name> {
        self.site_of(meta).filter(|site| self.sites[*site].as_ref() != Some(member))
    }

    /// Records whether only its site keeps a member out of service.
    pub(crate) fn set_covered(&mut self, member: &Name, is_covered: bool) {
        if is_covered {
            self.covered.insert(member.clone());
        } else {
            self.covered.remove(member);
        }
    }

    pub(crate) fn is_covered(&self, member: &Name) -> bool {
        self.covered.contains(member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tags::{Tags, encode};

    #[test]
    fn name_is_a_dns_label_in_lower_case() {
        for name in ["a", "eu-west_1", "7", &"x".repeat(63)] {
            assert!(is_site_name(name), "{name}");
        }
        for name in ["", "Ams", "a.b", "-a", "a_", "a b", "é", &"x".repeat(64)] {
            assert!(!is_site_name(name), "{name}");
        }
    }

    #[test]
    fn tag_is_read_in_lower_case_unless_it_is_no_name() {
        let read =
            |site: &str| read_tag(&encode(5, &Tags::from([("site".into(), site.into())])).unwrap(), "site");

        assert_eq!(read("FRA").as_deref(), Some("fra"));
        assert_eq!([read("new york"), read(""), read_tag(b"web", "site")], [None, None, None]);
    }
}
