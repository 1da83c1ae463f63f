//! The variables and functions that describe the cluster to a template.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use minijinja::ErrorKind::{InvalidOperation, UndefinedError};
use minijinja::value::{Kwargs, Rest, ValueKind, ValueOrKwargs};
use minijinja::{Error, State, Value};
use serde::{Deserialize, Serialize};
use serfdom_discovery::catalog::{RoundTrips, round_trip};
use serfdom_discovery::locality::{Group, Locality, SITE_TAG, ZONE_TAG};
use serfdom_discovery::outages::withdrawn;
use serfdom_discovery::selector::Selector;
use serfdom_support::text::{self, logged_name};

use crate::doubts::{DNS_INFIX, Doubt, Doubts, MEMBER_FIELDS};
use crate::objects::{Instance, Member, is_on_a_member, placement, round_trip_to};
use crate::query::{AskError, MemberRow, Query, Row, Text};

/// Most parts of a name that are tried as the name of a service. Each takes a query.
const NAME_PARTS_MAX: usize = 8;

/// Answers a query, or returns the reason why the template cannot be rendered now.
pub(crate) type Ask = Box<dyn Fn(&Query) -> Result<Vec<Row>, AskError> + Send + Sync>;

/// What each rendering receives without a query.
#[derive(Deserialize, Serialize)]
pub(crate) struct Input {
    pub(crate) local: String,
    pub(crate) node: Option<MemberRow>,
    pub(crate) round_trips: RoundTrips,
    pub(crate) locality: Locality,
    /// Whether the cluster is the made-up one of [`crate::trial`].
    #[serde(default)]
    pub(crate) is_trial: bool,
}

/// Asks for each thing once, so that a template sees one version of it.
struct Functions {
    ask: Ask,
    doubts: Doubts,
    local: String,
    round_trips: RoundTrips,
    is_trial: bool,
    members: OnceLock<Result<Vec<Arc<Member>>, AskError>>,
    /// The results of the other queries. `None` for a missing key.
    results: Mutex<BTreeMap<Query, Option<Value>>>,
}

pub(crate) fn context(
    Input { local, node, round_trips, locality, is_trial }: Input,
    ask: Ask,
    doubts: Doubts,
) -> Value {
    let functions = Arc::new(Functions {
        ask,
        doubts,
        local,
        round_trips,
        is_trial,
        members: OnceLock::new(),
        results: Mutex::default(),
    });
    let node = node.map(|row| Value::from_dyn_object(functions.member(row)));

    let members = |only_available| {
        let functions = functions.clone();
        Value::from_function(move |state: &State<'_, '_>, tags: Kwargs| {
            functions.members(state, &tags, only_available)
        })
    };
    let services = |only_available| {
        let functions = functions.clone();
        Value::from_function(move |state: &State<'_, '_>, arguments: Rest<ValueOrKwargs>| {
            functions.instances(state, &arguments.into_values(), only_available)
        })
    };
    let (for_key, for_prefix) = (functions.clone(), functions.clone());

    Value::from_pairs([
        ("node", node.unwrap_or_default()),
        ("members", members(true)),
        ("all_members", members(false)),
        ("services", services(true)),
        ("all_services", services(false)),
        ("kv", Value::from_function(move |key: Value, options: Kwargs| for_key.value(&key, &options))),
        ("kv_list", Value::from_function(move |prefix: Value| for_prefix.values(&prefix))),
        ("rtt", Value::from_function(rtt)),
        ("nearest", Value::from_function(nearest)),
        ("local", Value::from_function(move |list: Value| only_local(&locality, &list))),
    ])
}

impl Functions {
    fn member(&self, row: MemberRow) -> Arc<Member> {
        let rtt = self.round_trip(&row);
        Member::new(row, rtt, self.doubts.clone())
    }

    fn round_trip(&self, row: &MemberRow) -> Option<Duration> {
        round_trip(&self.local, &row.entry.name, &self.round_trips)
    }

    fn all_members(&self) -> Result<&[Arc<Member>], Error> {
        let all = self.members.get_or_init(|| {
            let member = |row| if let Row::Member(row) = row { Some(self.member(row)) } else { None };
            Ok((self.ask)(&Query::Members)?.into_iter().filter_map(member).collect())
        });
        all.as_deref().map_err(invalid)
    }

    /// The members with the tags in the keyword arguments.
    fn members(&self, state: &State<'_, '_>, tags: &Kwargs, only_available: bool) -> Result<Value, Error> {
        let all = self.all_members()?;
        state.consume_fuel(all.len() as u64 / 4)?;

        let pairs = tags.args().map(|key| Ok((key.to_owned(), self.text(key, &tags.get::<Value>(key)?)?)));
        let selector = Selector(pairs.collect::<Result<_, Error>>()?);

        let mut selected: Vec<_> =
            all.iter().filter(|it| self.is_trial || selector.matches(&it.entry.tags)).cloned().collect();
        if selected.is_empty() {
            tags.args().for_each(|key| self.review_tag(key, all));
        }
        apply_guard(&mut selected);
        selected.retain(|member| member.is_available || !only_available);
        Ok(selected.into_iter().map(Value::from_dyn_object).collect())
    }

