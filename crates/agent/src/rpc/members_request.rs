//! The meanings of the command `members-filtered`.
//!
//! HashiCorp's agent closes the connection at an unknown command, but takes each of these requests for a filter. A new
//! request is a [call](super::calls), and no further meaning.

use serfdom::Name;
use serfdom_agent_core::core::member_filter::Filter;
use serfdom_client::message::{
    CALL_STATUS, CATALOG_STATUS, CONDITIONS_TAG, HISTORY_STATUS, MembersFilteredRequest,
    SERVICE_HISTORY_STATUS,
};

/// What a client asks for.
#[derive(Debug)]
pub(super) enum MembersRequest<'a> {
    /// The members that match.
    Members(Filter),
    /// The members that match, and their conditions.
    Conditions(Filter),
    /// The members that service discovery publishes.
    Catalog {
        with_conditions: bool,
    },
    /// The history of this member, or else of all members.
    History(Option<Name>),
    /// The history of the service with this name or ID.
    ServiceHistory(String),
    Call {
        name: String,
        body: &'a [u8],
    },
}

impl<'a> MembersRequest<'a> {
    pub(super) fn decode(request: &'a MembersFilteredRequest) -> Self {
        let first_key = request.tags.iter().flatten().next().map(|(key, _)| key.as_bytes());
        let with_conditions = request.tags.as_ref().is_some_and(|tags| tags.get(CONDITIONS_TAG).is_some());

        let status = request.status.to_string();
        if let Some(name) = status.strip_prefix(CALL_STATUS) {
            return Self::Call { name: name.to_owned(), body: first_key.unwrap_or_default() };
        }

        match status.as_str() {
            CATALOG_STATUS => Self::Catalog { with_conditions },
            _ if with_conditions => Self::Conditions(filter(request)),
            HISTORY_STATUS => Self::History(first_key.map(Name::from)),
            SERVICE_HISTORY_STATUS => {
                Self::ServiceHistory(String::from_utf8_lossy(first_key.unwrap_or_default()).into())
            }
            _ => Self::Members(filter(request)),
        }
    }
}

fn filter(request: &MembersFilteredRequest) -> Filter {
    let mut filter = Filter::new(request.name.as_bytes(), request.status.as_bytes());
    for (key, expression) in request.tags.iter().flatten().filter(|(key, _)| *key != CONDITIONS_TAG) {
        filter.require_tag(key.as_bytes(), expression.as_bytes());
    }
    filter
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(status: &str, keys: &[&str]) -> MembersFilteredRequest {
        let tags = Some(keys.iter().map(|key| (*key, "")).collect());
        MembersFilteredRequest { tags, status: status.into(), name: "".into() }
    }

    #[test]
    fn status_and_tags_select_the_meaning() {
        use MembersRequest::{Catalog, Conditions, History, Members};

        assert!(matches!(MembersRequest::decode(&request("alive", &["role"])), Members(_)));
        assert!(
            matches!(MembersRequest::decode(&request("serfdom:history", &["a"])), History(Some(name)) if name == "a")
        );
        assert!(matches!(MembersRequest::decode(&request("serfdom:history", &[])), History(None)));
        assert!(matches!(
            MembersRequest::decode(&request("serfdom:catalog", &[])),
            Catalog { with_conditions: false }
        ));

        let tag = ["serfdom:conditions"];
        assert!(matches!(
            MembersRequest::decode(&request("serfdom:catalog", &tag)),
            Catalog { with_conditions: true }
        ));
        assert!(
            matches!(MembersRequest::decode(&request("alive", &tag)), Conditions(filter) if filter == Filter::new(b"", b"alive"))
        );
    }
}
