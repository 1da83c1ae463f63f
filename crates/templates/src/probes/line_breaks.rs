//! The engine drops the line break after a block tag or a comment, also at the end of a line of text. The probe puts a
//! mark where that break was, and looks for marks with text on both sides.

use std::collections::BTreeSet;
use std::fmt::Write;

use regex_lite::Regex;

use super::{MARK_END, MARK_START};

/// `None` if no line of text ends with a tag.
pub(super) fn mark(text: &str) -> Option<String> {
    let silent_tags = Regex::new(r"\{%.*?%\}|\{#.*?#\}").expect("a valid expression");
    let mut marked = String::new();
    let mut lines = text.split_inclusive('\n').zip(1..).peekable();

    while let Some((line, number)) = lines.next() {
        marked.push_str(line);

        // With `+` or `-`, the author has decided.
        let before_end = line.trim_end_matches(['\r', '\n']).strip_suffix('}');
        let ends_with_tag =
            before_end.and_then(|it| it.strip_suffix(['%', '#'])).is_some_and(|it| !it.ends_with(['+', '-']));
        let joins =
            |next: &str| ["{%-", "{{-", "{#-"].iter().any(|start| next.trim_start().starts_with(start));

        // A tag that opens with `-`, as is usual in Go's templates, has already removed the break before its line.
        let follows_text = joins(line) || !silent_tags.replace_all(line, "").trim().is_empty();

        if ends_with_tag && follows_text && lines.peek().is_some_and(|(next, _)| !joins(next)) {
            let _ = write!(marked, "{MARK_START}{number}{MARK_END}");
        }
    }
    (marked.len() > text.len()).then_some(marked)
}

/// The lines of the template after which the output of [`mark`] goes on without a line break.
pub(super) fn joined_lines(output: &str) -> impl Iterator<Item = usize> + use<> {
    let mut joined = BTreeSet::new();
    for line in output.lines() {
        let mut parts = line.split(MARK_START);
        let mut has_text = parts.next().is_some_and(|first| !first.trim().is_empty());
        let mut open_mark: Option<usize> = None;

        for (number, text) in parts.filter_map(|part| part.split_once(MARK_END)) {
            if has_text && open_mark.is_none() {
                open_mark = number.parse().ok();
            }
            if !text.trim().is_empty() {
                joined.extend(open_mark.take());
                has_text = true;
            }
        }
    }
    joined.into_iter()
}
