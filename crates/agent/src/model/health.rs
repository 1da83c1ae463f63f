//! Whether a member is in service. Members announce it in two tags, which HashiCorp's agents pass on.

use serfdom::{Member, Tags};
use serfdom_client::remote::health::Verdict;
pub(crate) use serfdom_client::remote::members::{DRAINED, DRAINED_TAG, FAILING_TAG};
use serfdom_proto::wire::tags::find;

/// What a member announces about its services. Its status in the cluster is a separate matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    /// An operator has taken the member out of service.
    pub(crate) is_drained: bool,
}

impl Health {
    pub(crate) fn of(tags: &Tags) -> Self {
        Self { is_drained: tags.get(DRAINED_TAG).is_some_and(|value| value == DRAINED) }
    }
}

pub(crate) fn verdict_of_tags(tags: &Tags) -> Verdict {
    Verdict::of_tags(|key| tags.get(key).map(String::as_bytes))
}

/// The names of the failing checks of a member. Unlike [`Health::of`], it needs no decoded tags.
pub(crate) fn failing_checks(member: &Member) -> impl Iterator<Item = &[u8]> {
    let names = find(&member.meta, FAILING_TAG.as_bytes()).unwrap_or_default();
    names.split(|&byte| byte == b',').filter(|name| !name.is_empty())
}

pub(crate) fn is_drained(member: &Member) -> bool {
    find(&member.meta, DRAINED_TAG.as_bytes()) == Some(DRAINED.as_bytes())
}

/// Adds the tag with the names of the failing checks, unless `failing` is empty.
pub(crate) fn with_failing(tags: &Tags, failing: &str) -> Tags {
    let mut tags = tags.clone();
    if !failing.is_empty() {
        tags.insert(FAILING_TAG.to_owned(), failing.to_owned());
    }
    tags
}
