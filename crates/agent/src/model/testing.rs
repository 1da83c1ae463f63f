//! Members and catalogs for tests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serfdom::{Member, Status};
use serfdom_proto::wire::tags::encode_pairs;

use super::catalog::Catalog;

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
    let members: Vec<_> = lines.iter().map(|line| member(line.as_ref())).collect();
    Arc::new(Catalog::new("a".into(), &members, false))
}