    /// A pool may have no members yet, so only a key that looks like a mistake is doubtful.
    fn review_tag(&self, key: &str, members: &[Arc<Member>]) {
        if has_tag(members, key) {
            return;
        }

        let keys = members.iter().flat_map(|member| member.entry.tags.keys());
        // Too many real tags of two letters resemble each other, such as `db` and `dc`.
        let is_telling = |meant: &&str| key.len() > 2 || meant.eq_ignore_ascii_case(key);
        let meant = text::nearest(key, keys.map(String::as_str)).filter(is_telling).map(str::to_owned);
        if meant.is_some() || key == "tag" || MEMBER_FIELDS.split(' ').any(|field| field == key) {
            self.doubts.add(Doubt::MemberTag { key: key.to_owned(), meant });
        }
    }

    /// The arguments are an optional name, the optional keyword `tag`, and the tags of the member as further keywords.
    fn instances(
        &self,
        state: &State<'_, '_>,
        arguments: &[Value],
        only_available: bool,
    ) -> Result<Value, Error> {
        let (names, options): (&[Value], Kwargs) = minijinja::value::from_args(arguments)?;
        // An undefined name must not select all services.
        let name = match names {
            [] => None,
            [name] => Some(self.text("name", name)?),
            _ => return Err(invalid("give one name, as in services(\"web\", tag=\"v2\")")),
        };

        let mut tag = None;
        let mut member_tags = Vec::new();
        for key in options.args() {
            let value = self.text(key, &options.get(key)?)?;
            match key {
                "tag" => tag = Some(value),
                _ => member_tags.push((key.to_owned(), value)),
            }
        }

        let query = Query::Instances { name: name.clone(), tag, member_tags, only_available };
        let instances = self.result(query, |rows| {
            if let Some(name) = name.filter(|_| rows.is_empty()) {
                self.review_name(name);
            }
            state.consume_fuel(rows.len() as u64 / 4)?;
            let instance = |row| {
                let Row::Instance(row) = row else { return None };
                let rtt = self.round_trip(&row.member);
                Some(Value::from_object(Instance::new(*row, rtt, self.doubts.clone())))
            };
            Ok(Some(rows.into_iter().filter_map(instance).collect()))
        });

        // The agent refuses a tag that no member has, but the last member with it may just have gone.
        if instances.is_err()
            && let Some(key) = self.unknown_keyword(&options)
        {
            self.doubts.add(Doubt::Keyword(key));
            return Ok(Value::from(Vec::<Value>::new()));
        }
        Ok(instances?.unwrap_or_default())
    }

    /// A keyword argument of `services` that is no tag of any member.
    fn unknown_keyword(&self, options: &Kwargs) -> Option<String> {
        for key in options.args() {
            if !["tag", SITE_TAG, ZONE_TAG].contains(&key) && !has_tag(self.all_members().ok()?, key) {
                return Some(key.to_owned());
            }
        }
        None
    }

    /// Other tools put a tag, a domain or options into the name, as in `v2.web`, `web.service.consul` and `web@dc1`. A
    /// service may have no instances yet, so a name is only doubtful if a part of it exists.
    fn review_name(&self, name: String) {
        let exists = |name: &str| {
            let query = Query::Instances {
                name: Some(name.into()),
                tag: None,
                member_tags: Vec::new(),
                only_available: false,
            };
            (self.ask)(&query).is_ok_and(|rows| !rows.is_empty())
        };
        let is_separator = |character: char| !character.is_ascii_alphanumeric() && !"-_".contains(character);
        if !name.contains(is_separator) || exists(&name) {
            return;
        }

        if name.contains(DNS_INFIX) {
            self.doubts.add(Doubt::DnsName(name));
            return;
        }

        // A tag stands before the name.
        let parts = name.rsplit(is_separator).map(|part| part.trim_start_matches('_'));
        if let Some(meant) =
            parts.filter(|part| !part.is_empty()).take(NAME_PARTS_MAX).find(|part| exists(part))
        {
            self.doubts.add(Doubt::ServiceName { meant: meant.to_owned(), name: name.clone() });
        }
    }

