//! A role judges a tag as its readers understand it.

use serfdom_proto::serf::trust::{Right, Role};

#[track_caller]
fn check(role: &Role, allowed: &[(&str, &str)], refused: &[(&str, &str)]) {
    for (tags, expected) in [(allowed, true), (refused, false)] {
        for (key, value) in tags {
            assert_eq!(role.allows_tag(key.as_bytes(), value.as_bytes()), expected, "{key:?}={value:?}");
            assert!(Role::new(Role::ADMIN).allows_tag(key.as_bytes(), value.as_bytes()));
        }
    }
}

#[test]
fn no_spelling_of_the_tag_service_escapes_its_right() {
    let role = Role::new("web").with(Right::Tag, "*").with(Right::Service, "web");
    let refused = [
        ("Service", "db"),
        ("a", "1,SERVICE=db"),
        ("a,service", "db"),
        ("service=db,a", "1"),
        (" service", "db"),
    ];

    check(&role, &[("SERVICE", "Web"), ("dn", "cn=a,ou=b")], &refused);
}

#[test]
fn free_tags_admit_only_their_own_syntax() {
    let allowed = [
        ("port", "80"),
        ("port_Web-2", "65535"),
        ("site", "AMS"),
        ("zone", "ams-2"),
        ("zone", "eu.west"),
        ("port", "http"),
        ("drained", "true"),
        ("failing", "disk,web.http"),
        ("failing", "disk full"),
    ];
    let refused = [
        ("port_x", "1,role=db"),
        ("port_x,role", "1"),
        ("port", "0"),
        ("port", "+80"),
        ("port", "80 backup"),
        ("Port", "80"),
        ("site", "a;b"),
        ("zone", "a\nb"),
        ("drained", "no role=db"),
        ("failing", "a,role=db"),
        ("failing", "a\nb"),
    ];

    check(&Role::new("none"), &allowed, &refused);
}

#[test]
fn wildcard_hides_no_second_tag() {
    let role = Role::new("web").with(Right::Tag, "rack=*").with(Right::Tag, "dn=cn=a,ou=b");
    let allowed = [("rack", "7,8"), ("rack", "YQ=="), ("dn", "cn=a,ou=b")];
    let refused =
        [("rack", "7,role=db"), ("rack", "7, role=db"), ("rack", "7\nrole=db"), ("rack=7,role", "db")];

    check(&role, &allowed, &refused);
}
