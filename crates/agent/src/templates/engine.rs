//! Renders templates with `minijinja`: the functions and filters that they can use, and their limits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Enumerator, Kwargs, Object, ValueKind};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, Output, State, UndefinedBehavior, Value};
use serde::{Deserialize, Serialize};

use super::worker;
use crate::catalog::{Catalog, Entry, RoundTrips, Selector, has_control_character, parse_port};
use crate::files;
use crate::text::{logged_name, printable};

/// The work that one rendering may do. An instruction costs 1, and so do 64 bytes of data. This allows for several
/// lines about each of 10,000 members.
const FUEL: u64 = 2_000_000;
/// Maximum size of the result in bytes.
const OUTPUT_MAX: usize = 16 << 20;
/// Maximum depth of macros and recursive loops, in the units of `minijinja`. It fits the stack of a thread.
const RECURSION_MAX: usize = 100;

/// The text of a template with valid syntax.
#[derive(Clone, Debug)]
pub(super) struct Source {
    job: Job,
    /// Whether the result depends on round-trip times.
    pub(super) uses_round_trips: bool,
}

impl Source {
    pub(super) fn read(path: &str) -> Result<Self, String> {
        let bytes = files::read(path.as_ref()).map_err(|error| error.to_string())?;
        let text = String::from_utf8(bytes).map_err(|_| format!("{path} is not UTF-8; save it as UTF-8"))?;
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            return Err(format!("{path} is empty"));
        }
        let job = Job { path: path.to_owned(), text: text.to_owned(), cluster: None };
        Ok(Self { uses_round_trips: worker::run(job.clone())?.uses_round_trips, job })
    }

    /// Renders the template. The error has the file and the line.
    pub(super) fn render(self, catalog: Arc<Catalog>, round_trips: RoundTrips) -> Result<String, String> {
        Ok(worker::run(Job { cluster: Some((catalog, round_trips)), ..self.job })?.text)
    }
}

/// The input of the engine.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Job {
    pub(super) path: String,
    text: String,
    /// `None`: only the syntax is checked.
    cluster: Option<(Arc<Catalog>, RoundTrips)>,
}

/// The output of the engine.
#[derive(Deserialize, Serialize)]
pub(super) struct Rendered {
    text: String,
    uses_round_trips: bool,
}

impl Job {
    pub(super) fn run(self) -> Result<Rendered, String> {
        let describe = |error| describe(&self.path, &error);
        let engine = environment().map_err(describe)?;
        let template = engine.template_from_named_str(&self.path, &self.text).map_err(describe)?;
        let text = self.cluster.map(|(catalog, round_trips)| template.render(context(&catalog, round_trips)));
        let text = text.transpose().map_err(describe)?.unwrap_or_default();
        if text.len() > OUTPUT_MAX {
            return Err(format!("{}: the result is larger than {} MiB", self.path, OUTPUT_MAX >> 20));
        }
        let names = template.undeclared_variables(false);
        Ok(Rendered { text, uses_round_trips: names.contains("rtt") || names.contains("nearest") })
    }
}

fn describe(path: &str, error: &Error) -> String {
    let problem = match (error.kind(), error.detail()) {
        (ErrorKind::OutOfFuel, _) => {
            "the template takes too many steps or too much memory; shorten its loops".into()
        }
        (ErrorKind::InvalidOperation, Some(detail)) => detail.to_owned(),
        (kind, Some(detail)) => format!("{kind}: {detail}"),
        (kind, None) => kind.to_string(),
    };
    let remedy = match error.kind() {
        ErrorKind::UndefinedError => "; if a member may lack a tag, select with KEY=\"*\" or add a default",
        _ => "",
    };
    format!("{path}:{}: {}{remedy}", error.line().unwrap_or(1), printable(&problem))
}

fn environment<'a>() -> Result<Environment<'a>, Error> {
    let mut engine = Environment::new();
    engine.set_syntax(
        SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build()?,
    );
    engine.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    // Errors then name the undefined expression.
    engine.set_debug(true);
    engine.set_fuel(Some(FUEL));
    engine.set_recursion_limit(RECURSION_MAX);
    // With escaping, the results of macros count as checked, so they may have several lines.
    engine.set_auto_escape_callback(|_| AutoEscape::Custom("line".into()));
    engine.set_formatter(print_on_one_line);
    engine.add_filter("multiline", Value::from_safe_string);
    engine.add_filter("quote", |text: String| {
        format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
    });
    engine.add_filter("shell_quote", |text: String| format!("'{}'", text.replace('\'', r"'\''")));
    Ok(engine)
}

