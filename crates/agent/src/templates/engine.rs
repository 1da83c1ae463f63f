//! Renders templates with `minijinja`: their syntax, and the variables and functions that describe the cluster.

use std::iter::zip;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use minijinja::ErrorKind::{InvalidOperation, UndefinedError};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Enumerator, Kwargs, Object, ValueKind};
use minijinja::{AutoEscape, Environment, Error, Output, State, UndefinedBehavior, Value};
use serde::{Deserialize, Serialize};

use super::errors::describe;
use super::limits::{LimitedOutput, OUTPUT_MAX, RECURSION_MAX};
use super::{filters, worker};
use crate::model::catalog::{RoundTrips, round_trip};
use crate::model::outages::{Outage, Outages, withdrawn};
use crate::model::selector::Selector;
use crate::model::tags::{has_control_character, parse_port};
use crate::model::view::{Catalog, Entry};
use crate::support::files;
use crate::support::text::{logged_name, printable};
use crate::support::time_text::rfc3339;

/// The input of the engine. Without a cluster, only the syntax is checked.
pub(super) type Job = (Source, Option<Input>);
/// The output of the engine: the text, and whether it depends on round-trip times.
pub(super) type Rendered = (String, bool);

/// The cluster that a template describes.
#[derive(Deserialize, Serialize)]
pub(super) struct Input {
    pub(super) catalog: Arc<Catalog>,
    pub(super) outages: Outages,
    pub(super) round_trips: RoundTrips,
}

/// The text of a template with valid syntax.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Source {
    pub(super) path: String,
    text: String,
    pub(super) uses_round_trips: bool,
}

impl Source {
    pub(super) fn read(path: &str) -> Result<Self, String> {
        let file = files::read_text(path.as_ref()).map_err(|error| error.to_string())?;
        // A guessed encoding would change the characters in the result.
        if file.encoding == serfdom::text::Encoding::Windows1252 {
            return Err(format!("{path} is not UTF-8; save it as UTF-8"));
        }
        let text = file.text;
        if text.trim().is_empty() {
            return Err(format!("{path} is empty"));
        }
        let source = Self { path: path.to_owned(), text, uses_round_trips: false };
        Ok(Self { uses_round_trips: worker::run((source.clone(), None))?.1, ..source })
    }
}

/// Runs a job in this process, in at most this number of steps. The error has the file and the line.
pub(super) fn render(
    (Source { path, text, .. }, cluster): Job,
    steps: Option<u64>,
) -> Result<Rendered, String> {
    let describe = |error| describe(&path, &error);
    let engine = environment(steps).map_err(describe)?;
    let template = engine.template_from_named_str(&path, &text).map_err(describe)?;

    let mut output = LimitedOutput::default();
    if let Some(input) = cluster {
        let rendered = template.render_captured_to(context(input), &mut output);
        if output.is_exceeded {
            return Err(format!("{path}: the result is larger than {} MiB", OUTPUT_MAX >> 20));
        }
        rendered.map_err(describe)?;
    }

    let result = String::from_utf8(output.bytes).map_err(|error| format!("{path}: {error}"))?;
    let names = template.undeclared_variables(false);
    Ok((result, names.contains("rtt") || names.contains("nearest")))
}

fn environment<'a>(steps: Option<u64>) -> Result<Environment<'a>, Error> {
    let (mut engine, mut syntax) = (Environment::new(), SyntaxConfig::builder());
    engine.set_syntax(syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build()?);
    engine.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    // Errors then name the undefined expression.
    engine.set_debug(true);
    engine.set_fuel(steps);
    engine.set_recursion_limit(RECURSION_MAX);
    // With escaping, the results of macros count as checked, so they may have several lines.
    engine.set_auto_escape_callback(|_| AutoEscape::Custom("line".into()));
    engine.set_formatter(print_on_one_line);
    engine.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);
    filters::register(&mut engine);
    Ok(engine)
}

/// Prints a value. Other members choose names and tags, and a line break would let them add lines to the file.
fn print_on_one_line(out: &mut Output<'_>, _: &mut State<'_, '_>, value: &Value) -> Result<(), Error> {
    if let Some(text) = value.as_str().filter(|text| !value.is_safe() && has_control_character(text)) {
        let remedy = "correct it, or allow it with the filter 'multiline'";
        let text = logged_name(text.as_bytes());
        let message = format!("the value '{text}' has a line break or control character; {remedy}");
        return Err(Error::new(InvalidOperation, message));
    }
    Ok(write!(out, "{value}")?)
}

