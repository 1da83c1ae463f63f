//! Finds mistakes that the engine can't report. Each probe renders an altered copy of the template for the same cluster,
//! so it only finds what really happens, and it can't change the real output.

mod comparisons;
mod indentation;
mod line_breaks;

use minijinja::{Environment, Error, Value};

use crate::doubts::{Doubt, Finding};
use crate::limits::LimitedOutput;

/// The limit of steps for each probe, which takes some tens of milliseconds. Mistakes usually show in a loop's first rounds.
const STEPS: u64 = 1_000_000;

/// These enclose the number of a line in a mark. Unicode reserves them for the internal use of programs.
const MARK_START: char = '\u{fdd0}';
const MARK_END: char = '\u{fdd1}';

pub(crate) fn run(mut engine: Environment<'_>, text: &str, context: &Value) -> Vec<Finding> {
    engine.set_fuel(Some(engine.fuel().map_or(STEPS, |steps| steps.min(STEPS))));
    let mut findings = Vec::new();
    let at = |line: usize, doubt: Doubt| Finding { line: Some(line), doubt };

    if let Some(marked) = line_breaks::mark(text) {
        let (output, _) = render(&engine, &marked, context);
        findings.extend(line_breaks::joined_lines(&output).map(|line| at(line, Doubt::LostLineBreak)));
    }

    if let Some(marked) = indentation::mark(text) {
        let (output, _) = render(&engine, &marked, context);
        let lines = indentation::unindented_lines(&output);
        findings.extend(lines.into_iter().map(|line| at(line, Doubt::LostIndentation)));
    }

    if let Some(rewritten) = comparisons::as_tests(text) {
        comparisons::guard_tests(&mut engine);
        let (_, error) = render(&engine, &rewritten, context);
        let line = error.and_then(|it| comparisons::line_of(&it));
        findings.extend(line.map(|line| at(line, Doubt::TextAsNumber)));
    }
    findings
}

/// The output up to the error, if there is one.
fn render(engine: &Environment<'_>, text: &str, context: &Value) -> (String, Option<Error>) {
    let mut output = LimitedOutput::default();
    let template = engine.template_from_str(text);
    let error = template.and_then(|it| it.render_captured_to(context.clone(), &mut output).map(drop)).err();
    (String::from_utf8_lossy(&output.bytes).into_owned(), error)
}
