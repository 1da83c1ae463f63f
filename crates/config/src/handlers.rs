//! Event handlers as configured: their filters, their commands, and the conditions `where`, `one_of` and `majority`.

use std::sync::Arc;
use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serfdom::{Event, MemberEvent, Name, Tags};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::names::stable_hash;
use serfdom_discovery::selector::Selector;
use serfdom_support::text::nearest;

use crate::events::{EventFilter, KINDS, VALUES_KIND};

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
        let object = match self {
            Self::Text(text) => return EventHandler::parse_list(text),
            Self::Object(object) => object,
        };

        let majority = match object.majority {
            None | Some(Majority::Required(false)) => None,
            Some(Majority::Required(true)) => Some(1),
            Some(Majority::AtLeast(members)) => Some(members),
        };
        let conditions =
            Conditions { subject: object.subject.clone(), one_of: object.one_of.clone(), majority };
        EventHandler::for_filters(&object.on, &object.run, &conditions)
    }
}

/// The event handlers of an agent, and how they run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventHandlers {
    /// The handlers, in the order in which they run for an event.
    pub list: Vec<EventHandler>,
    /// How long other handlers wait for a running one before they run in parallel with it. Zero: they do not wait.
    pub patience: Duration,
    /// How long a handler may run before it is killed, with all processes that it started. `None`: no limit.
    pub timeout: Option<Duration>,
    /// Whether handlers receive events on standard input as JSON instead of text.
    pub json: bool,
}

/// A command to run for events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventHandler {
    /// The events that run the command.
    pub filter: EventFilter,
    /// The command, for the shell. Handlers with the same command run one after another, even with different filters.
    pub script: Arc<str>,
    #[doc(hidden)]
    pub conditions: Conditions,
}

impl EventHandler {
    /// Parses `[FILTER[,FILTER...]=]SCRIPT` into one handler per filter.
    ///
    /// ```
    /// # use serfdom_config::handlers::EventHandler;
    /// let handlers = EventHandler::parse_list("member-join,user:deploy=./update.sh")?;
    /// assert_eq!(handlers[1].filter.name, "deploy");
    /// assert_eq!(&*handlers[1].script, "./update.sh");
    /// # Ok::<(), serfdom_config::handlers::InvalidHandler>(())
    /// ```
    ///
    /// # Errors
    ///
    /// A filter has an unknown event type.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, InvalidHandler> {
        // Text before the first equals sign is always a filter, even if it was meant as part of the script.
        let (filters, script) = text.split_once('=').unwrap_or(("", text));
        Self::for_filters(filters, script, &Conditions::default())
    }

    fn for_filters(
        filters: &str,
        script: &str,
        conditions: &Conditions,
    ) -> Result<Vec<Self>, InvalidHandler> {
        let invalid =
            |filter: &str, fault| InvalidHandler { filter: filter.into(), script: script.into(), fault };
        let parsed = EventFilter::parse_for_handler(filters);
        let parsed = parsed.map_err(|filter| invalid(filter, Fault::UnknownEvent))?;
        if conditions.need_all_members() && parsed.iter().any(EventFilter::is_for_values) {
            return Err(invalid(filters, Fault::ConditionForValues));
        }

        let handler = |filter| Self { filter, script: script.into(), conditions: conditions.clone() };
        Ok(parsed.into_iter().map(handler).collect())
    }
}

/// The error for a handler whose filter has an unknown event type, or does not fit its conditions.
#[derive(Debug, thiserror::Error)]
#[error("Event '{filter}' invoking '{script}'")]
pub struct InvalidHandler {
    filter: String,
    script: String,
    fault: Fault,
}

#[derive(Debug, PartialEq, Eq)]
enum Fault {
    UnknownEvent,
    /// Nodes merge changes differently, so they cannot agree on one that runs. A skipped run would lose its changes.
    ConditionForValues,
}