/// The variables and functions that describe the cluster.
fn context(Input { catalog, outages, round_trips }: Input) -> Value {
    let times: Vec<_> =
        catalog.entries.iter().map(|it| round_trip(&catalog.local, &it.name, &round_trips)).collect();
    let Catalog { local, entries, .. } = Arc::unwrap_or_clone(catalog);
    let member = |(entry, rtt): (Entry, _)| {
        let outage = outages.get(&entry.name).cloned();
        Arc::new(Member { is_available: entry.is_available(), entry, outage, rtt, tags: OnceLock::new() })
    };
    let all: Arc<[_]> = zip(entries, times).map(member).collect();
    let node = all.iter().find(|member| member.entry.name == local).cloned();
    let rtt = |member: &Member| member.rtt.map_or(Value::UNDEFINED, |it| (it.as_secs_f64() * 1e3).into());
    let nearest = |mut members: Vec<Value>| {
        let rtt = |member: &Value| member.downcast_object_ref::<Member>()?.rtt;
        members.sort_by_cached_key(|member| rtt(member).unwrap_or(Duration::MAX));
        members
    };
    Value::from_pairs([
        ("node", node.map(Value::from_dyn_object).unwrap_or_default()),
        ("members", select(all.clone(), |member| member.is_available)),
        ("all_members", select(all, |_| true)),
        ("rtt", Value::from_function(rtt)),
        ("nearest", Value::from_function(nearest)),
    ])
}

/// A function that returns the included members with the tags in its keyword arguments.
fn select(all: Arc<[Arc<Member>]>, include: fn(&Member) -> bool) -> Value {
    Value::from_function(move |state: &State<'_, '_>, tags: Kwargs| -> Result<Value, Error> {
        state.consume_fuel(all.len() as u64 / 4)?;
        let pairs = tags.args().map(|key| match tags.get::<Value>(key)? {
            value if value.is_undefined() => Err(UndefinedError.into()),
            // Jinja would print `True`.
            value if value.kind() == ValueKind::Bool => Ok((key.to_owned(), value.is_true().to_string())),
            value => Ok((key.to_owned(), value.to_string())),
        });
        let selector = Selector(pairs.collect::<Result<_, Error>>()?);

        let matches = |it: &&Arc<Member>| selector.matches(&it.entry.tags);
        let mut selected: Vec<_> = all.iter().filter(matches).cloned().collect();
        withdraw_unreachable(&mut selected);
        selected.retain(|member| include(member));
        Ok(selected.into_iter().map(Value::from_dyn_object).collect())
    })
}

/// Replaces the members that leave this selection by copies that are not available. Other selections may keep them.
fn withdraw_unreachable(selected: &mut [Arc<Member>]) {
    let available = selected.iter().enumerate().filter(|(_, member)| member.is_available);
    let ranks = available.map(|(at, member)| (at, member.outage.as_ref().map(|outage| outage.rank)));

    for at in withdrawn(ranks) {
        Arc::make_mut(&mut selected[at]).is_available = false;
    }
}

/// A member as a template sees it.
#[derive(Clone, Debug)]
struct Member {
    entry: Entry,
    is_available: bool,
    outage: Option<Outage>,
    rtt: Option<Duration>,
    /// The tags are converted once, because nested loops read them very often.
    tags: OnceLock<Value>,
}

impl Object for Member {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let entry = &self.entry;
        let endpoint = |port| SocketAddr::new(entry.ip, port).to_string();
        Some(match key.as_str()? {
            "name" => entry.name.as_str().into(),
            "hostname" => entry.hostname.as_str().into(),
            "addr" => entry.ip.to_string().into(),
            "status" => entry.status.as_str().into(),
            "available" => self.is_available.into(),
            "unreachable" => self.outage.is_some().into(),
            "unreachable_since" => rfc3339(self.outage.as_ref()?.rank.since).into(),
            "unreachable_reason" => printable(&self.outage.as_ref()?.reason).into(),
            "tags" => self.tags.get_or_init(|| Value::from_pairs(&entry.tags)).clone(),
            "endpoint" => endpoint(parse_port(entry.tags.get("port")?)?).into(),
            key => endpoint(entry.port(key.strip_prefix("endpoint_")?)?).into(),
        })
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&["name", "hostname", "addr", "status", "available", "tags"])
    }
}