    /// A missing key is an error, because filters would turn an undefined value into an empty text.
    fn value(&self, key: &Value, options: &Kwargs) -> Result<Value, Error> {
        let key = self.text("key", key)?;
        let default: Option<Value> =
            if options.has("default") { Some(options.get("default")?) } else { None };
        options.assert_all_used()?;

        let found = self.result(Query::Value { key: key.clone() }, |rows| match rows.into_iter().next() {
            Some(Row::Value(key, value)) => utf8(&key, value).map(Some),
            _ => Ok(None),
        })?;
        let default = default.filter(|default| !default.is_undefined());
        found.or(default).ok_or_else(|| {
            let key = logged_name(key.as_bytes());
            invalid(format!(
                "the key '{key}' does not exist; set it with `serf kv put`, or add default=VALUE"
            ))
        })
    }

    /// The values below a prefix, by the rest of their keys.
    fn values(&self, prefix: &Value) -> Result<Value, Error> {
        let prefix = self.text("prefix", prefix)?;

        let values = self.result(Query::Values { prefix: prefix.clone() }, |rows| {
            let mut pairs = Vec::new();
            for row in rows {
                let Row::Value(key, value) = row else { continue };
                // Consul keeps an empty key for each folder.
                if key.ends_with('/') && value.as_deref() == Some("") {
                    continue;
                }
                pairs.push((key.strip_prefix(&prefix).unwrap_or(&key).to_owned(), utf8(&key, value)?));
            }
            Ok(Some(Value::from_pairs(pairs)))
        })?;
        Ok(values.unwrap_or_default())
    }

    /// An argument as text.
    fn text(&self, name: &str, value: &Value) -> Result<String, Error> {
        let wrong_kind = |kind: &'static str| Doubt::Argument { name: name.to_owned(), kind };
        let doubt = match value.kind() {
            ValueKind::Undefined => return Err(UndefinedError.into()),
            // Jinja would print `True`.
            ValueKind::Bool => return Ok(value.is_true().to_string()),
            ValueKind::Seq | ValueKind::Iterable => wrong_kind("a list"),
            ValueKind::Map | ValueKind::Plain => wrong_kind("an object"),
            ValueKind::None => Doubt::NoneAsArgument(name.to_owned()),
            _ => return Ok(value.to_string()),
        };

        self.doubts.add(doubt);
        Ok(value.to_string())
    }

    fn result(
        &self,
        query: Query,
        convert: impl FnOnce(Vec<Row>) -> Result<Option<Value>, Error>,
    ) -> Result<Option<Value>, Error> {
        let mut results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = results.get(&query) {
            return Ok(known.clone());
        }

        let result = convert((self.ask)(&query).map_err(invalid)?)?;
        results.insert(query, result.clone());
        Ok(result)
    }
}

fn has_tag(members: &[Arc<Member>], key: &str) -> bool {
    members.iter().any(|member| member.entry.tags.contains_key(key))
}

/// Replaces the members that leave this selection by copies that are not available. Other selections may keep them.
fn apply_guard(selected: &mut [Arc<Member>]) {
    let available = selected.iter().enumerate().filter(|(_, member)| member.is_available);
    let ranks = available.map(|(at, member)| (at, member.rank));

    for at in withdrawn(ranks) {
        Arc::make_mut(&mut selected[at]).is_available = false;
    }
}

fn rtt(value: &Value) -> Result<Value, Error> {
    if !is_on_a_member(value) {
        return Err(invalid("rtt needs a member or an instance"));
    }
    Ok(round_trip_to(value).map_or(Value::UNDEFINED, |time| (time.as_secs_f64() * 1e3).into()))
}

fn nearest(mut list: Vec<Value>) -> Vec<Value> {
    list.sort_by_cached_key(|item| round_trip_to(item).unwrap_or(Duration::MAX));
    list
}

/// The items that are in the group in use of their service. Members count as one service.
fn only_local(locality: &Locality, list: &Value) -> Result<Vec<Value>, Error> {
    let wrong_argument =
        || invalid("local needs a list of instances or members, as in local(services(\"web\"))");
    if !matches!(list.kind(), ValueKind::Seq | ValueKind::Iterable) {
        return Err(wrong_argument());
    }

    let mut items = Vec::new();
    let mut passing = BTreeMap::<String, Vec<Group>>::new();
    for item in list.try_iter()? {
        let place = placement(&item, locality).ok_or_else(wrong_argument)?;
        if place.is_passing {
            passing.entry(place.service.clone()).or_default().push(place.group);
        }
        items.push((item, place));
    }

    let in_use: BTreeMap<String, Group> =
        passing.into_iter().map(|(service, groups)| (service, locality.first_sufficient(groups))).collect();
    items.retain(|(_, place)| in_use.get(&place.service).is_none_or(|group| place.group <= *group));
    Ok(items.into_iter().map(|(item, _)| item).collect())
}

fn utf8(key: &str, value: Text) -> Result<Value, Error> {
    let error = || invalid(format!("the value of '{}' is not UTF-8", logged_name(key.as_bytes())));
    value.map(Value::from).ok_or_else(error)
}

fn invalid(text: impl ToString) -> Error {
    Error::new(InvalidOperation, text.to_string())
}
