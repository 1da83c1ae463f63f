//! Availability, ports, host names and selectors. Other tests use the functions that create catalogs.

use std::sync::Arc;

use super::*;

/// Creates a member from `NAME IP STATUS KEY=VALUE...`.
pub(crate) fn member(line: &str) -> Member {
    let words: Vec<_> = line.split(' ').collect();
    let addr = match words[1].parse().expect("an address") {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let tags = words[3..].iter().map(|tag| tag.split_once('=').expect("a tag")).collect();
    Member { name: words[0].into(), addr: Some(addr), status: words[2].into(), tags, ..Member::default() }
}

/// Creates a catalog whose local node is `a`.
pub(crate) fn catalog(lines: &[impl AsRef<str>]) -> Arc<Catalog> {
    Arc::new(Catalog::new("a".into(), lines.iter().map(|line| member(line.as_ref())), false))
}

fn entry(status_and_tags: &str) -> Entry {
    catalog(&[format!("a 10.0.0.1 {status_and_tags}")]).entries[0].clone()
}

#[test]
fn only_live_passing_undrained_members_are_available() {
    for state in ["alive", "alive failing=", "alive drained=false"] {
        assert!(entry(state).is_available(), "{state}");
    }
    for state in ["leaving", "left", "failed", "alive failing=web", "alive drained=true"] {
        assert!(!entry(state).is_available(), "{state}");
    }
}

#[test]
fn named_port_takes_precedence_even_if_it_is_invalid() {
    let entry = entry("alive port=80 port_HTTPS=443 port_admin=x");
    assert_eq!(
        ["", "http", "https", "admin"].map(|it| entry.port(it)),
        [Some(80), Some(80), Some(443), None]
    );
}

#[test]
fn wildcard_does_not_match_invalid_ports_or_control_characters() {
    let selector: Selector = "role=*, port=*".parse().expect("valid");
    assert!(selector.matches(&entry("alive role=web port=65535").tags));
    assert!(!selector.matches(&entry("alive role=web\r port=80").tags));
    for port in ["", "0", "65536", "+80", "-1", "80;", "80\n"] {
        assert!(!selector.matches(&entry(&format!("alive role=web port={port}")).tags), "{port}");
    }
    for text in ["", "role", "=web", "role=web,", "role=web,role=db"] {
        text.parse::<Selector>().expect_err(text);
    }
}

#[test]
fn every_name_gets_a_valid_and_unique_hostname() {
    let long = "x".repeat(64);
    let names =
        ["", "a b", "a\nb", "-a", "a..b", "ü", "Web", "WEB", "web", &long].map(|it| it.as_bytes().to_vec());
    let not_utf8 = (0x80..0xc0).map(|byte| vec![b'm', byte]);
    let named = |name: Vec<u8>| Member { name: name.into(), ..member("_ 10.0.0.1 alive") };
    let members: Vec<_> = names.into_iter().chain(not_utf8).map(named).collect();
    let all = Catalog::new("a".into(), members.clone(), false).entries;
    let hostnames: HashSet<_> = all.iter().map(|it| it.hostname.to_lowercase()).collect();
    assert!(hostnames.len() == members.len() && hostnames.iter().all(|it| is_hostname(it)), "{hostnames:?}");
    // A derived name does not depend on other members, so deriving it takes one step.
    let alone =
        |member: &Member| Catalog::new("a".into(), [member.clone()], false).entries.remove(0).hostname;
    assert_eq!(members[10..].iter().map(alone).collect::<HashSet<_>>().len(), 64);
}

#[test]
fn live_member_keeps_its_hostname_against_one_that_has_left() {
    assert_eq!(catalog(&["Web 10.0.0.1 left", "web 10.0.0.2 alive"]).entries[1].hostname, "web");
}

#[test]
fn name_that_derives_to_itself_gets_a_unique_hostname() {
    let name = "EEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEEE-1e5d11fa";
    assert_eq!(derive_hostname(name.as_bytes()), name);
    let catalog = catalog(&[name.to_owned(), name.to_lowercase()].map(|it| it + " 10.0.0.1 alive"));
    assert_eq!(catalog.entries[0].hostname, format!("{name}-1"));
}

/// Agents of different versions must choose the same member. The value is the test vector of XXH64.
#[test]
fn stable_hash_does_not_change() {
    assert_eq!(stable_hash(&[b"abc"]), 0x44bc_2cf5_ad77_0999);
}
