//! Whether a member is in service. Members announce it in two tags, which HashiCorp's agents pass on.

use serfdom::{Member, Tags};
use serfdom_client::remote::health::{HealthStatus, Verdict};
pub(crate) use serfdom_client::remote::members::{DRAINED, DRAINED_TAG, FAILING_TAG};
use serfdom_proto::wire::tags::find;

pub(crate) fn verdict_of_tags(tags: &Tags) -> Verdict {
    Verdict::of_tags(|key| tags.get(key).map(String::as_bytes))
}

/// Like [`verdict_of_tags`], but it decodes no tags.
pub(crate) fn verdict_of_meta(member: &Member) -> Verdict {
    Verdict::of_tags(|key| find(&member.meta, key.as_bytes()))
}

/// The names of the failing checks of a member.
pub(crate) fn failing_checks(member: &Member) -> impl Iterator<Item = &[u8]> {
    let names = find(&member.meta, FAILING_TAG.as_bytes()).unwrap_or_default();
    names.split(|&byte| byte == b',').filter(|name| !name.is_empty())
}

pub(crate) fn is_drained(member: &Member) -> bool {
    verdict_of_meta(member).has(HealthStatus::Drained)
}

/// Adds the tag with the names of the failing checks, unless `failing` is empty.
pub(crate) fn with_failing(tags: &Tags, failing: &str) -> Tags {
    let mut tags = tags.clone();
    if !failing.is_empty() {
        tags.insert(FAILING_TAG.to_owned(), failing.to_owned());
    }
    tags
}
