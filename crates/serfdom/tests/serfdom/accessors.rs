//! Conversions and accessors of names, members, tags and errors.

use std::error::Error as _;

use serfdom::transport::Memory;
use serfdom::{Config, ExchangeError, JoinFailure, Name, Serf, Status};
use tokio::task::JoinSet;

use crate::until;
use crate::virtual_time::{address, cluster, status};

#[test]
fn name_converts_from_a_borrowed_string_and_to_valid_text() {
    let text = String::from("web-1");
    assert_eq!(Config::lan(&text).gossip.name.as_str(), Some("web-1"));
    assert_eq!(Name::from(&b"web-\xff"[..]).as_str(), None);
}

#[tokio::test(start_paused = true)]
async fn live_members_can_be_looked_up_and_pinged() {
    let [a, _b, c] = cluster(&Memory::new()).await;
    c.leave().await.unwrap();
    until(|| status(&a, "n3") == Some(Status::Left)).await;

    let mut names = Vec::new();
    for member in a.live_members() {
        assert_eq!(a.member(&member.name).as_ref(), Some(&member));
        a.ping((&member).into()).await.unwrap();
        names.push(member.name);
    }
    assert_eq!(names, ["n1", "n2"]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_of_single_tags_lose_none() {
    let [a, b] = cluster(&Memory::new()).await;
    a.set_tag("old", "1").await.unwrap();

    let mut calls = JoinSet::new();
    for number in 0..20 {
        let a = a.clone();
        calls.spawn(async move { a.set_tag(format!("k{number}"), "v").await.unwrap() });
    }
    a.remove_tag("old").await.unwrap();
    calls.join_all().await;
    a.set_tag("long", "x".repeat(600)).await.unwrap_err();
    a.remove_tag("missing").await.unwrap();

    for node in [&a, &b] {
        let member = |node: &Serf| node.member("n1").unwrap();
        until(|| member(node).tags().len() == 20).await;
        assert_eq!((member(node).tag("k7").as_deref(), member(node).tag("old")), (Some("v"), None));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_join_has_its_first_failure_as_the_source() {
    let [a] = cluster(&Memory::new()).await;
    let error = a.join([address(2).to_string(), address(3).to_string()]).await.unwrap_err();

    let failure = error.source().unwrap();
    assert!(failure.is::<JoinFailure>() && failure.to_string().starts_with("failed to join 10.0.0.2:7946"));
    let reason = failure.source().unwrap().downcast_ref();
    assert!(matches!(reason, Some(ExchangeError::ConnectionRefused(_))), "{reason:?}");
}

#[tokio::test]
async fn chain_of_an_error_names_its_cause_once() {
    let directory = serfdom_testing::Directory::new();
    let below_a_file = Some(directory.write("file", "").join("below"));
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = || Config { bind: ([127, 0, 0, 1], 0).into(), ..Config::local("a") };

    for (config, cause) in [
        (Config { snapshot_path: below_a_file.clone(), ..config() }, "not a directory"),
        (Config { data_dir: below_a_file, ..config() }, "not a directory"),
        (Config { bind: taken.local_addr().unwrap(), ..config() }, "already in use"),
    ] {
        let error = Serf::start(config).await.map(drop).unwrap_err();
        let chain = std::iter::successors(Some(&error as &dyn std::error::Error), |error| (*error).source());
        let text = Vec::from_iter(chain.map(ToString::to_string)).join(": ").to_lowercase();
        assert_eq!(text.matches(cause).count(), 1, "{text}");
    }
}
