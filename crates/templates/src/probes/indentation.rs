//! The engine drops the spaces before a block tag or a comment, also if text follows on the same line. The probe puts a
//! mark before that text, and looks for marks at the start of a line.

use std::collections::BTreeSet;

use regex_lite::Regex;

use super::{MARK_END, MARK_START};

/// `None` if no indented line has text after an opening tag.
pub(super) fn mark(text: &str) -> Option<String> {
    // With `+` or `-`, the author has decided.
    let indented_tag = Regex::new(r"^[ \t]+\{[%#][^+-]").expect("a valid expression");
    let text_after_tag = Regex::new(r"([%#]\})([^\s{]|\{\{)").expect("a valid expression");

    let mut marked = String::new();
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        if indented_tag.is_match(line) && !marked.trim_end().ends_with("-%}") {
            marked +=
                &text_after_tag.replace_all(line, format!("${{1}}{MARK_START}{number}{MARK_END}${{2}}"));
        } else {
            marked += line;
        }
    }
    (marked.len() > text.len()).then_some(marked)
}

/// The lines of the template whose text begins a line in the output of [`mark`].
pub(super) fn unindented_lines(output: &str) -> BTreeSet<usize> {
    let number_of = |line: &str| {
        let (number, text) = line.strip_prefix(MARK_START)?.split_once(MARK_END)?;
        number.parse().ok().filter(|_| text.starts_with(|first: char| !first.is_whitespace()))
    };
    output.lines().filter_map(number_of).collect()
}
