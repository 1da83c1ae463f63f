//! Members and catalogs for tests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serfdom::{Member, Status};
use serfdom_client::message::Condition;
use serfdom_proto::wire::tags::encode_pairs;

use super::catalog::Catalog;
use super::outages::Outages;

/// Creates a member from `NAME IP STATUS KEY=VALUE...`.
pub(crate) fn member(line: &str) -> Member {
    let words: Vec<_> = line.split(' ').collect();
    let ip: IpAddr = words[1].parse().expect("an address");
    let statuses = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];
    let status = statuses.into_iter().find(|status| status.as_str() == words[2]).expect("a status");
    let tags: Vec<_> = words[3..].iter().map(|tag| tag.split_once('=').expect("a tag")).collect();
    Member {
        name: words[0].into(),
        addr: SocketAddr::new(ip, 7946).into(),
        meta: encode_pairs(5, tags.into_iter()).into(),
        status,
        versions: [1, 5, 2, 2, 5, 5].into(),
    }
}

/// Creates a catalog whose local node is `a`.
pub(crate) fn catalog(lines: &[impl AsRef<str>]) -> Arc<Catalog> {
    catalog_with_outages(lines, &[])
}

/// Like [`catalog`], with unreachable members as for [`outages`].
pub(crate) fn catalog_with_outages(lines: &[impl AsRef<str>], unreachable: &[&str]) -> Arc<Catalog> {
    let members: Vec<_> = lines.iter().map(|line| member(line.as_ref())).collect();
    Arc::new(Catalog::new("a".into(), &members, false).with_outages(outages(unreachable)))
}

/// Creates unreachable members from lines of `NAME SECONDS_SINCE_1970 CAUSE`.
pub(crate) fn outages(lines: &[&str]) -> Outages {
    let mut conditions = Vec::new();
    for line in lines {
        let words: Vec<_> = line.split(' ').collect();
        let mut condition = Condition::default();
        condition.is_unreachable = true;
        condition.since = words[1].parse::<u64>().expect("a number") * 1000;
        condition.cause = words[2].into();
        condition.reason = words[2].into();
        conditions.push((words[0], condition));
    }
    Outages::of_records(&conditions.into_iter().collect())
}
