//! Renders templates with `minijinja`: their source, their syntax, and how they print values.

use minijinja::ErrorKind::InvalidOperation;
use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, Output, State, UndefinedBehavior, Value};
use serde::{Deserialize, Serialize};
use serfdom_discovery::tags::has_control_character;
use serfdom_support::text::logged_name;

use crate::TemplateError::Render;
use crate::analysis::{Analysis, analyse};
use crate::doubts::{Doubts, Finding, Severity, summarize};
use crate::errors::describe;
use crate::functions::{Ask, Input, context};
use crate::limits::{LimitedOutput, OUTPUT_MAX, RECURSION_MAX};
use crate::source::{Source, syntax};
use crate::{TemplateError, filters, probes, trial};

/// The input of the engine. Without a cluster, only the text of the template is checked.
pub(crate) type Job = (Source, Option<Input>);

/// The output of the engine.
#[derive(Deserialize, Serialize)]
pub(crate) struct Rendered {
    pub(crate) text: String,
    pub(crate) uses_round_trips: bool,
    /// The findings of [`Severity::Mistake`]. Without a cluster, they are those that are wrong for any data.
    pub(crate) mistakes: Option<String>,
    /// The findings of [`Severity::NearMiss`].
    pub(crate) near_misses: Option<String>,
    /// All findings.
    pub(crate) warning: Option<String>,
}

/// Runs a job in this process, in at most this number of steps. The error has the file and the line.
pub(crate) fn render(
    (source, cluster): Job,
    ask: Ask,
    steps: Option<u64>,
) -> Result<Rendered, TemplateError> {
    let path = &source.path;
    let invalid = |error: Error| Render(describe(&source, &error, &[]));
    let Analysis { text, mistakes, guards } = analyse(path, &source.text, syntax()).map_err(invalid)?;

    let mut engine = environment(syntax(), steps);
    if cluster.as_ref().is_some_and(|input| input.is_trial) {
        engine.set_fuel(Some(trial::STEPS));
        // The made-up members have no tags.
        engine.set_undefined_behavior(UndefinedBehavior::Chainable);
    }
    let template = engine.template_from_named_str(path, &text).map_err(invalid)?;

    let mut output = LimitedOutput::default();
    let mut findings = mistakes;
    if let Some(input) = cluster {
        let is_trial = input.is_trial;
        let ask: Ask = if is_trial { Box::new(|query| Ok(trial::answer(query))) } else { ask };
        let doubts = Doubts::new(guards);
        let context = context(input, ask, doubts.clone());
        let rendered = template.render_captured_to(context.clone(), &mut output);
        // The altered templates of the probes may stray from the real one, so their doubts don't count.
        findings = doubts.take();

        if is_trial {
            // An error may come from the made-up data, so it only ends the search.
            findings.retain(|finding| trial::holds_in_any_cluster(&finding.doubt));
        } else if output.is_exceeded {
            return Err(Render(format!("{path}: the result is larger than {} MiB", OUTPUT_MAX >> 20)));
        } else {
            rendered.map_err(|error| Render(describe(&source, &error, &findings)))?;
        }
        findings.extend(probes::run(engine.clone(), &text, &context));
    }

    let result = String::from_utf8(output.bytes).map_err(|error| Render(format!("{path}: {error}")))?;
    let names = template.undeclared_variables(false);
    Ok(Rendered {
        text: result,
        uses_round_trips: names.contains("rtt") || names.contains("nearest"),
        mistakes: summarize(&source, with_severity(&findings, Severity::Mistake)),
        near_misses: summarize(&source, with_severity(&findings, Severity::NearMiss)),
        warning: summarize(&source, findings.iter()),
    })
}

fn with_severity(findings: &[Finding], severity: Severity) -> impl Iterator<Item = &Finding> {
    findings.iter().filter(move |finding| finding.doubt.severity() == severity)
}

fn environment<'a>(syntax: SyntaxConfig, steps: Option<u64>) -> Environment<'a> {
    let mut engine = Environment::new();
    engine.set_syntax(syntax);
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
    engine
}

/// Prints a value. Other members choose names, tags and values, and a line break would let them add lines to the file.
fn print_on_one_line(out: &mut Output<'_>, _: &mut State<'_, '_>, value: &Value) -> Result<(), Error> {
    if let Some(text) = value.as_str().filter(|text| !value.is_safe() && has_control_character(text)) {
        let remedy = if has_control_character(text.trim()) {
            "correct it, or allow it with the filter 'multiline'"
        } else {
            "correct it, or strip it with the filter 'trim'"
        };
        let text = logged_name(text.as_bytes());
        let message = format!("the value '{text}' has a line break or control character; {remedy}");
        return Err(Error::new(InvalidOperation, message));
    }
    Ok(write!(out, "{value}")?)
}