impl InvalidHandler {
    /// Returns a hint for correcting the handler.
    pub(crate) fn hint(&self) -> String {
        if self.fault == Fault::ConditionForValues {
            return "'one_of' and 'majority' do not apply to 'kv'; select the nodes with 'where'".into();
        }

        let kinds = &KINDS[1..];
        let written = self.filter.split(':').next().unwrap_or_default().trim();
        // Without a colon, such a short word is rather a variable, as in `V=1 make`.
        if self.filter.contains(':') && nearest(written, [VALUES_KIND]).is_some() {
            return format!("did you mean '{VALUES_KIND}:PREFIX', without spaces?");
        }

        match nearest(written, kinds.iter().copied()) {
            None => {
                let note = "a command that contains '=' needs a filter first, as in '*=COMMAND'";
                format!("events are '*' and {}, {VALUES_KIND}:PREFIX; {note}", kinds.join(", "))
            }
            Some(kind) if kind == written => {
                format!(
                    "an event filter has no spaces, and only 'user' and 'query' take ':NAME'; write '{kind}'"
                )
            }
            Some(kind) => format!("did you mean '{kind}'?"),
        }
    }
}

/// When a handler runs for an event that passes its filter. By default it always does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// `where`: the tags of the member that the event is about. For other events, that is the local node.
    subject: Option<Selector>,
    /// The members of which only one runs the handler.
    one_of: Option<Selector>,
    majority: Option<usize>,
}

impl Conditions {
    /// The minimum size of the majority, if the handler needs one.
    pub fn majority(&self) -> Option<usize> {
        self.majority
    }

    /// Whether the result depends on a complete member list.
    pub fn need_all_members(&self) -> bool {
        self.one_of.is_some() || self.majority.is_some()
    }

    /// Whether [`Self::select`] can exclude anything.
    pub fn are_selective(&self) -> bool {
        self.subject.is_some() || self.one_of.is_some()
    }

    /// Whether a member with these tags passes `where`.
    pub fn is_subject(&self, tags: &Tags) -> bool {
        self.subject.as_ref().is_none_or(|subject| subject.matches(tags))
    }

    /// Applies `where` and `one_of`. Returns the part of the event that the local node handles, if any.
    pub fn select(&self, event: &Arc<Event>, catalog: &Catalog) -> Option<Arc<Event>> {
        let local = catalog.local_name();
        let mut candidates = Vec::new();
        if let Some(one_of) = &self.one_of {
            candidates = catalog.job_candidates(one_of);
            if !catalog.knowledge().members.is_whole() || !candidates.contains(&local) {
                return None;
            }
        }
        let is_handled =
            |tags: &Tags, key: &[u8]| self.is_subject(tags) && is_chosen(local, &candidates, key);

        let key = match &**event {
            Event::Member(MemberEvent { kind, members }) => {
                // Each node groups members into events in its own way, so the choice is made for each member.
                let mut members = members.clone();
                members.retain(|member| is_handled(&member.tags(), member.name.as_bytes()));
                if members.is_empty() {
                    return None;
                }
                return Some(Arc::new(Event::Member(MemberEvent { kind: *kind, members })));
            }
            Event::User(event) => event_key(&event.name, event.ltime),
            Event::Query(query) => event_key(&query.name, query.ltime),
            _ => return None,
        };
        if is_handled(&catalog.local_node()?.tags.to_map(), &key) { Some(event.clone()) } else { None }
    }
}

/// Identifies a user event or a query on all nodes.
fn event_key(name: &Name, ltime: u64) -> Vec<u8> {
    [name.as_bytes(), &ltime.to_be_bytes()].concat()
}

/// Rendezvous hashing (Thaler and Ravishankar, 1996): the candidate with the highest hash of key and name is chosen.
/// Nodes that disagree about other candidates still choose the same one.
pub fn choose<'a>(candidates: &[&'a str], key: &[u8]) -> Option<&'a str> {
    candidates.iter().copied().max_by_key(|name| rank(name, key))
}

/// Unlike [`choose`], it stops at the first higher rank. An event can need a choice for each of thousands of members.
fn is_chosen(local: &str, candidates: &[&str], key: &[u8]) -> bool {
    let own_rank = rank(local, key);
    candidates.iter().all(|name| rank(name, key) <= own_rank)
}

