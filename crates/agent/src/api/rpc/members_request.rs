//! The meanings of the command `members-filtered`.
//!
//! HashiCorp's agent closes the connection at an unknown command, but takes each of these requests for a filter. A new
//! request is a [`Call`], and no further meaning.

use serfdom::Name;
use serfdom_client::message::{
    CALL_STATUS, CATALOG_STATUS, CONDITIONS_TAG, HISTORY_STATUS, MembersFilteredRequest,
};

use super::calls::call::Call;
use crate::api::call::InvalidCall;
use crate::core::member_filter::Filter;

/// What a client asks for.
#[derive(Debug)]
pub(super) enum MembersRequest {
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
    Call(Call),
}

impl MembersRequest {
    pub(super) fn decode(request: &MembersFilteredRequest) -> Result<Self, InvalidCall> {
        let first_key = request.tags.iter().flatten().next().map(|(key, _)| key.as_bytes());
        let with_conditions = request.tags.as_ref().is_some_and(|tags| tags.get(CONDITIONS_TAG).is_some());

        let status = request.status.to_string();
        if let Some(name) = status.strip_prefix(CALL_STATUS) {
            return Call::decode(name, first_key.unwrap_or_default()).map(Self::Call);
        }

        Ok(match status.as_str() {
            CATALOG_STATUS => Self::Catalog { with_conditions },
            _ if with_conditions => Self::Conditions(filter(request)),
            HISTORY_STATUS => Self::History(first_key.map(Name::from)),
            _ => Self::Members(filter(request)),
        })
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
    use crate::api::rpc::calls::call::AgentCall;

    fn decode(status: &str, keys: &[&str]) -> Result<MembersRequest, InvalidCall> {
        let tags = Some(keys.iter().map(|key| (*key, "")).collect());
        MembersRequest::decode(&MembersFilteredRequest { tags, status: status.into(), name: "".into() })
    }

    #[test]
    fn status_and_tags_select_the_meaning() {
        use MembersRequest::{Catalog, Conditions, History, Members};

        assert!(matches!(decode("alive", &["role"]), Ok(Members(_))));
        assert!(matches!(decode("serfdom:history", &["a"]), Ok(History(Some(name))) if name == "a"));
        assert!(matches!(decode("serfdom:history", &[]), Ok(History(None))));
        assert!(matches!(decode("serfdom:catalog", &[]), Ok(Catalog { with_conditions: false })));

        let tag = ["serfdom:conditions"];
        assert!(matches!(decode("serfdom:catalog", &tag), Ok(Catalog { with_conditions: true })));
        assert!(
            matches!(decode("alive", &tag), Ok(Conditions(filter)) if filter == Filter::new(b"", b"alive"))
        );
    }

    #[test]
    fn call_without_arguments_needs_no_body() {
        let call = decode("serfdom:call:health-problems", &[]);
        assert!(matches!(call, Ok(MembersRequest::Call(Call::Agent(AgentCall::Problems)))), "{call:?}");
    }

    #[test]
    fn invalid_call_is_an_error_without_control_characters() {
        let error = |status, body| decode(status, &[body]).expect_err(status).to_string();

        assert_eq!(error("serfdom:call:x\n", "null"), r"this agent does not have the call 'x\n'; upgrade it");

        let text = error("serfdom:call:values-get", r#"{"\u001b": 1}"#);
        assert!(text.starts_with(r"invalid request: unknown field `\x1b`"), "{text}");
    }
}