/// Prints a value. Other members choose names and tags, and a line break would let them add lines to the file.
fn print_on_one_line(out: &mut Output<'_>, _: &mut State<'_, '_>, value: &Value) -> Result<(), Error> {
    if let Some(text) = value.as_str().filter(|text| !value.is_safe() && has_control_character(text)) {
        let message = format!(
            "the value '{}' has a line break or control character; correct it, or allow it with the filter \
             'multiline'",
            logged_name(text.as_bytes())
        );
        return Err(Error::new(ErrorKind::InvalidOperation, message));
    }
    Ok(write!(out, "{value}")?)
}

/// The variables and functions that describe the cluster.
fn context(catalog: &Arc<Catalog>, round_trips: RoundTrips) -> Value {
    let members = |include: fn(&Entry) -> bool| {
        let catalog = catalog.clone();
        Value::from_function(move |state: &State<'_, '_>, tags: Kwargs| -> Result<Value, Error> {
            state.consume_fuel(catalog.entries.len() as u64 / 4)?;
            let pairs = tags.args().map(|key| match tags.get::<Value>(key)? {
                value if value.is_undefined() => Err(ErrorKind::UndefinedError.into()),
                // Jinja would print `True`.
                value if value.kind() == ValueKind::Bool => Ok((key.to_owned(), value.is_true().to_string())),
                value => Ok((key.to_owned(), value.to_string())),
            });
            let selector = Selector(pairs.collect::<Result<_, Error>>()?);
            Ok(select(&catalog, |entry| selector.matches(&entry.tags) && include(entry)).collect())
        })
    };
    let round_trips = Arc::new(round_trips);
    let round_trip = move |member: &Member| member.catalog.round_trip(&member.entry().name, &round_trips);
    let rtt = {
        let round_trip = round_trip.clone();
        move |member: &Member| {
            round_trip(member).map_or(Value::UNDEFINED, |it| (it.as_secs_f64() * 1e3).into())
        }
    };
    let nearest = move |mut members: Vec<Value>| {
        members
            .sort_by_cached_key(|it| it.downcast_object_ref().and_then(&round_trip).unwrap_or(Duration::MAX));
        members
    };
    Value::from_pairs([
        ("node", select(catalog, |entry| entry.name == catalog.local).next().unwrap_or_default()),
        ("members", members(Entry::is_available)),
        ("all_members", members(|_| true)),
        ("rtt", Value::from_function(rtt)),
        ("nearest", Value::from_function(nearest)),
    ])
}

fn select(catalog: &Arc<Catalog>, include: impl Fn(&Entry) -> bool) -> impl Iterator<Item = Value> {
    let positions = (0..catalog.entries.len()).filter(move |&position| include(&catalog.entries[position]));
    positions.map(|position| Value::from_object(Member { catalog: catalog.clone(), position }))
}

/// A member as a template sees it.
#[derive(Debug)]
struct Member {
    catalog: Arc<Catalog>,
    position: usize,
}

impl Member {
    fn entry(&self) -> &Entry {
        &self.catalog.entries[self.position]
    }
}

impl Object for Member {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let entry = self.entry();
        let endpoint = |port| SocketAddr::new(entry.ip, port).to_string();
        Some(match key.as_str()? {
            "name" => entry.name.as_str().into(),
            "hostname" => entry.hostname.as_str().into(),
            "addr" => entry.ip.to_string().into(),
            "status" => entry.status.as_str().into(),
            "available" => entry.is_available().into(),
            "tags" => Value::from_pairs(&entry.tags),
            "endpoint" => endpoint(parse_port(entry.tags.get("port")?)?).into(),
            key => endpoint(entry.port(key.strip_prefix("endpoint_")?)?).into(),
        })
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&["name", "hostname", "addr", "status", "available", "tags"])
    }
}