/// The name decides between equal hashes.
fn rank<'a>(name: &'a str, key: &[u8]) -> (u64, &'a str) {
    (stable_hash(&[key, name.as_bytes()]), name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serfdom::MemberEventKind;
    use serfdom_discovery::testing::{agent, member};

    use super::*;

    #[test]
    fn invalid_handler_error_has_a_hint() {
        for (text, message, hint) in [
            ("FOO=bar ./x", "Event 'FOO' invoking 'bar ./x'", "as in '*=COMMAND'"),
            ("member-join,=x", "Event '' invoking 'x'", "events are '*' and member-join, "),
            ("member-joined=x", "Event 'member-joined' invoking 'x'", "did you mean 'member-join'?"),
            ("user, query=x", "Event ' query' invoking 'x'", "write 'query'"),
            ("member-join:x=y=z", "Event 'member-join:x' invoking 'y=z'", "only 'user' and 'query' take"),
            ("member-jion=x", "Event 'member-jion' invoking 'x'", "did you mean 'member-join'?"),
            ("Query:load=x", "Event 'Query:load' invoking 'x'", "did you mean 'query'?"),
            ("KV:app/=x", "Event 'KV:app/' invoking 'x'", "did you mean 'kv:PREFIX'"),
            ("V=1 make", "Event 'V' invoking '1 make'", "as in '*=COMMAND'"),
        ] {
            let error = EventHandler::parse_list(text).expect_err(text);
            assert_eq!(error.to_string(), message);
            assert!(error.hint().contains(hint), "{text}: {}", error.hint());
        }
    }

    #[test]
    fn handler_for_values_takes_a_prefix_and_only_the_condition_where() {
        let parse = |settings| HandlerSettings::deserialize(settings).expect("known keys").parse();

        let handlers =
            parse(json!({"on": "kv,kv:a:b=c/", "run": "x", "where": {"role": "db"}})).expect("valid");
        let filters: Vec<_> = handlers.iter().map(|it| (it.filter.kind, it.filter.name.as_str())).collect();
        assert_eq!(filters, [("kv", ""), ("kv", "a:b=c/")]);
        assert_eq!(EventFilter::parse_list("kv:a"), Err("kv:a"), "event streams have no such filter");

        for (condition, value) in [("one_of", json!({})), ("majority", json!(true))] {
            let error = parse(json!({"on": "user,kv:a", "run": "x", condition: value})).expect_err(condition);
            assert!(error.hint().starts_with("'one_of' and 'majority' do not apply to 'kv'"));
        }
    }

    #[test]
    fn one_available_candidate_handles_each_selected_member() {
        let settings = json!({"on": "*", "run": "x", "where": {"role": "db"}, "one_of": {"role": "web"}});
        let settings: HandlerSettings = serde_json::from_value(settings).expect("known keys");
        let conditions = settings.parse().expect("a known event").remove(0).conditions;
        let members = [
            agent("a 10.0.0.1 alive role=web"),
            agent("b 10.0.0.2 alive role=web"),
            agent("c 10.0.0.3 alive role=web drained=true"),
            member("d 10.0.0.4 failed role=db"),
            member("e 10.0.0.5 failed role=cache"),
        ];
        let event = MemberEvent { kind: MemberEventKind::Failed, members: members[3..].to_vec() };
        let event = Arc::new(Event::Member(event));

        let mut handled = Vec::new();
        for local in ["a", "b", "c"] {
            let catalog = Catalog::new(local.into(), &members, false);
            if let Some(Event::Member(part)) = conditions.select(&event, &catalog).as_deref() {
                assert_ne!(local, "c", "a drained member is no candidate");
                handled.extend(part.members.iter().map(|member| member.name.to_string()));
            }

            let incomplete = Catalog::new(local.into(), &members, true);
            assert!(conditions.select(&event, &incomplete).is_none());
        }
        assert_eq!(handled, ["d"]);
    }
}
