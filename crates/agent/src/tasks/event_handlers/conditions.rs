//! The conditions of an event handler: `where`, `one_of` and `majority`.

use std::sync::Arc;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serfdom::{Event, MemberEvent, Query, QueryReply, Serf, Tags};

use super::input::HandlerEvent;
use crate::api::rpc::queries::PING;
use crate::core::catalog::LiveCatalog;
use crate::model::catalog::{AWAITS_JOIN, Catalog, Selector, stable_hash};
use crate::model::events::{EventHandler, InvalidHandler};

/// An item of `event_handlers`, as written.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum HandlerSettings {
    /// `[FILTER[,FILTER...]=]COMMAND`.
    Text(String),
    /// A handler with conditions.
    Object(HandlerObject),
}

/// A handler that is written as an object.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "a string, or an object with the keys on and run")]
pub struct HandlerObject {
    on: String,
    run: String,
    #[serde(rename = "where")]
    subject: Option<Selector>,
    one_of: Option<Selector>,
    majority: Option<Majority>,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(untagged, expecting = "'majority' must be true, false or a number of members")]
enum Majority {
    Required(bool),
    /// A majority of at least this many members. A restarted agent does not list members that failed before.
    AtLeast(usize),
}

/// A derived implementation would not name the key that is wrong.
impl<'de> Deserialize<'de> for HandlerSettings {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        match Value::deserialize(input)? {
            Value::String(text) => Ok(Self::Text(text)),
            value => HandlerObject::deserialize(value).map(Self::Object).map_err(D::Error::custom),
        }
    }
}

impl HandlerSettings {
    /// Returns one handler for each event filter.
    pub(crate) fn parse(&self) -> Result<Vec<EventHandler>, InvalidHandler> {
        let HandlerObject { on, run, subject, one_of, majority } = match self {
            Self::Text(text) => return EventHandler::parse_list(text),
            Self::Object(object) => object.clone(),
        };
        let majority = majority.and_then(|majority| match majority {
            Majority::Required(is_required) => is_required.then_some(1),
            Majority::AtLeast(members) => Some(members),
        });
        EventHandler::for_filters(&on, &run, &Conditions { subject, one_of, majority })
    }
}

/// When a handler runs for an event that passes its filter. By default it always does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    /// `where`: the tags of the member that the event is about. For user events and queries, that is the local node.
    subject: Option<Selector>,
    /// The members of which only one runs the handler.
    one_of: Option<Selector>,
    /// The minimum for [`confirm_majority`], if the handler needs a majority.
    pub(super) majority: Option<usize>,
}

impl Conditions {
    /// Whether the result depends on a complete member list.
    pub(super) fn need_all_members(&self) -> bool {
        self.one_of.is_some() || self.majority.is_some()
    }

    /// Applies `where` and `one_of`. Returns the part of the event that the local node handles, if any.
    pub(super) fn select(&self, event: &Arc<Event>, catalog: &LiveCatalog) -> Option<Arc<Event>> {
        if self.subject.is_none() && self.one_of.is_none() {
            return Some(event.clone());
        }
        let catalog = catalog.listed();
        let candidates = self.one_of.iter().flat_map(|one_of| catalog.available(one_of));
        let candidates: Vec<_> = candidates.map(|entry| &entry.name).collect();
        if self.one_of.is_some() && (catalog.awaits_join || !candidates.contains(&&catalog.local)) {
            return None;
        }
        // Rendezvous hashing (Thaler and Ravishankar, 1996): the candidate with the highest hash of key and name is
        // chosen. Nodes that disagree about other candidates still choose the same one.
        let is_handled = |tags: &Tags, key: &[u8]| {
            let score = |name: &str| stable_hash(&[key, name.as_bytes()]);
            let own = (score(&catalog.local), &catalog.local);
            self.subject.as_ref().is_none_or(|subject| subject.matches(tags))
                && candidates.iter().all(|&name| (score(name), name) <= own)
        };
        if let Event::Member(MemberEvent { kind, members }) = &**event {
            // Each node groups members into events in its own way, so the choice is made for each member.
            let members = members.iter().filter(|member| is_handled(&member.tags(), member.name.as_bytes()));
            let event = MemberEvent { kind: *kind, members: members.cloned().collect() };
            return (!event.members.is_empty()).then(|| Arc::new(Event::Member(event)));
        }
        let HandlerEvent { name, ltime, .. } = HandlerEvent::of(event)?;
        is_handled(&catalog.local_entry()?.tags, &[name, &ltime.to_be_bytes()].concat())
            .then(|| event.clone())
    }
}

/// Confirms that more than half of the alive and failed members answer a ping, and at least `min`.
///
/// The member list alone is not enough. A node that is cut off detects failures one by one, and still lists most
/// members as alive when it reports the first.
pub(super) async fn confirm_majority(serf: Serf, catalog: Arc<Catalog>, min: usize) -> Result<(), String> {
    if catalog.awaits_join {
        return Err(AWAITS_JOIN.into());
    }
    let with_status = |status| catalog.entries.iter().filter(move |entry| entry.status == status);
    let alive: Vec<_> = with_status("alive").map(|entry| &entry.name).collect();
    let needed = min.max((alive.len() + with_status("failed").count()) / 2 + 1);
    if alive.len() < needed {
        return Err(format!("too few members are alive: found {}, need {needed}", alive.len()));
    }
    let mut replies = serf.query(Query::new(PING).with_acks()).await.map_err(|error| error.to_string())?;
    let mut answered = 0;
    while let Some(reply) = replies.next().await {
        let QueryReply::Ack { from } = reply else { continue };
        answered += usize::from(alive.binary_search(&&from.to_string()).is_ok());
        if answered >= needed {
            return Ok(());
        }
    }
    Err(format!("too few members answered a ping: found {answered}, need {needed}"))
}
